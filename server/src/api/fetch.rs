//! Fetch, versions 4 to 18.
//!
//! Returns record batches exactly as they are stored, optionally within incremental fetch sessions (KIP-227).
//!
//! Records are slices of memory that is shared with the shards; only short slices are copied. Their memory is reserved
//! until the response has been sent, and a fetch returns no more than it could reserve. If a fetch finds fewer than
//! `min_bytes`, it waits until the rest has arrived or `max_wait_ms` have passed, and it reads again.
//!
//! Consumers may read from followers. A leader refers them to one in their rack (`rack_id`) if `replica.selector.class` is set
//! (KIP-392). `follower` handles the fetches of followers themselves.

mod follower;
mod held_back;
mod lists;
#[cfg(test)]
mod stalled_disk_tests;
mod subscription;
mod wide;

use std::rc::Rc;
use std::sync::Arc;

use millrace_base::Few;
use millrace_engine::shard::call::{FollowerId, Isolation, ReadError, ReadItem, ReadPart, Reader};
use millrace_formats::codec::{self, Records, ZERO_COPY_BYTES_MIN};
use millrace_formats::types::{Nanos, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::quota_kind::QuotaKind;
use millrace_metadata::topics::TopicImage;

use self::lists::FetchLists;
pub(super) use self::lists::SpareLists;
pub(super) use self::subscription::FollowerSubscription;
use super::activity::{Role, Tally};
use super::authorization::{Operation, Resource};
use super::quotas::RequestTimer;
use super::{
    Broker, Outcome, RequestContext, RequestError, ResponseFuture, consumer_memory,
    decode_body_into, encode_frame,
};
use crate::error_mapping::ToErrorCode;
use crate::fetch_reader::{Bounds, FetchReader, PartitionRead, ReadResults};
use crate::fetch_sessions::{
    FetchContext, FetchPartition, FetchedPartition, SessionClient, TopicKey, is_follower,
};
use crate::limits::DIRECT_RECEIVE_BYTES;
use crate::memory_budget::Reservation;
use crate::metrics::{Metrics, SentRecords};
use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchResponseAbortedTransaction, FetchResponseCurrentLeader,
    FetchResponseDivergingEpoch, FetchResponseNodeEndpoint, FetchResponsePartition,
    FetchResponseTopic,
};
use crate::stages::{FetchTimes, FetchTrace};

/// The first version with which consumers may read from followers (KIP-392).
const FOLLOWER_READS_VERSION: i16 = 11;

/// About what a response needs for the fields of a partition or a topic. Bytes.
const FIELDS_BYTES: usize = 64;

/// The partitions that were not read, in order: the index of each in the [`FetchContext`], and its error.
type Refused = Vec<(usize, ErrorCode)>;

/// Decodes the request, and returns a future that reads its records.
pub(super) fn start(
    ctx: Rc<Broker>,
    meta: RequestContext,
    reader: codec::Reader,
    received: Nanos,
) -> Result<ResponseFuture, RequestError> {
    let mut lists = ctx.fetch_lists.take();
    let large_frame = (reader.remaining() >= DIRECT_RECEIVE_BYTES).then(|| reader.clone());
    decode_body_into(&meta.header, reader, &mut lists.request)?;
    let follower = follower_id(&lists.request);
    let timer = RequestTimer::start(&ctx, &meta, follower.is_some());
    ctx.metrics.count_fetch(follower.is_some(), meta.header.version);
    if let Some(follower) = follower {
        let request = std::mem::take(&mut lists.request);
        ctx.fetch_lists.keep(lists);
        return Ok(timer.measure(Box::pin(async move {
            let mut memory = ctx.response_memory.followers().reservation();
            let (mut response, times) =
                follower::handle(&ctx, &meta, request, follower, &mut memory).await;
            outcome(&ctx, &meta, &mut response, (received, times, true), memory)
        })));
    }
    if let Some(bytes) = wide::list_bytes(&lists.request) {
        return Ok(timer.measure(Box::pin(async move {
            wide::serve(&ctx, &meta, (lists, bytes), large_frame, received).await
        })));
    }
    Ok(timer.measure(Box::pin(async move { serve_consumer(&ctx, &meta, lists, received).await })))
}

