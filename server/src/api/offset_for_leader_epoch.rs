//! OffsetForLeaderEpoch, versions 2 to 4.
//!
//! Looks up the end offsets of leader epochs (KIP-101). Consumers use them to detect that records they have read
//! were truncated (KIP-320).

use millrace_engine::shard::call::{EpochEnd, EpochQuery, FindEpochEnds, ReadError};
use millrace_formats::types::TopicPartition;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout::Scatter;
use crate::protocol::ErrorCode;
use crate::protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderEpochResponsePartition, OffsetForLeaderEpochResponseTopic,
};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let image = broker.image();
    let mut queries = Vec::new();
    let mut response = OffsetForLeaderEpochResponse::default();
    for (topic_index, topic) in request.topics.iter().enumerate() {
        // Brokers have the permission for the cluster, consumers for the topic.
        let resource = Resource::Topic(&topic.topic);
        let authorization = broker.authorize_either(
            context,
            Operation::ClusterAction,
            Operation::Describe,
            resource,
        );
        let known = image.topics.by_name(&topic.topic);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (index, requested) in topic.partitions.iter().enumerate() {
            let partition = requested.partition;
            let known = known.filter(|known| known.partition(partition).is_some());
            let known =
                authorization.and_then(|()| known.ok_or(ErrorCode::UnknownTopicOrPartition));
            if let Ok(known) = known {
                let partition = TopicPartition { topic_id: known.id, partition };
                let (current_epoch, epoch) =
                    (requested.current_leader_epoch, requested.leader_epoch);
                let query = EpochQuery { partition, current_epoch, epoch };
                queries.push(((topic_index, index), partition, query));
            }
            partitions.push(OffsetForLeaderEpochResponsePartition {
                error_code: ErrorCode::from_result(known).code(),
                partition,
                ..OffsetForLeaderEpochResponsePartition::default()
            });
        }
        let topic = topic.topic.clone();
        response.topics.push(OffsetForLeaderEpochResponseTopic { topic, partitions });
    }
    let items = queries.iter().map(|(_, partition, query)| (*partition, *query));
    let results = Scatter::begin(&broker.client, items, FindEpochEnds).gather().await;
    for (((topic, partition), ..), result) in queries.iter().zip(results) {
        set_result(&mut response.topics[*topic].partitions[*partition], result);
    }
    response
}

fn set_result(
    response: &mut OffsetForLeaderEpochResponsePartition,
    result: Result<EpochEnd, ReadError>,
) {
    match result {
        Ok(end) => {
            response.leader_epoch = end.epoch;
            response.end_offset = end.end_offset;
        }
        Err(error) => response.error_code = error.error_code().code(),
    }
}
