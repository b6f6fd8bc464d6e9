//! Fetches of followers (KIP-903).
//!
//! They see records up to the end of the log, and their offsets tell the leader how far they have copied it. A broker may follow
//! thousands of partitions in one session, so a fetch reads only those that it names, that have changed since the previous one, or that
//! had records left. It returns as soon as there is any record, whatever `min_bytes` is. If consumers are referred to followers, it
//! also returns soon after a high watermark has changed, because they see no record beyond that.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

use millrace_engine::io::Env;
use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::call::{FollowerId, ReadError, ReadPart, Reader};
use millrace_engine::shard::replica_changes::{GetReplicaChanges, ReplicaChanges};
use millrace_engine::types::{Nanos, NodeId, ShardId, TopicPartition};

use super::super::authorization::{Operation, Resource};
use super::super::{Broker, RequestContext};
use super::held_back::ThrottledReads;
use super::{
    bounds, error_response, partition_response, readable_partitions, refers_consumers, response,
};
use crate::fetch_reader::FetchReader;
use crate::fetch_sessions::{
    FetchContext, FetchPartition, FetchedPartition, TopicKey, is_full_fetch,
};
use crate::limits::{DELAYED_FETCH_MS_MAX, HIGH_WATERMARK_DELAY_MS};
use crate::memory_budget::Reservation;
use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch::{
    FetchRequest, FetchRequestPartition, FetchResponse, FetchResponsePartition, FetchResponseTopic,
};
use crate::stages::FetchTimes;

/// The first version with topic ids, which brokers have used since Kafka 3.1.
const VERSION_MIN: i16 = 13;

/// What was read, by the index of the partition in the [`FetchContext`].
type Results = BTreeMap<usize, Result<ReadPart, ReadError>>;

/// Like [`super::handle`], for a follower.
pub(super) async fn handle<E: Env>(
    ctx: &Broker<E>,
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
    let user = &meta.peer.principal().name;
    let opened = ctx.fetch_sessions.borrow_mut().open(started, user, meta.version(), &request);
    let mut context = match opened {
        Ok(context) => context,
        Err(error) => return (error_response(error), None),
    };
    let bounds = bounds(ctx, &request, Reader::Follower(follower), started);
    drop(request);
    let seen = context.follower.take().map(|known| known.changes_seen).unwrap_or_default();
    let wants_high_watermarks = refers_consumers(ctx);
    let mut changes = ChangeReader {
        client: &ctx.client,
        follower: follower.broker,
        wants_high_watermarks,
        seen,
    };
    // A partition may be named by the request and have changed, too.
    let mut unread: BTreeSet<usize> = (0..context.partitions.len()).collect();
    unread.extend(indexes(ctx, &mut context, changes.poll().await));
    let (mut results, mut responses) = (Results::new(), Vec::new());
    let (mut waited_ns, mut is_cold, mut deadline) = (None, false, bounds.deadline);
    let read_finished = loop {
        responses.resize(context.partitions.len(), None);
        let mut targets = readable_partitions(
            ctx,
            &context,
            unread.iter().copied(),
            false,
            |_| Ok(()),
            &mut responses,
        );
        let has_error = unread.iter().any(|index| responses[*index].is_some());
        let (throttle, image) = (&ctx.leader_throttle, ctx.image());
        let broker = follower.broker;
        let reads = ThrottledReads::hold_back(throttle, image, broker, env.now(), &mut targets);
        let read = FetchReader::new(&ctx.client, bounds.clone(), started, targets);
        let read = read.read_within_budget(memory).await;
        let held = reads.finish(env.now(), &read);
        let has_news = has_error || read.iter().any(|(_, part)| is_news(part));
        is_cold |= read.iter().flat_map(|(_, part)| part).any(|part| part.is_from_disk);
        let now = env.now();
        let mut parts = read.iter().flat_map(|(_, part)| part);
        if wants_high_watermarks && parts.any(|part| part.has_new_high_watermark) {
            deadline = deadline.min(now.plus_ms(HIGH_WATERMARK_DELAY_MS));
        }
        results.extend(read);
        if has_news || now >= deadline || ctx.client.is_stopping() {
            break now;
        }
        memory.release(usize::MAX);
        let changed = changes.wait(held.until.unwrap_or(Nanos::NEVER).min(deadline)).await;
        unread = indexes(ctx, &mut context, changed);
        unread.extend(held.indexes);
        *waited_ns.get_or_insert(0) += env.now().0.saturating_sub(now.0);
    };
    let mut parts: Vec<FetchedPartition> = Vec::new();
    let mut settled = Vec::new();
    for (index, (wanted, failed)) in context.partitions.iter().zip(responses).enumerate() {
        let result = results.remove(&index);
        let is_settled = failed.is_none() && result.as_ref().is_some_and(is_settled);
        settled.push(((wanted.topic.clone(), wanted.partition), is_settled));
        let read = || Some(partition_response(wanted, bounds.isolation, meta.version(), result?));
        parts.extend(failed.or_else(read).map(|part| (wanted.topic.clone(), part)));
    }
    let mut sessions = ctx.fetch_sessions.borrow_mut();
    let session_id = match sessions.finish(env.now(), &context, &mut parts, || env.random()) {
        Ok(session_id) => session_id,
        Err(error) => return (error_response(error), None),
    };
    sessions.record_follower(session_id, changes.seen, settled);
    drop(sessions);
    let times = FetchTimes { started, waited_ns, read_finished, is_cold };
    (response(ctx, meta, session_id, parts), Some(times))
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

/// The indexes of partitions that have changed. Those of the session that the request does not name are added to `context`.
fn indexes<E: Env>(
    ctx: &Broker<E>,
    context: &mut FetchContext,
    changed: Vec<TopicPartition>,
) -> BTreeSet<usize> {
    let sessions = ctx.fetch_sessions.borrow();
    let index = |id: TopicPartition| {
        let topic = TopicKey::Id(id.topic_id);
        let is_same =
            |known: &FetchPartition| known.partition == id.partition && known.topic == topic;
        if let Some(index) = context.partitions.iter().position(is_same) {
            return Some(index);
        }
        context.partitions.push(sessions.partition(context, id)?);
        Some(context.partitions.len() - 1)
    };
    changed.into_iter().filter_map(index).collect()
}

/// Learns from the shards which partitions have changed for a follower.
struct ChangeReader<'a, E: Env> {
    client: &'a ShardClient<E>,
    follower: NodeId,
    wants_high_watermarks: bool,
    /// By shard, the changes that are known already.
    seen: BTreeMap<ShardId, u64>,
}

