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
#[cfg(test)]
mod stalled_disk_tests;
mod subscription;

use std::sync::Arc;

use millrace_engine::shard::call::{FollowerId, Isolation, ReadError, ReadItem, ReadPart, Reader};
use millrace_formats::codec::Records;
use millrace_formats::types::{Nanos, TopicId, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::quota_kind::QuotaKind;
use millrace_metadata::topics::TopicImage;

pub(super) use self::subscription::FollowerSubscription;
use super::activity::{Role, Tally};
use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fetch_reader::{Bounds, FetchReader, PartitionRead};
use crate::fetch_sessions::{
    FetchContext, FetchPartition, FetchedPartition, SessionClient, TopicKey, is_follower,
};
use crate::memory_budget::Reservation;
use crate::metrics::{Metrics, SentRecords};
use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchResponseAbortedTransaction, FetchResponseCurrentLeader,
    FetchResponseDivergingEpoch, FetchResponseNodeEndpoint, FetchResponsePartition,
    FetchResponseTopic,
};
use crate::stages::FetchTimes;

/// The first version with which consumers may read from followers (KIP-392).
const FOLLOWER_READS_VERSION: i16 = 11;

/// Returns the response and, unless the fetch session is invalid, the times of its stages. `memory` is the reservation for
/// the records.
pub async fn handle(
    ctx: &Broker,
    meta: &RequestContext,
    request: FetchRequest,
    memory: &mut Reservation,
) -> (FetchResponse, Option<FetchTimes>) {
    if let Some(follower) = follower_id(&request) {
        return follower::handle(ctx, meta, request, follower, memory).await;
    }
    let env = ctx.client.env();
    let begun = env.now();
    let opened = ctx.fetch_sessions.open(begun, session_client(meta), meta.version(), &request);
    let context = match opened {
        Ok(context) => context,
        Err(error) => return (error_response(error), None),
    };
    let reader = Reader::Consumer { rack: rack(ctx, &request) };
    let mut bounds = bounds(ctx, &request, reader, begun);
    let quota = ctx.quota(meta, QuotaKind::Fetch);
    if let Some(rate) = &quota {
        let Some(bytes) = ctx.fetch_allowance(meta, rate) else {
            return (
                FetchResponse { session_id: context.session_id(), ..Default::default() },
                None,
            );
        };
        bounds.bytes_max = bounds.bytes_max.min(bytes);
        bounds.bytes_min = bounds.bytes_min.min(bytes);
    }
    // The request's frame is let go before a long wait.
    drop(request);
    let mut responses = vec![None; context.partitions.len()];
    let authorize = |topic: &str| ctx.authorize(meta, Operation::Read, Resource::Topic(topic));
    let may_read_follower = meta.version() >= FOLLOWER_READS_VERSION;
    let all = 0..context.partitions.len();
    let targets =
        readable_partitions(ctx, &context, all, may_read_follower, authorize, &mut responses);
    let not_leader = ErrorCode::NotLeaderOrFollower.code();
    if responses.iter().flatten().any(|response| response.error_code == not_leader) {
        // Kafka detects this when it reads, and returns such errors at once. Unknown topics do not end the wait.
        bounds.deadline = begun;
    }
    let isolation = bounds.isolation;
    let fetch = FetchReader::new(&ctx.client, bounds, begun, targets);
    let (parts, times) = fetch.read_until_enough(memory).await;
    let tally = ctx.activity.request(meta, Role::Consumer, || times.read_finished);
    count_records((&ctx.metrics, tally), &ctx.image(), &context.partitions, &parts, &responses);
    for (at, part) in parts {
        if let Some(wanted) = context.partitions.get(at) {
            responses[at] = Some(partition_response(wanted, isolation, meta.version(), part));
        }
    }
    let mut parts: Vec<FetchedPartition> = context
        .partitions
        .iter()
        .zip(responses)
        .filter_map(|(wanted, response)| Some((wanted.topic.clone(), response?)))
        .collect();
    match ctx.fetch_sessions.finish(env.now(), &context, &mut parts, || env.random()) {
        Err(error) => (error_response(error), None),
        Ok(session_id) => {
            let response = response(ctx, meta, session_id, parts);
            if let Some(rate) = &quota {
                let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
                ctx.record_fetched(
                    rate,
                    partitions.map(|it| it.records.as_ref().map_or(0, Records::len)),
                );
            }
            (response, Some(times))
        }
    }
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

/// Counts what was read, and the errors of partitions that were not, for the metrics and the console.
fn count_records(
    (metrics, tally): (&Metrics, Option<Tally<'_>>),
    image: &MetadataImage,
    wanted: &[FetchPartition],
    parts: &[(usize, Result<ReadPart, ReadError>)],
    refused: &[Option<FetchResponsePartition>],
) {
    let mut previous: Option<(&TopicKey, Option<TopicId>)> = None;
    let mut count = |at: usize, part: Option<&ReadPart>, error: i16| {
        let part = part.filter(|part| part.bytes > 0);
        let Some(wanted) = wanted.get(at).filter(|_| part.is_some() || tally.is_some()) else {
            return;
        };
        let topic = match (previous, &wanted.topic) {
            (Some((key, topic)), _) if *key == wanted.topic => topic,
            (_, TopicKey::Id(id)) => (error != ErrorCode::UnknownTopicId.code()).then_some(*id),
            (_, TopicKey::Name(name)) => image.topics.id_of(name),
        };
        previous = Some((&wanted.topic, topic));
        let Some(topic) = topic else { return };
        let mut sent = SentRecords::default();
        if let Some(part) = part {
            let records = u64::try_from(part.next_offset - wanted.offset).unwrap_or_default();
            sent = SentRecords { records, bytes: part.bytes as u64 };
            metrics.count_sent_records(topic, sent);
        }
        if let Some(tally) = &tally {
            tally.add(topic, sent, error);
        }
    };
    for (at, part) in parts {
        count(*at, part.as_ref().ok(), part.as_ref().err().map_or(0, |it| it.error_code().code()));
    }
    for (at, response) in refused.iter().enumerate() {
        if let Some(response) = response {
            count(at, None, response.error_code);
        }
    }
}

fn error_response(error: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: error.code(), ..FetchResponse::default() }
}

/// Returns those of the given partitions that can be read, and sets the errors of the others in `responses`.
fn readable_partitions(
    ctx: &Broker,
    context: &FetchContext,
    indexes: impl ExactSizeIterator<Item = usize>,
    may_read_follower: bool,
    authorize: impl Fn(&str) -> Result<(), ErrorCode>,
    responses: &mut [Option<FetchResponsePartition>],
) -> Vec<PartitionRead> {
    let image = ctx.image();
    let mut targets = Vec::with_capacity(indexes.len());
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
            Err(error) => {
                // In Kafka, the list is null only if the broker has tried to read.
                let aborted_transactions = (error != ErrorCode::NotLeaderOrFollower).then(Vec::new);
                let failed = partition_error(wanted.partition, error);
                responses[index] = Some(FetchResponsePartition { aborted_transactions, ..failed });
            }
            Ok(partition) => {
                let item = ReadItem {
                    partition,
                    offset: wanted.offset,
                    bytes_max: usize::try_from(wanted.bytes_max).unwrap_or(0),
                    leader_epoch: wanted.leader_epoch,
                    last_fetched_epoch: wanted.last_fetched_epoch,
                    log_start_offset: wanted.log_start_offset,
                };
                targets.push(PartitionRead { index, item });
            }
        }
    }
    targets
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