async fn serve_consumer(
    ctx: &Broker,
    meta: &RequestContext,
    mut lists: Box<FetchLists>,
    received: Nanos,
) -> Outcome {
    let mut memory = consumer_memory(ctx, meta);
    match handle(ctx, meta, &mut lists, &mut memory).await {
        Ok(times) => {
            let outcome =
                outcome(ctx, meta, &mut lists.response, (received, Some(times), false), memory);
            ctx.fetch_lists.keep(lists);
            outcome
        }
        Err(mut response) => outcome(ctx, meta, &mut response, (received, None, false), memory),
    }
}

fn outcome(
    ctx: &Broker,
    meta: &RequestContext,
    response: &mut FetchResponse,
    (received, times, is_follower): (Nanos, Option<FetchTimes>, bool),
    memory: Reservation,
) -> Outcome {
    response.throttle_time_ms = meta.peer.throttle.take_ms();
    let writer = ctx.frame_buffers.writer(copied_bytes(response));
    match (encode_frame(&ctx.metrics, &meta.header, response, writer), times) {
        (Ok(frame), Some(times)) => {
            let topic = meta.peer.activity.take_main_topic();
            Outcome::Fetched(frame, FetchTrace { received, times, topic, is_follower }, memory)
        }
        (frame, _) => frame.map_or_else(Outcome::Close, Outcome::Response),
    }
}

/// Estimates the size of a response without the records that it only refers to.
fn copied_bytes(response: &FetchResponse) -> usize {
    let mut bytes = 0;
    for topic in &response.responses {
        bytes += topic.topic.as_bytes().len() + FIELDS_BYTES * (1 + topic.partitions.len());
        for records in topic.partitions.iter().filter_map(|it| it.records.as_ref()) {
            bytes += records
                .slices()
                .iter()
                .map(|it| it.len())
                .filter(|len| *len < ZERO_COPY_BYTES_MIN)
                .sum::<usize>();
        }
    }
    bytes
}

/// Sets the response to a consumer, and returns the times of its stages. `memory` is the reservation for the records. The error is the
/// response if the session is invalid, or the consumer has exceeded its quota.
async fn handle(
    ctx: &Broker,
    meta: &RequestContext,
    lists: &mut FetchLists,
    memory: &mut Reservation,
) -> Result<FetchTimes, FetchResponse> {
    let (env, version) = (ctx.client.env(), meta.version());
    let (begun, FetchLists { request, wanted, .. }) = (env.now(), &mut *lists);
    let opened = ctx.fetch_sessions.open(
        begun,
        session_client(meta),
        version,
        request,
        std::mem::take(wanted),
    );
    let mut context = opened.map_err(error_response)?;
    let mut bounds = bounds(ctx, request, Reader::Consumer { rack: rack(ctx, request) }, begun);
    let quota = ctx.quota(meta, QuotaKind::Fetch);
    if let Some(rate) = &quota {
        let empty = || FetchResponse { session_id: context.session_id(), ..Default::default() };
        let bytes = ctx.fetch_allowance(meta, rate).ok_or_else(empty)?;
        bounds.bytes_max = bounds.bytes_max.min(bytes);
        bounds.bytes_min = bounds.bytes_min.min(bytes);
    }
    lists.fit(&mut context.partitions);
    let FetchLists { wanted, targets, read, parts, response, .. } = lists;
    let authorize = |topic: &str| ctx.authorize(meta, Operation::Read, Resource::Topic(topic));
    let (all, may_read_follower) = (0..context.partitions.len(), version >= FOLLOWER_READS_VERSION);
    let refused = readable_partitions(ctx, &context, all, may_read_follower, authorize, targets);
    if refused.iter().any(|(_, error)| *error == ErrorCode::NotLeaderOrFollower) {
        // Kafka detects this when it reads, and returns such errors at once. Unknown topics do not end the wait.
        bounds.deadline = begun;
    }
    let isolation = bounds.isolation;
    let times =
        FetchReader::new(&ctx.client, bounds, begun, targets).read_until_enough(memory, read).await;
    let tally = ctx.activity.request(meta, Role::Consumer, || times.read_finished);
    count_records(&ctx.metrics, tally.as_ref(), targets, &read.results);
    if let Some(tally) = tally.filter(|_| !refused.is_empty()) {
        count_refusals(&tally, &ctx.image(), &context.partitions, &refused);
    }
    let (mut results, mut refused) = (read.results.iter_mut(), refused.iter().peekable());
    for (at, wanted) in context.partitions.iter().enumerate() {
        let part = match refused.next_if(|(index, _)| *index == at) {
            Some((_, error)) => refusal(wanted, *error),
            None => match results.next().expect("each partition is read or refused") {
                (_, Ok(part)) if context.omits(wanted, part) => continue,
                (_, result) => partition_response(wanted, isolation, version, result),
            },
        };
        parts.push((wanted.topic.clone(), part));
    }
    read.results.clear();
    let finished = ctx.fetch_sessions.finish(times.read_finished, &context, parts, || env.random());
    response.session_id = finished.map_err(error_response)?;
    if let Some(rate) = &quota {
        ctx.record_fetched(
            rate,
            parts.iter().map(|(_, it)| it.records.as_ref().map_or(0, Records::len)),
        );
    }
    set_topics(ctx, meta, parts, response);
    *wanted = context.partitions;
    Ok(times)
}

