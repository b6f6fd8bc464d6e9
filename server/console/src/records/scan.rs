//! Sends the requests for a page of records. A partition that fails keeps its position, and the others are still read.

use std::collections::VecDeque;
use std::time::Duration;

use millrace_client::admin::OffsetSpec;
use millrace_client::clock::now;
use millrace_client::cluster::Cluster;
use millrace_client::metadata::TopicSelection;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::types::Uuid;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{FetchRequest, FetchRequestPartition, FetchRequestTopic};
use serde::Serialize;

use super::cursor::{Cursor, END};
use super::merge::{Merge, SCAN_BYTES_MAX, SCAN_TIME_MAX, Selection};
use super::reader::{Reader, Start};
use super::row::Row;
use crate::error::{ApiError, sentence};

/// The size of a fetch. Its first batch may be larger.
const FETCH_BYTES_MAX: i32 = 2 << 20;
/// The partitions share this in the first round, and get more in each further one.
const FIRST_BYTES: i32 = 128 << 10;
const PARTITION_BYTES_MIN: i32 = 2 << 10;
/// Only offsets that exist are fetched, so a broker waits only if it has to load them. From remote storage, that takes three requests.
const FETCH_WAIT_MS: i32 = 2_000;
/// After this time without an answer, the partitions of a broker count as failed.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default, Serialize)]
pub(crate) struct Page {
    pub(crate) items: Vec<Row>,
    cursor: String,
    /// Reads what is written after this page.
    follow_cursor: String,
    remaining_offsets: i64,
    scanned_offsets: i64,
    scanned_bytes: usize,
    /// Records that retention or a deletion has removed before the cursor got to them.
    deleted_offsets: i64,
    /// Partitions that may have further records for this page, because a bound was reached.
    unfinished_partitions: usize,
    pub(crate) failures: Vec<Failure>,
    scan_bytes_max: usize,
    scan_ms_max: u64,
}

#[derive(Serialize)]
pub(crate) struct Failure {
    partitions: Vec<i32>,
    pub(crate) message: String,
}

struct Scan<'a> {
    cluster: Cluster,
    merge: Merge<'a>,
    /// The readers in the order of their turns.
    queue: VecDeque<usize>,
}

/// Returns the id of a topic that has these partitions, and the number of all its partitions. It never creates the topic.
pub(crate) fn find_topic(
    cluster: &mut Cluster,
    name: &str,
    partitions: &[i32],
) -> Result<(Uuid, usize), ApiError> {
    cluster.refresh_metadata(TopicSelection::Named(&[name.to_owned()]))?;
    let topic = cluster.last_metadata().topic(name)?;
    let count = topic.partitions.len();
    match partitions.iter().find(|index| !(0..count as i32).contains(index)) {
        None => Ok((topic.topic_id, count)),
        Some(index) => Err(ApiError::not_found(format!("The topic has no partition {index}."))
            .remedy(format!("Choose partitions from 0 to {}.", count - 1))),
    }
}

pub(crate) fn may_not_read() -> ApiError {
    ApiError::forbidden("You may not read the records of this topic.")
}

pub(crate) fn read(
    mut cluster: Cluster,
    selection: &Selection<'_>,
    start: Start,
    cursor: Option<&Cursor>,
) -> Result<Page, ApiError> {
    let (topic_id, count) = find_topic(&mut cluster, selection.topic, selection.partitions)?;
    if cursor.is_some_and(|cursor| cursor.topic_id != topic_id) {
        return Err(ApiError::conflict("The topic has been deleted and created again.")
            .remedy("Reload the records."));
    }
    let is_backward = cursor.map_or(start == Start::Newest, |cursor| cursor.is_backward);
    let merge = Merge::new(selection, readers(&cluster, selection, count, is_backward));
    let mut scan = Scan { cluster, merge, queue: VecDeque::new() };
    scan.place(start, cursor.map_or(&[], |cursor| &cursor.positions));
    scan.look_up(OffsetSpec::Latest);
    if let Start::Time(time_ms) = start {
        scan.look_up(OffsetSpec::Timestamp(time_ms));
    }
    scan.look_up(OffsetSpec::Earliest);
    scan.look_up(OffsetSpec::LastStable);
    let mut page = Page { scanned_offsets: scan.remaining(), ..Page::default() };
    for reader in scan.merge.readers.iter_mut().filter(|reader| !reader.is_backward) {
        if let Some(position) = reader.position.as_mut().filter(|it| **it < reader.start_offset) {
            page.deleted_offsets += cursor.map_or(0, |_| reader.start_offset - *position);
            *position = reader.start_offset;
        }
    }
    scan.merge.deadline = now() + SCAN_TIME_MAX;
    while !scan.merge.is_spent() && now() < scan.merge.deadline + BROKER_TIMEOUT && scan.fetch()? {}
    Ok(scan.finish(page, Cursor { topic_id, is_backward, positions: Vec::new() }))
}