fn partition_response(
    wanted: &FetchPartition,
    isolation: Isolation,
    version: i16,
    part: Result<ReadPart, ReadError>,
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
            .then(|| part.aborted.into_iter().map(aborted).collect()),
        preferred_read_replica: part.preferred_replica.unwrap_or(-1),
        records: Some(Records::from(part.records)),
        ..FetchResponsePartition::default()
    }
}

fn response(
    ctx: &Broker,
    meta: &RequestContext,
    session_id: i32,
    parts: Vec<FetchedPartition>,
) -> FetchResponse {
    let mut response = FetchResponse { session_id, ..FetchResponse::default() };
    let mut last: Option<TopicKey> = None;
    for (topic, mut part) in parts {
        if meta.version() >= 16 {
            let (partition, endpoints) =
                ((&topic, part.partition_index), &mut response.node_endpoints);
            part.current_leader = current_leader(ctx, meta, partition, part.error_code, endpoints)
                .unwrap_or_default();
        }
        // Adjacent partitions of a topic share one entry, so that the order of partitions is preserved.
        match response.responses.last_mut().filter(|_| last.as_ref() == Some(&topic)) {
            Some(entry) => entry.partitions.push(part),
            None => {
                let (name, topic_id) = match &topic {
                    TopicKey::Name(name) => (name.clone(), millrace_formats::types::Uuid::ZERO),
                    TopicKey::Id(id) => (millrace_formats::codec::Str::default(), *id),
                };
                let partitions = vec![part];
                response.responses.push(FetchResponseTopic { topic: name, topic_id, partitions });
            }
        }
        last = Some(topic);
    }
    response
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