fn session_client(meta: &RequestContext) -> SessionClient<'_> {
    SessionClient {
        user: &meta.peer.principal().name,
        last: &meta.peer.fetch_session,
        changed: None,
    }
}

/// The follower that sent a request. None for consumers.
fn follower_id(request: &FetchRequest) -> Option<FollowerId> {
    let state = &request.replica_state;
    is_follower(request).then(|| FollowerId {
        broker: request.replica_id.max(state.replica_id),
        broker_epoch: state.replica_epoch,
    })
}

/// The rack of a consumer that may be referred to a follower.
fn rack(ctx: &Broker, request: &FetchRequest) -> Option<Arc<str>> {
    let is_known = refers_consumers(ctx) && !request.rack_id.is_empty();
    is_known.then(|| Arc::from(request.rack_id.as_str()))
}

/// Whether leaders refer consumers to followers.
fn refers_consumers(ctx: &Broker) -> bool {
    ctx.config.cluster.as_ref().is_some_and(|cluster| cluster.replication.rack_aware_reads)
}

fn bounds(ctx: &Broker, request: &FetchRequest, reader: Reader, started: Nanos) -> Bounds {
    let non_negative = |bytes: i32| usize::try_from(bytes).unwrap_or(0);
    let bytes_cap = usize::try_from(ctx.config.fetch.bytes_max).unwrap_or(usize::MAX);
    let bytes_max = non_negative(request.max_bytes).min(bytes_cap);
    let max_wait_ms = u64::try_from(request.max_wait_ms).unwrap_or(0);
    Bounds {
        bytes_max,
        bytes_min: non_negative(request.min_bytes).min(bytes_max),
        deadline: started.plus_ms(max_wait_ms),
        isolation: match (&reader, request.isolation_level) {
            (Reader::Follower(_), _) => Isolation::LogEnd,
            (_, 1) => Isolation::Committed,
            _ => Isolation::Uncommitted,
        },
        reader,
    }
}

/// Counts what was read, for the metrics and the console.
fn count_records(
    metrics: &Metrics,
    tally: Option<&Tally<'_>>,
    targets: &[PartitionRead],
    results: &ReadResults,
) {
    let mut previous = None;
    for (PartitionRead { item, .. }, (_, result)) in targets.iter().zip(results) {
        let (topic, mut sent) = (item.partition.topic_id, SentRecords::default());
        if let Some(part) = result.as_ref().ok().filter(|part| part.bytes > 0) {
            let records = u64::try_from(part.next_offset - item.offset).unwrap_or_default();
            sent = SentRecords { records, bytes: part.bytes as u64 };
        }
        metrics.update_topic(topic, |it| {
            it.count_read(matches!(result, Err(ReadError::Corrupt)));
            it.sent.add(sent);
        });
        let is_new = previous.replace(topic) != Some(topic);
        if let Some(tally) = tally.filter(|_| is_new || sent.bytes > 0 || result.is_err()) {
            tally.add(topic, sent, result.as_ref().err().map_or(0, |it| it.error_code().code()));
        }
    }
}

