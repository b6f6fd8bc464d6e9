//! Reads and locks records for a share fetch, on the shard of their partitions.

use std::rc::Rc;
use std::sync::Arc;

use millrace_coordinators::share::partition::{Acquired, Demand, Spans};
use millrace_engine::shard::call::{Isolation, Read, ReadError, ReadPart, Reader};
use millrace_formats::types::{Offset, TopicPartition};
use millrace_tiering::read::RemoteFetch;

use super::hosted::{self, Hosted, RETRY_MS, rules_of, settle};
use super::minimum::Minimum;
use super::route::{Partitions, locate};
use super::sessions::Member;
use super::waiting::{self, Place, Visit};
use super::{downloads, last_delivery};
use crate::api::{Broker, tell_shard};
use crate::error_mapping::ToErrorCode;
use crate::fetch_reader::stalled_disks::is_stalled;
use crate::protocol::ErrorCode;
use crate::remote_reads;

/// The size of a read while that of the records is unknown, and the smallest one.
const FIRST_READ_BYTES: usize = 1024 * 1024;
const READ_BYTES_MIN: usize = 16 * 1024;

/// The results of a fetch so far, and what it still takes.
#[derive(Debug)]
pub(super) struct Acquisition {
    pub demand: Demand,
    /// The partition to begin with.
    pub first: Option<TopicPartition>,
    pub bytes_left: usize,
    /// Whether its downloads are limited.
    pub takes_turns: bool,
    /// For the next fetch.
    pub minimum: Option<Arc<Minimum>>,
    pub records: Vec<(TopicPartition, Acquired)>,
    pub errors: Vec<(TopicPartition, ErrorCode)>,
    /// The memory that the records keep in use.
    pub pinned_bytes: usize,
}

impl Acquisition {
    pub fn is_complete(&self) -> bool {
        self.demand.records <= 0 || self.bytes_left == 0
    }

    fn add(&mut self, id: TopicPartition, acquired: Acquired, part: &ReadPart, has_more: bool) {
        // A few records from another partition would cost another write of its state.
        let is_enough =
            acquired.is_suspect || (has_more && 2 * acquired.count > self.demand.records);
        self.demand.records = if is_enough { 0 } else { self.demand.records - acquired.count };
        self.bytes_left = self.bytes_left.saturating_sub(part.bytes);
        self.pinned_bytes += part.pinned_bytes;
        self.records.push((id, acquired));
    }
}

/// Lets the next fetch read, also if this one is dropped.
struct Turn<'a>(&'a Hosted);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.is_reading.set(false);
        self.0.waiting.end_turn();
    }
}

/// Prepares the partitions that a session has added.
pub(super) fn attach(broker: &Rc<Broker>, group: &Arc<str>, partitions: &[TopicPartition]) {
    let now = broker.client.env().now();
    for &id in partitions {
        if let Some(shard) = broker.client.moved_to(id) {
            let group = Arc::clone(group);
            tell_shard(broker, shard, move |broker| attach(broker, &group, &[id]));
            continue;
        }
        // The cause of a failed load may be gone.
        let has_failed =
            |it: &Rc<Hosted>| it.pause.get().is_some() && it.records.borrow().is_none();
        if let Some(failed) = broker.share.partitions.get(group, id).filter(has_failed) {
            hosted::unload(broker, &failed);
        }
        if let Ok(hosted) = hosted::host(broker, group, id, now) {
            hosted.persistence.confirm();
            settle(broker, &hosted);
        }
    }
}