impl<E: Env> ChangeReader<'_, E> {
    /// Returns the changes so far.
    async fn poll(&mut self) -> Vec<TopicPartition> {
        let mut changed = Vec::new();
        for (shard, call) in (0..).zip(self.client.call_all(self.calls(Nanos::default()))) {
            self.add(shard, call.await, &mut changed);
        }
        changed
    }

    /// Waits until records are appended on any shard, or until the deadline.
    async fn wait(&mut self, deadline: Nanos) -> Vec<TopicPartition> {
        // Calls to the other shards are not cancelled when one replies, so they must end soon.
        let soon = self.client.env().now().plus_ms(DELAYED_FETCH_MS_MAX);
        let mut calls =
            Vec::from_iter((0..).zip(self.client.call_any(self.calls(deadline.min(soon)))));
        let replies = poll_fn(|cx| {
            let mut replies = Vec::new();
            calls.retain_mut(|(shard, call)| match Pin::new(call).poll(cx) {
                Poll::Ready(reply) => {
                    replies.push((*shard, reply));
                    false
                }
                Poll::Pending => true,
            });
            if replies.is_empty() { Poll::Pending } else { Poll::Ready(replies) }
        });
        let mut changed = Vec::new();
        for (shard, reply) in replies.await {
            self.add(shard, reply, &mut changed);
        }
        changed
    }

    /// A call to each shard, in their order.
    fn calls(&self, deadline: Nanos) -> Vec<(ShardId, GetReplicaChanges)> {
        let call = |shard| {
            // The first fetch of a session reads everything, so it has to know only later changes.
            let since = self.seen.get(&shard).copied().unwrap_or(u64::MAX);
            let Self { follower, wants_high_watermarks, .. } = *self;
            (shard, GetReplicaChanges { follower, since, deadline, wants_high_watermarks })
        };
        (0..self.client.shards()).map(call).collect()
    }

    fn add(&mut self, shard: ShardId, reply: ReplicaChanges, changed: &mut Vec<TopicPartition>) {
        changed.extend(reply.partitions);
        self.seen.insert(shard, reply.seen);
    }
}