fn count_refusals(
    tally: &Tally<'_>,
    image: &MetadataImage,
    wanted: &[FetchPartition],
    refused: &Refused,
) {
    for &(at, error) in refused {
        let topic = match &wanted[at].topic {
            TopicKey::Id(id) => (error != ErrorCode::UnknownTopicId).then_some(*id),
            TopicKey::Name(name) => image.topics.id_of(name),
        };
        topic.into_iter().for_each(|topic| tally.add(topic, SentRecords::default(), error.code()));
    }
}

fn error_response(error: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: error.code(), ..FetchResponse::default() }
}

/// Sets `targets` to those of the given partitions that can be read, and returns the others.
fn readable_partitions(
    ctx: &Broker,
    context: &FetchContext,
    indexes: impl ExactSizeIterator<Item = usize>,
    may_read_follower: bool,
    authorize: impl Fn(&str) -> Result<(), ErrorCode>,
    targets: &mut Vec<PartitionRead>,
) -> Refused {
    let image = ctx.image();
    let mut refused = Refused::new();
    targets.clear();
    targets.reserve(indexes.len());
    let mut previous: Option<(&TopicKey, &Arc<TopicImage>)> = None;
    for index in indexes {
        let Some(wanted) = context.partitions.get(index) else { continue };
        let topic = match previous {
            Some((key, topic)) if key == &wanted.topic => Ok(topic),
            _ => resolve_topic(&image, &wanted.topic, &authorize),
        };
        previous = topic.ok().map(|topic| (&wanted.topic, topic));
        let target = topic.and_then(|topic| {
            let partition = topic.partition(wanted.partition);
            let partition = partition.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            let id = TopicPartition { topic_id: topic.id, partition: wanted.partition };
            let is_here = partition.leader == ctx.node_id()
                || (may_read_follower && partition.replicas.contains(&ctx.node_id()));
            is_here.then_some(id).ok_or(ErrorCode::NotLeaderOrFollower)
        });
        match target {
            Err(error) => refused.push((index, error)),
            Ok(partition) => {
                let item = ReadItem {
                    partition,
                    offset: wanted.offset,
                    bytes_max: usize::try_from(wanted.bytes_max).unwrap_or(0),
                    leader_epoch: wanted.leader_epoch,
                    last_fetched_epoch: wanted.last_fetched_epoch,
                    log_start_offset: wanted.log_start_offset,
                    unflushed_offsets: wanted.unflushed_offsets,
                };
                targets.push(PartitionRead { index, item });
            }
        }
    }
    refused
}

/// Looks up a topic that the client may read.
fn resolve_topic<'a>(
    image: &'a MetadataImage,
    key: &TopicKey,
    authorize: impl Fn(&str) -> Result<(), ErrorCode>,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    match key {
        TopicKey::Id(id) => {
            let topic = image.topics.by_id(*id).ok_or(ErrorCode::UnknownTopicId)?;
            authorize(&topic.name).map(|()| topic)
        }
        TopicKey::Name(name) => {
            authorize(name)?;
            image.topics.by_name(name.as_str()).ok_or(ErrorCode::UnknownTopicOrPartition)
        }
    }
}

fn partition_error(partition: i32, error: ErrorCode) -> FetchResponsePartition {
    FetchResponsePartition {
        partition_index: partition,
        error_code: error.code(),
        high_watermark: -1,
        records: Some(Records::new()),
        ..FetchResponsePartition::default()
    }
}

fn refusal(wanted: &FetchPartition, error: ErrorCode) -> FetchResponsePartition {
    // In Kafka, the list is null only if the broker has tried to read.
    let aborted_transactions = (error != ErrorCode::NotLeaderOrFollower).then(Vec::new);
    FetchResponsePartition { aborted_transactions, ..partition_error(wanted.partition, error) }
}