/// Gives a member a place without taking records. Returns `None` if a partition has enough for it, or an error.
pub(super) async fn count(
    broker: Rc<Broker>,
    member: Arc<Member>,
    partitions: Partitions,
    minimum: Arc<Minimum>,
) -> Option<Arc<Place>> {
    let (client, rules) = (&broker.client, rules_of(&broker, member.group()));
    let isolation = waiting::isolation(&rules);
    for hosted in
        partitions.iter().filter_map(|id| broker.share.partitions.get(member.group(), *id))
    {
        if waiting::available_bytes(&broker, &hosted).is_none()
            && let Some(offset) = waiting::readable_offset(&broker, &hosted)
        {
            let (bytes, part) =
                measure(&broker, &hosted, (offset, isolation), minimum.bytes).await?;
            // Another member may have taken the records meanwhile.
            if waiting::readable_offset(&broker, &hosted) == Some(offset) {
                hosted.waiting.note_position(offset, bytes, &part);
                settle(&broker, &hosted);
            }
        }
    }
    let visit =
        Visit { member: &member, rules: &rules, now: client.env().now(), minimum: Some(&minimum) };
    waiting::enqueue(&broker, &visit, &partitions)
}

/// Reads local batches within the limit. With a limit of 0 it needs no disk, and gives this shard the view of the log.
async fn read_at_most(
    broker: &Broker,
    hosted: &Hosted,
    (offset, isolation): (Offset, Isolation),
    bytes_max: usize,
) -> Option<ReadPart> {
    let (items, reader) = (vec![hosted.read_item(offset, bytes_max)], Reader::default());
    let read = Read { items: items.into(), bytes_max, first_batch_bytes_max: 0, isolation, reader };
    broker.client.call(broker.client.shard(), read).await.pop()?.ok()
}

/// The size of a log from `offset` on, with a read that shows its end, or `None` if waiting is of no use. The size of records that are
/// only on disk is an estimate, because they would be read twice.
async fn measure(
    broker: &Broker,
    hosted: &Hosted,
    (offset, isolation): (Offset, Isolation),
    bytes_min: usize,
) -> Option<(usize, ReadPart)> {
    let client = &broker.client;
    let read = |bytes_max| read_at_most(broker, hosted, (offset, isolation), bytes_max);
    let ends = read(0).await.filter(|part| !part.is_in_older_segment && part.remote.is_none())?;
    let log = client.subscriptions().log_state(hosted.key.partition, client.shard())?;
    if offset < log.cached_start {
        let bytes = log.mean_bytes.saturating_mul(ends.visible_end(isolation) - offset);
        return usize::try_from(bytes).ok().filter(|bytes| *bytes < bytes_min).zip(Some(ends));
    }
    let part = read(bytes_min).await?;
    (part.next_offset >= part.visible_end(isolation)).then_some((part.bytes, part))
}

/// Takes what the partitions have now. If they have no more, the member gets a place in their queues.
pub(super) async fn acquire(
    broker: Rc<Broker>,
    member: Arc<Member>,
    partitions: Partitions,
    mut result: Acquisition,
) -> (Acquisition, Option<Arc<Place>>) {
    let (env, rules) = (broker.client.env(), rules_of(&broker, member.group()));
    let (started, isolation) = (env.now(), waiting::isolation(&rules));
    let minimum = result.minimum.clone();
    let visit = Visit { member: &member, rules: &rules, now: started, minimum: minimum.as_ref() };
    if let Some(place) = waiting::quiet_place(&broker, &visit, &partitions) {
        return (result, Some(place));
    }
    let (last, first) =
        partitions.split_at(partitions.partition_point(|id| Some(*id) < result.first));
    let turns = result.takes_turns.then_some(&member.downloads);
    for &id in first.iter().chain(last) {
        if result.is_complete() || member.gate.is_closed(started) {
            break;
        }
        let hosted = match hosted::host(&broker, member.group(), id, started) {
            Ok(hosted) => hosted,
            // The member gets no place here, and asks the new shard.
            Err(_)
                if broker.client.moved_to(id).is_some()
                    && locate(&broker, &broker.image(), id).is_ok() =>
            {
                continue;
            }
            Err(error) => {
                result.errors.push((id, error));
                continue;
            }
        };
        hosted.with(|records| records.rules.clone_from(&rules));
        if let Some(offset) = waiting::readable_offset(&broker, &hosted) {
            let epoch = hosted.leader_epoch.get();
            let read = read(&broker, &hosted, (offset, isolation), &result).await;
            let failure = match read {
                _ if member.is_gone() || member.gate.is_closed(started) => None,
                _ if !hosted.may_deliver(&broker, epoch) => None,
                Ok(part) => {
                    match RemoteFetch::new(&hosted.read_item(offset, 0), &part, isolation) {
                        Some(remote) => (!downloads::start(&broker, &hosted, turns, remote))
                            .then_some(ErrorCode::None),
                        None => {
                            take(&broker, &hosted, &member, (offset, isolation), part, &mut result)
                        }
                    }
                }
                Err(ReadError::OutOfRange { log_start_offset, .. })
                    if offset < log_start_offset =>
                {
                    hosted.with(|records| records.skip_deleted(env.now(), log_start_offset));
                    None
                }
                Err(ReadError::OutOfRange { log_end_offset, .. }) => {
                    hosted.persistence.rewind(log_end_offset);
                    None
                }
                Err(ReadError::Opening | ReadError::TimedOut) => Some(ErrorCode::None),
                Err(error) => Some(error.error_code()),
            };
            if let Some(error) = failure {
                hosted.pause.set(Some((env.now().plus_ms(RETRY_MS), error)));
            }
            settle(&broker, &hosted);
        }
        let error = hosted.pause.get().filter(|(_, error)| *error != ErrorCode::None);
        result.errors.extend(error.map(|(_, error)| (id, error)));
    }
    (result, waiting::enqueue(&broker, &visit, &partitions))
}

