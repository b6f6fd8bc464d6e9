//! Fetches of followers (KIP-903).
//!
//! They see records up to the end of the log, and their offsets tell the leader how far they have copied it. A broker may follow
//! thousands of partitions in one session, so a fetch reads only those that it names, that have changed since the previous one, or that
//! had records left. It returns as soon as there is any record, whatever `min_bytes` is. If consumers are referred to followers, it
//! also returns soon after a high watermark has changed, because they see no record beyond that.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::shard::call::{FollowerId, Isolation, ReadError, ReadPart, Reader};
use millrace_engine::subscriptions::Subscriber;
use millrace_formats::types::{Nanos, NodeId, TopicPartition};
use millrace_io::event::race;

use super::super::authorization::{Operation, Resource};
use super::super::{Broker, RequestContext};
use super::held_back::ThrottledReads;
use super::{
    FollowerSubscription, bounds, error_response, partition_response, readable_partitions,
    refers_consumers, refusal, session_client, set_topics,
};
use crate::fetch_reader::{Bounds, FetchReader, ReadLists};
use crate::fetch_sessions::{
    FetchContext, FetchPartition, FetchedPartition, SessionClient, TopicKey, is_full_fetch,
};
use crate::limits::{HIGH_WATERMARK_DELAY_MS, REPLICA_IDLE_WAIT_DIVISOR};
use crate::memory_budget::Reservation;
use crate::metrics::Metrics;
use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch::{
    FetchRequest, FetchRequestPartition, FetchResponse, FetchResponsePartition, FetchResponseTopic,
};
use crate::stages::FetchTimes;

/// The first version with topic ids, which brokers have used since Kafka 3.1.
const VERSION_MIN: i16 = 13;
/// A follower that fetches ahead acknowledges one request later. With fewer records, that request would be empty while producers wait.
const BACKLOG_RESPONSES_MIN: i128 = 2;

/// What was read, by the index of the partition in the [`FetchContext`].
type Results = BTreeMap<usize, Result<ReadPart, ReadError>>;

/// Like [`super::handle`], for a follower.
pub(super) async fn handle(
    ctx: &Broker,
    meta: &RequestContext,
    request: FetchRequest,
    follower: FollowerId,
    memory: &mut Reservation,
) -> (FetchResponse, Option<FetchTimes>) {
    if ctx.authorize(meta, Operation::ClusterAction, Resource::Cluster).is_err() {
        return (denied_response(request), None);
    }
    if meta.version() < VERSION_MIN {
        return (error_response(ErrorCode::UnsupportedVersion), None);
    }
    let env = ctx.client.env();
    let started = env.now();
    let continued = Some((request.session_id, request.session_epoch));
    let known = meta.peer.follower.take().filter(|known| known.next_request == continued);
    let changed = known.as_ref().map(|known| known.changes.take_changed());
    let client = SessionClient { changed: changed.as_ref(), ..session_client(meta) };
    let context =
        match ctx.fetch_sessions.open(started, client, meta.version(), &request, Vec::new()) {
            Ok(context) => context,
            Err(error) => return (error_response(error), None),
        };
    ctx.client.signals().follower_fetches.record(follower.broker, started);
    let mut subscription =
        known.unwrap_or_else(|| Box::new(FollowerSubscription::new(&ctx.client)));
    for topic in &request.forgotten_topics_data {
        for &partition in &topic.partitions {
            subscription
                .changes
                .unsubscribe(TopicPartition { topic_id: topic.topic_id, partition });
        }
    }
    let bounds = bounds(ctx, &request, Reader::Follower(follower), started);
    let idle_deadline = started.plus_ms(idle_wait_ms(ctx, &request)).max(bounds.deadline);
    drop(request);
    let changes = &mut subscription.changes;
    let mut fetch = FollowerFetch {
        context,
        changes,
        idle_deadline,
        results: Results::new(),
        refused: BTreeMap::new(),
    };
    let times = fetch.read(ctx, follower.broker, bounds, started, memory).await;
    let has_backlog = fetch.has_backlog();
    let (context, mut parts) = fetch.finish(&ctx.metrics, meta.version());
    let now = times.read_finished;
    let session_id = match ctx.fetch_sessions.finish(now, &context, &mut parts, || env.random()) {
        Ok(session_id) => session_id,
        Err(error) => return (error_response(error), None),
    };
    subscription.next_request = Some((session_id, context.next_epoch()));
    meta.peer.follower.replace(Some(subscription).filter(|_| session_id != 0));
    let mut response = FetchResponse { session_id, has_backlog, ..FetchResponse::default() };
    set_topics(ctx, meta, &mut parts, &mut response);
    (response, Some(times))
}