fn readers(
    cluster: &Cluster,
    selection: &Selection<'_>,
    all: usize,
    is_backward: bool,
) -> Vec<Reader> {
    let mut is_chosen = vec![selection.partitions.is_empty(); all];
    selection.partitions.iter().for_each(|index| is_chosen[*index as usize] = true);
    let count = is_chosen.iter().filter(|it| **it).count();
    let reader = |partition| {
        let named = NamedPartition::new(selection.topic, partition);
        let leader = cluster.last_metadata().leader(&named).ok();
        Reader {
            partition,
            leader: leader.map(|(node, _)| node.address.clone()).unwrap_or_default(),
            failure: leader.is_none().then(|| "There is no leader.".to_owned()),
            is_backward,
            rank: i64::MIN,
            step: (selection.limit / count + 2) as i64,
            fetch_bytes: (FIRST_BYTES / count as i32).max(PARTITION_BYTES_MIN),
            ..Reader::default()
        }
    };
    (0..all as i32).filter(|index| is_chosen[*index as usize]).map(reader).collect()
}

impl Scan<'_> {
    fn place(&mut self, start: Start, positions: &[(i32, i64)]) {
        for (partition, position) in positions {
            if let Some(index) = self.merge.reader_of(*partition)
                && self.merge.readers[index].position.replace(*position).is_none()
            {
                self.queue.push_back(index);
            }
        }
        let readers = self.merge.readers.iter_mut().enumerate();
        for (index, reader) in readers.filter(|(_, reader)| reader.position.is_none()) {
            self.queue.push_back(index);
            reader.position = match start {
                Start::Newest if positions.is_empty() => Some(END),
                // All records of a partition that was added after the first page are newer than that page.
                Start::Newest | Start::Oldest => Some(0),
                Start::Offset(offset) => Some(offset),
                Start::Time(_) => None,
            };
        }
    }

    fn remaining(&self) -> i64 {
        self.merge.readers.iter().map(Reader::remaining).fold(0, i64::saturating_add)
    }

    fn fail_broker(&mut self, address: &str, error: &RequestError) {
        let message = if error.is_connection_error() {
            "The leader does not answer.".to_owned()
        } else {
            sentence(&error.to_string())
        };
        for reader in self.merge.readers.iter_mut().filter(|reader| reader.leader == address) {
            reader.failure = Some(message.clone());
        }
    }

    fn look_up(&mut self, spec: OffsetSpec) {
        let topic = self.merge.selection.topic;
        for node in self.cluster.last_metadata().nodes.clone() {
            let led =
                self.merge.readers.iter().filter(|it| it.leader == node.address && it.needs(spec));
            let led: Vec<_> =
                led.map(|reader| NamedPartition::new(topic, reader.partition)).collect();
            if led.is_empty() {
                continue;
            }
            let found = self.cluster.retry_for(BROKER_TIMEOUT, |cluster| {
                cluster.with_broker(&node.address, |client| client.look_up_offsets(&led, spec))
            });
            let found = found.map_err(|error| self.fail_broker(&node.address, &error));
            for (partition, offset) in found.unwrap_or_default() {
                let Some(index) = self.merge.reader_of(partition.index) else { continue };
                let reader = &mut self.merge.readers[index];
                match offset {
                    Ok(offset) => reader.learn(spec, offset),
                    Err(error) => reader.failure = Some(sentence(&error.to_string())),
                }
            }
        }
    }

    /// Moves the readers that share the next request to the end of the queue, and returns them.
    fn next_turn(&mut self) -> Vec<usize> {
        let (mut turn, mut bytes) = (Vec::new(), 0);
        let merge = &self.merge;
        self.queue.retain(|index| {
            let (reader, first) =
                (&merge.readers[*index], &merge.readers[*turn.first().unwrap_or(index)]);
            let joins = bytes + reader.fetch_bytes <= FETCH_BYTES_MAX
                && merge.wants(*index)
                && reader.leader == first.leader
                && reader.is_stable() == first.is_stable();
            if joins {
                bytes += reader.fetch_bytes;
                turn.push(*index);
            }
            !joins
        });
        self.queue.extend(&turn);
        turn
    }

    /// Returns false if there is nothing left to fetch.
    fn fetch(&mut self) -> Result<bool, ApiError> {
        let turn = self.next_turn();
        let readers = &self.merge.readers;
        let Some(first) = turn.first().map(|index| &readers[*index]) else { return Ok(false) };
        let partitions =
            turn.iter().map(|index| &readers[*index]).map(|reader| FetchRequestPartition {
                partition: reader.partition,
                fetch_offset: reader.fetch_offset(),
                partition_max_bytes: reader.fetch_bytes,
                ..Default::default()
            });
        let (topic, partitions) = (self.merge.selection.topic.into(), partitions.collect());
        let request = FetchRequest {
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            isolation_level: i8::from(first.is_stable()),
            topics: vec![FetchRequestTopic { topic, partitions, ..Default::default() }],
            ..Default::default()
        };
        let address = first.leader.clone();
        let response = self.cluster.retry_for(BROKER_TIMEOUT, |cluster| {
            let response = cluster.with_broker(&address, |client| client.request(&request))?;
            check_error_code("reading", response.error_code, None).map(|()| response)
        });
        let Ok(response) = response.map_err(|error| self.fail_broker(&address, &error)) else {
            return Ok(true);
        };
        let mut has_news = false;
        for fetched in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            let Some(index) = self.merge.reader_of(fetched.partition_index) else { continue };
            if let Err(error) = check_error_code("reading", fetched.error_code, None) {
                if error.code() == Some(ErrorCode::TopicAuthorizationFailed) {
                    return Err(may_not_read());
                }
                self.merge.readers[index].failure = Some(sentence(&error.to_string()));
                has_news = true;
            } else {
                has_news |= self.merge.take(index, fetched);
            }
        }
        for index in turn {
            let reader = &mut self.merge.readers[index];
            reader.fetch_bytes = (reader.fetch_bytes * 4).min(FETCH_BYTES_MAX / 2);
            if !has_news {
                reader.failure = Some(match response.throttle_time_ms {
                    0 => "The leader has returned no records in time.".to_owned(),
                    time => format!("You have exceeded a quota, and have to wait for {time} ms."),
                });
            }
        }
        Ok(true)
    }

    fn finish(self, mut page: Page, mut cursor: Cursor) -> Page {
        let mut follow = Cursor { is_backward: false, positions: Vec::new(), ..cursor };
        for index in &self.queue {
            let reader = &self.merge.readers[*index];
            cursor.positions.extend(reader.position.map(|position| (reader.partition, position)));
            follow.positions.push((reader.partition, reader.end_offset.unwrap_or(END)));
            page.unfinished_partitions += usize::from(self.merge.wants(*index));
        }
        for reader in &self.merge.readers {
            let Some(message) = reader.failure.clone() else { continue };
            match page.failures.iter_mut().find(|failure| failure.message == message) {
                Some(failure) => failure.partitions.push(reader.partition),
                None => page.failures.push(Failure { partitions: vec![reader.partition], message }),
            }
        }
        Page {
            cursor: cursor.to_string(),
            follow_cursor: follow.to_string(),
            remaining_offsets: self.remaining(),
            scanned_offsets: page.scanned_offsets - self.remaining(),
            scanned_bytes: self.merge.scanned_bytes,
            scan_bytes_max: SCAN_BYTES_MAX,
            scan_ms_max: SCAN_TIME_MAX.as_millis() as u64,
            items: self.merge.rows.into_iter().map(|(_, row)| row).collect(),
            ..page
        }
    }
}
