//! ListOffsets, versions 1 to 11.
//!
//! Looks up offsets by timestamp, and the earliest, latest and maximum-timestamp offsets.
//!
//! Searches cover remote storage too, for at most `timeout_ms` (KIP-1075). Unlike in Kafka, that includes the maximum timestamp.

use std::collections::BTreeSet;

use millrace_engine::shard::call::{
    Isolation, OffsetAndTimestamp, OffsetQuery, OffsetSpec, ReadError,
};
use millrace_engine::shard::tiering::{DescribeLog, TieredLog};
use millrace_formats::types::{NodeId, TopicPartition};
use millrace_metadata::topics::TopicImage;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::protocol::ErrorCode;
use crate::protocol::messages::list_offsets::{
    ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsResponse,
    ListOffsetsResponsePartition, ListOffsetsResponseTopic,
};
use crate::remote_reads;

pub(super) const CONSUMER: NodeId = -1;
/// The replica id of tools that inspect any replica.
const DEBUGGER: NodeId = -2;

pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
pub(super) const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

const NOTHING: OffsetAndTimestamp =
    OffsetAndTimestamp { offset: -1, timestamp: -1, leader_epoch: -1 };

/// The meaning of a timestamp. For the bounds of the tiers, the shard only checks the replica and the leader epoch.
fn offset_spec(timestamp: i64, version: i16) -> Result<OffsetSpec, ErrorCode> {
    match (timestamp, version) {
        (0.., _) => Ok(OffsetSpec::AtTime(timestamp)),
        (LATEST, _) => Ok(OffsetSpec::Latest),
        (MAX_TIMESTAMP, 7..) => Ok(OffsetSpec::MaxTimestamp),
        (EARLIEST, _)
        | (EARLIEST_LOCAL, 8..)
        | (LATEST_TIERED, 9..)
        | (EARLIEST_PENDING_UPLOAD, 11..) => Ok(OffsetSpec::Earliest),
        _ => Err(ErrorCode::UnsupportedVersion),
    }
}

/// A query for a shard, and what becomes of its result.
struct Lookup {
    /// The indexes of the topic and the partition in the response.
    place: (usize, usize),
    query: OffsetQuery,
    timestamp: i64,
    /// Whether this broker leads the partition, or the client accepts any replica.
    may_answer: bool,
}

impl Lookup {
    async fn answer(
        &self,
        broker: &Broker,
        result: Result<OffsetAndTimestamp, ReadError>,
    ) -> Result<OffsetAndTimestamp, ReadError> {
        let found = result?;
        if !self.may_answer {
            return Err(ReadError::NotLeader);
        }
        if self.timestamp > EARLIEST_LOCAL {
            return Ok(found);
        }
        let (client, id) = (&broker.client, self.query.partition);
        let log = client.call(client.owner(id), DescribeLog(id)).await;
        log.map(|log| tier_bound(&log, self.timestamp)).or(Err(ReadError::NotLeader))
    }
}

/// Where the local tier begins, or the remote one ends.
fn tier_bound(log: &TieredLog, timestamp: i64) -> OffsetAndTimestamp {
    let start = log.offsets.log_start();
    let offset = match timestamp {
        EARLIEST_LOCAL => log.local_start,
        _ if !log.is_tiered => return NOTHING,
        LATEST_TIERED if log.uploaded_end > start => log.uploaded_end - 1,
        // Otherwise this broker does not know the uploads yet.
        EARLIEST_PENDING_UPLOAD if log.uploaded_end.max(start) >= log.local_start => {
            log.uploaded_end.max(start)
        }
        _ => return NOTHING,
    };
    let leader_epoch = log.epochs.epoch_of(offset).unwrap_or(log.version.leader_epoch);
    OffsetAndTimestamp { offset, timestamp: -1, leader_epoch }
}

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let isolation = match request.isolation_level {
        _ if request.replica_id != CONSUMER => Isolation::LogEnd,
        1 => Isolation::Committed,
        _ => Isolation::Uncommitted,
    };
    let image = broker.image();
    let duplicates = duplicate_partitions(&request);
    let mut queries = Vec::new();
    let mut response = ListOffsetsResponse::default();
    for (topic_index, topic) in request.topics.iter().enumerate() {
        let known = image.topics.by_name(&topic.name).map(|known| &**known);
        let resource = Resource::Topic(&topic.name);
        let authorization = broker.authorize(context, Operation::Describe, resource);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (index, requested) in topic.partitions.iter().enumerate() {
            let key = (topic.name.as_str(), requested.partition_index);
            let query = match authorization {
                Err(error) => Err(error),
                Ok(()) if duplicates.contains(&key) => Err(ErrorCode::InvalidRequest),
                Ok(()) => offset_query(context.version(), isolation, known, requested),
            };
            if let Ok(query) = query {
                let partition = known.and_then(|known| known.partition(requested.partition_index));
                let may_answer = request.replica_id == DEBUGGER
                    || partition.is_some_and(|partition| partition.leader == broker.node_id());
                queries.push(Lookup {
                    place: (topic_index, index),
                    query,
                    timestamp: requested.timestamp,
                    may_answer,
                });
            }
            partitions.push(ListOffsetsResponsePartition {
                partition_index: requested.partition_index,
                error_code: ErrorCode::from_result(query).code(),
                ..ListOffsetsResponsePartition::default()
            });
        }
        let name = topic.name.clone();
        response.topics.push(ListOffsetsResponseTopic { name, partitions });
    }
    let items = Vec::from_iter(queries.iter().map(|lookup| lookup.query));
    let timeout_ms = u64::try_from(request.timeout_ms).ok().filter(|ms| *ms > 0);
    let results = remote_reads::list_offsets(&broker.client, &items, timeout_ms).await;
    for (lookup, result) in queries.iter().zip(results) {
        let (topic, partition) = lookup.place;
        set_result(
            &mut response.topics[topic].partitions[partition],
            lookup.answer(broker, result).await,
            context.version(),
        );
    }
    response
}