fn idle_wait_ms(ctx: &Broker, request: &FetchRequest) -> u64 {
    let lag_ms_max = ctx.config.cluster.as_ref().map_or(0, |it| it.replication.lag_ms_max);
    u64::try_from(request.idle_wait_ms).unwrap_or(0).min(lag_ms_max / REPLICA_IDLE_WAIT_DIVISOR)
}

/// One fetch of a follower.
struct FollowerFetch<'a> {
    context: FetchContext,
    changes: &'a mut Subscriber,
    /// The deadline while no partition has changed in any way.
    idle_deadline: Nanos,
    results: Results,
    /// The errors of partitions that were not read.
    refused: BTreeMap<usize, ErrorCode>,
}

impl FollowerFetch<'_> {
    /// Reads the partitions of the context, and then those that change, until there is something to send.
    async fn read(
        &mut self,
        ctx: &Broker,
        follower: NodeId,
        bounds: Bounds,
        started: Nanos,
        memory: &mut Reservation,
    ) -> FetchTimes {
        let (env, wants_high_watermarks) = (ctx.client.env(), refers_consumers(ctx));
        let mut unread: BTreeSet<usize> = (0..self.context.partitions.len()).collect();
        let (mut waited_ns, mut is_cold, mut deadline) = (None, false, bounds.deadline);
        loop {
            let (mut targets, mut lists) = (Vec::new(), ReadLists::default());
            let indexes = unread.iter().copied();
            let refused =
                readable_partitions(ctx, &self.context, indexes, false, |_| Ok(()), &mut targets);
            self.refused.extend(refused);
            targets.iter().for_each(|target| self.changes.subscribe(target.item.partition));
            let has_error = unread.iter().any(|index| self.refused.contains_key(index));
            let (throttle, image) = (&ctx.leader_throttle, ctx.image());
            let reads = ThrottledReads::hold_back(
                throttle,
                image,
                follower,
                env.now(),
                bounds.bytes_max,
                &mut targets,
            );
            let read = FetchReader::new(&ctx.client, bounds.clone(), started, &targets);
            read.read_within_budget(memory, &mut lists).await;
            let read = { lists }.results;
            let now = env.now();
            let held = reads.finish(now, &read);
            let has_news = has_error || read.iter().any(|(_, part)| is_news(part));
            let mut parts = read.iter().flat_map(|(_, part)| part);
            is_cold |= parts.clone().any(|part| part.is_from_disk);
            if wants_high_watermarks && parts.any(|part| part.has_new_high_watermark) {
                deadline = deadline.min(now.plus_ms(HIGH_WATERMARK_DELAY_MS));
            }
            self.results.extend(read);
            let is_idle = self.context.partitions.is_empty();
            let deadline = if is_idle { self.idle_deadline } else { deadline };
            if has_news || now >= deadline || ctx.client.is_stopping() {
                return FetchTimes { started, waited_ns, read_finished: now, is_cold };
            }
            memory.clear();
            let until = held.until.unwrap_or(Nanos::NEVER).min(deadline);
            race(self.changes.changed(wants_high_watermarks || is_idle), env.sleep_until(until))
                .await;
            // The follower has given this fetch up. Another read would report offsets that it has passed since.
            if self.context.is_superseded() {
                return FetchTimes { started, waited_ns, read_finished: env.now(), is_cold };
            }
            unread = self.take_changed();
            unread.extend(held.indexes);
            *waited_ns.get_or_insert(0) += env.now().0.saturating_sub(now.0);
        }
    }

    /// The indexes of partitions that have changed. Those that are only in the session are added to the context.
    fn take_changed(&mut self) -> BTreeSet<usize> {
        let mut changed = self.changes.take_changed();
        let known = self.context.partitions.iter().enumerate();
        let known = known.filter(|(_, it)| id_of(it).is_some_and(|id| changed.remove(&id)));
        let mut indexes: BTreeSet<_> = known.map(|(index, _)| index).collect();
        for id in changed {
            if let Some(wanted) = self.context.partition(id) {
                indexes.insert(self.context.partitions.len());
                self.context.partitions.push(wanted);
            }
        }
        indexes
    }

    /// Whether uncommitted records are left for several more responses like this one, to judge by their offsets.
    fn has_backlog(&self) -> bool {
        let (mut sent, mut left) = (0, 0);
        for (index, result) in &self.results {
            if let (Some(wanted), Ok(part)) = (self.context.partitions.get(*index), result)
                && (part.high_watermark..=part.log_end_offset).contains(&wanted.offset)
            {
                sent += i128::from(part.next_offset - wanted.offset);
                left += i128::from(part.log_end_offset - part.next_offset);
            }
        }
        sent > 0 && left >= BACKLOG_RESPONSES_MIN * sent
    }

    /// Returns the responses. The next fetch reads the partitions again that had records or an error.
    fn finish(mut self, metrics: &Metrics, version: i16) -> (FetchContext, Vec<FetchedPartition>) {
        let mut parts = Vec::new();
        for (index, wanted) in self.context.partitions.iter().enumerate() {
            let refused = self.refused.get(&index).map(|error| refusal(wanted, *error));
            let result = self.results.remove(&index);
            if let (Some(result), Some(id)) = (&result, id_of(wanted)) {
                metrics.update_topic(id.topic_id, |it| {
                    it.count_read(matches!(result, Err(ReadError::Corrupt)));
                    it.replicated_bytes += result.as_ref().map_or(0, |part| part.bytes as u64);
                });
            }
            if (refused.is_some() || !result.as_ref().is_some_and(is_settled))
                && let Some(id) = id_of(wanted)
            {
                self.changes.mark_changed(id);
            }
            let read =
                || Some(partition_response(wanted, Isolation::LogEnd, version, &mut result?));
            parts.extend(refused.or_else(read).map(|part| (wanted.topic.clone(), part)));
        }
        (self.context, parts)
    }
}