/// Takes the records out of `part`.
#[inline]
fn partition_response(
    wanted: &FetchPartition,
    isolation: Isolation,
    version: i16,
    part: &mut Result<ReadPart, ReadError>,
) -> FetchResponsePartition {
    let part = match part {
        Ok(part) => part,
        // Clients that use these versions do not know KAFKA_STORAGE_ERROR. This error makes them refresh metadata and retry.
        Err(ReadError::Storage) if version <= 5 => {
            return partition_error(wanted.partition, ErrorCode::NotLeaderOrFollower);
        }
        Err(error) => return partition_error(wanted.partition, error.error_code()),
    };
    let aborted =
        |(producer_id, first_offset)| FetchResponseAbortedTransaction { producer_id, first_offset };
    FetchResponsePartition {
        partition_index: wanted.partition,
        high_watermark: part.high_watermark,
        last_stable_offset: part.last_stable_offset,
        log_start_offset: part.log_start_offset,
        diverging_epoch: part.diverging.map_or_else(FetchResponseDivergingEpoch::default, |end| {
            FetchResponseDivergingEpoch { epoch: end.epoch, end_offset: end.end_offset }
        }),
        aborted_transactions: (isolation == Isolation::Committed)
            .then(|| part.aborted.drain(..).map(aborted).collect()),
        preferred_read_replica: part.preferred_replica.unwrap_or(-1),
        records: Some(match std::mem::take(&mut part.records) {
            Few::One(slice) => slice.into(),
            slices => Vec::from(slices).into(),
        }),
        ..FetchResponsePartition::default()
    }
}

/// Moves `parts` to a response whose topics have no partitions.
fn set_topics(
    ctx: &Broker,
    meta: &RequestContext,
    parts: &mut Vec<FetchedPartition>,
    response: &mut FetchResponse,
) {
    let FetchResponse { responses: topics, node_endpoints, .. } = response;
    node_endpoints.clear();
    let (mut last, mut count) = (None, 0);
    for (topic, mut part) in parts.drain(..) {
        if meta.version() >= 16 && part.error_code != 0 {
            let partition = (&topic, part.partition_index);
            part.current_leader =
                current_leader(ctx, meta, partition, part.error_code, node_endpoints)
                    .unwrap_or_default();
        }
        // Adjacent partitions of a topic share one entry, so that the order of partitions is preserved.
        if last.as_ref() != Some(&topic) {
            if count == topics.len() {
                topics.push(FetchResponseTopic {
                    partitions: Vec::with_capacity(1),
                    ..Default::default()
                });
            }
            // The version of the request has only one of these fields.
            match &topic {
                TopicKey::Name(name) => topics[count].topic = name.clone(),
                TopicKey::Id(id) => topics[count].topic_id = *id,
            }
            (last, count) = (Some(topic), count + 1);
        }
        topics[count - 1].partitions.push(part);
    }
    topics.truncate(count);
}

/// Returns the current leader, and adds its address, if the client has outdated metadata (KIP-951).
pub(super) fn current_leader(
    ctx: &Broker,
    meta: &RequestContext,
    (topic, partition): (&TopicKey, i32),
    error_code: i16,
    endpoints: &mut Vec<FetchResponseNodeEndpoint>,
) -> Option<FetchResponseCurrentLeader> {
    let is_moved = [ErrorCode::NotLeaderOrFollower, ErrorCode::FencedLeaderEpoch]
        .iter()
        .any(|error| error.code() == error_code);
    if !is_moved {
        return None;
    }
    let image = ctx.image();
    let known = match topic {
        TopicKey::Id(id) => image.topics.by_id(*id),
        TopicKey::Name(name) => image.topics.by_name(name.as_str()),
    };
    let known = known?.partition(partition)?;
    let (leader_id, leader_epoch) = (known.leader, known.leader_epoch);
    if let Some(broker) = image.cluster.broker(leader_id)
        && let Some(endpoint) = broker.endpoint(&meta.peer.listener)
        && !endpoints.iter().any(|endpoint| endpoint.node_id == leader_id)
    {
        endpoints.push(FetchResponseNodeEndpoint {
            node_id: leader_id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            rack: broker.rack.clone(),
        });
    }
    Some(FetchResponseCurrentLeader { leader_id, leader_epoch })
}