/// Reads about as much as the fetch takes, so that reads from disk continue where the last one has ended.
async fn read(
    broker: &Broker,
    hosted: &Hosted,
    (offset, isolation): (Offset, Isolation),
    result: &Acquisition,
) -> Result<ReadPart, ReadError> {
    let wanted = match hosted.record_bytes.get() {
        0 => FIRST_READ_BYTES,
        bytes => bytes.saturating_mul(usize::try_from(result.demand.records).unwrap_or(0)),
    };
    let bytes_max = wanted.max(READ_BYTES_MIN).min(result.bytes_left);
    hosted.is_reading.set(true);
    let _turn = Turn(hosted);
    let client = &broker.client;
    if is_stalled(client, client.shard())
        && read_at_most(broker, hosted, (offset, isolation), 0).await.is_some()
        && let Some(log) = client.subscriptions().log_state(hosted.key.partition, client.shard())
        && (log.local_start..log.cached_start).contains(&offset)
    {
        // The fetch continues with its other partitions.
        return Err(ReadError::TimedOut);
    }
    remote_reads::read(client, &hosted.read_item(offset, bytes_max), isolation, result.takes_turns)
        .await
}

/// Returns an error code, which may be that of success, if reading again at once would be of no use.
fn take(
    broker: &Rc<Broker>,
    hosted: &Rc<Hosted>,
    member: &Arc<Member>,
    (offset, isolation): (Offset, Isolation),
    mut part: ReadPart,
    result: &mut Acquisition,
) -> Option<ErrorCode> {
    downloads::end_turn(broker, hosted);
    let end = part.visible_end(isolation);
    if part.next_offset == end {
        hosted.waiting.note_position(end, 0, &part);
        waiting::watch_log(broker, &hosted.read_item(offset, usize::MAX), &part, isolation);
    }
    if part.next_offset <= offset {
        return (offset != end).then_some(ErrorCode::None);
    }
    // Only the first batch of a response may exceed its limit.
    if part.bytes > result.bytes_left && !result.records.is_empty() {
        result.bytes_left = 0;
        return None;
    }
    let spans =
        Spans::new(&part.records, offset..part.next_offset, std::mem::take(&mut part.aborted));
    hosted.record_bytes.set(spans.bytes_per_offset());
    let now = broker.client.env().now();
    let acquired = hosted.with(|records| records.acquire(now, result.demand, &spans))?;
    if let Some(offered) = acquired.offered {
        last_delivery::start(broker, hosted, member, offered);
        result.demand.records = 0;
    } else if acquired.count > 0 {
        result.add(hosted.key.partition, acquired, &part, part.next_offset < end);
    }
    None
}