const fn id_of(wanted: &FetchPartition) -> Option<TopicPartition> {
    match wanted.topic {
        TopicKey::Id(topic_id) => Some(TopicPartition { topic_id, partition: wanted.partition }),
        TopicKey::Name(_) => None,
    }
}

/// The response to a client that poses as a follower. It gets no session, and cannot change that of a follower.
fn denied_response(request: FetchRequest) -> FetchResponse {
    // The follower then names all of its partitions, and learns that each is denied.
    if !is_full_fetch(&request) {
        return error_response(ErrorCode::FetchSessionIdNotFound);
    }
    let denied = |wanted: &FetchRequestPartition| FetchResponsePartition {
        aborted_transactions: Some(Vec::new()),
        ..super::partition_error(wanted.partition, ErrorCode::TopicAuthorizationFailed)
    };
    let responses = request.topics.into_iter().map(|topic| FetchResponseTopic {
        partitions: topic.partitions.iter().map(denied).collect(),
        topic: topic.topic,
        topic_id: topic.topic_id,
    });
    FetchResponse { responses: responses.collect(), ..FetchResponse::default() }
}

/// Whether the follower has to know the result of a read at once.
fn is_news(result: &Result<ReadPart, ReadError>) -> bool {
    match result {
        Ok(part) => part.bytes > 0 || part.diverging.is_some(),
        Err(ReadError::Opening) => false,
        Err(_) => true,
    }
}

/// Whether the follower has the whole log, so that it need not be read again until it changes.
fn is_settled(result: &Result<ReadPart, ReadError>) -> bool {
    let has_all = |part: &ReadPart| part.next_offset == part.log_end_offset;
    result.as_ref().is_ok_and(|part| part.bytes == 0 && part.diverging.is_none() && has_all(part))
}