/// The partitions that the request contains more than once.
fn duplicate_partitions(request: &ListOffsetsRequest) -> BTreeSet<(&str, i32)> {
    let mut seen = BTreeSet::new();
    let topics = request.topics.iter();
    let partitions = topics.flat_map(|topic| {
        topic.partitions.iter().map(|partition| (topic.name.as_str(), partition.partition_index))
    });
    partitions.filter(|partition| !seen.insert(*partition)).collect()
}

/// The query for the shard that owns the partition.
fn offset_query(
    version: i16,
    isolation: Isolation,
    topic: Option<&TopicImage>,
    requested: &ListOffsetsRequestPartition,
) -> Result<OffsetQuery, ErrorCode> {
    let spec = offset_spec(requested.timestamp, version)?;
    let partition = requested.partition_index;
    let topic = topic.filter(|topic| topic.partition(partition).is_some());
    let topic_id = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?.id;
    Ok(OffsetQuery {
        partition: TopicPartition { topic_id, partition },
        spec,
        leader_epoch: requested.current_leader_epoch,
        isolation,
    })
}

fn set_result(
    response: &mut ListOffsetsResponsePartition,
    result: Result<OffsetAndTimestamp, ReadError>,
    version: i16,
) {
    match result {
        Ok(found) => {
            response.timestamp = found.timestamp;
            response.offset = found.offset;
            response.leader_epoch = found.leader_epoch;
        }
        // Older clients retry after this error.
        Err(ReadError::NotAvailable) if version < 5 => {
            response.error_code = ErrorCode::LeaderNotAvailable.code();
        }
        Err(error) => response.error_code = error.error_code().code(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::simulated_broker::Client;
    use crate::cluster::test_follower::start_follower;
    use crate::cluster::test_node::{on_shard, start_node};
    use crate::metrics::Counters;
    use crate::protocol::messages::list_offsets::ListOffsetsRequestTopic;

    #[test]
    fn follower_reports_its_log_end_only_to_the_debugging_replica_id() {
        on_shard(|env| async move {
            let leader = start_node(&env, |_, _| None).await;
            let (shard, config) = start_follower(&env, leader.port).await;
            let client = Client::new(Broker::new(shard, config, "cluster", Counters::new(0)));
            client.sleep_ms(1_000).await;
            let refused = (ErrorCode::NotLeaderOrFollower.code(), -1);
            for (replica_id, expected) in [(-2, (0, 0)), (-1, refused), (2, refused)] {
                let latest = ListOffsetsRequestPartition { timestamp: -1, ..Default::default() };
                let topic =
                    ListOffsetsRequestTopic { name: "orders".into(), partitions: vec![latest] };
                let request =
                    ListOffsetsRequest { replica_id, topics: vec![topic], ..Default::default() };
                let found = client.send(&request).await.topics.remove(0).partitions.remove(0);
                assert_eq!((found.error_code, found.offset), expected, "replica id {replica_id}");
            }
        });
    }
}
