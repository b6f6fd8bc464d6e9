//! DescribeQuorum, versions 0 to 2.
//!
//! Describes the leader and the voters of the metadata log. This node is the leader and the only voter. Voters have no
//! directory ids, because the quorum is static (`kraft.version` 0), and there is no controller listener.

use millrace_engine::shard::call::{
    GetPartitionSizes, Isolation, ListOffsets, OffsetQuery, OffsetSpec,
};
use millrace_engine::shard::controller_host::METADATA_PARTITION;
use millrace_formats::types::Offset;
use millrace_metadata::controller::topic_name::CLUSTER_METADATA;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::fanout::CONTROLLER_SHARD;
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_quorum::{
    DescribeQuorumRequestTopic, DescribeQuorumResponseNode, DescribeQuorumResponsePartition,
    DescribeQuorumResponseReplica, DescribeQuorumResponseTopic,
};
use crate::protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    if let Err(error) = broker.authorize(context, Operation::Describe, Resource::Cluster) {
        let ApiError { code: error_code, message: error_message } = error.into();
        return DescribeQuorumResponse { error_code, error_message, ..Default::default() };
    }
    if !is_metadata_log(&request.topics) {
        let topics = request.topics.into_iter().map(unknown_topic).collect();
        return DescribeQuorumResponse { topics, ..DescribeQuorumResponse::default() };
    }
    let (high_watermark, log_end_offset) = log_ends(broker).await;
    let now_ms = broker.client.env().wall_ms();
    let voter = DescribeQuorumResponseReplica {
        replica_id: broker.node_id(),
        log_end_offset,
        last_fetch_timestamp: now_ms,
        last_caught_up_timestamp: now_ms,
        ..DescribeQuorumResponseReplica::default()
    };
    let partition = DescribeQuorumResponsePartition {
        partition_index: METADATA_PARTITION.partition,
        leader_id: broker.node_id(),
        leader_epoch: broker.image().provenance.epoch,
        high_watermark,
        current_voters: vec![voter],
        ..DescribeQuorumResponsePartition::default()
    };
    let topic = DescribeQuorumResponseTopic {
        topic_name: CLUSTER_METADATA.into(),
        partitions: vec![partition],
    };
    DescribeQuorumResponse {
        topics: vec![topic],
        nodes: vec![DescribeQuorumResponseNode {
            node_id: broker.node_id(),
            listeners: Vec::new(),
        }],
        ..DescribeQuorumResponse::default()
    }
}

fn is_metadata_log(topics: &[DescribeQuorumRequestTopic]) -> bool {
    let [topic] = topics else { return false };
    let [partition] = topic.partitions.as_slice() else { return false };
    let is_first = partition.partition_index == METADATA_PARTITION.partition;
    topic.topic_name == CLUSTER_METADATA && is_first
}

fn unknown_topic(topic: DescribeQuorumRequestTopic) -> DescribeQuorumResponseTopic {
    let error = ApiError::from_code(ErrorCode::UnknownTopicOrPartition);
    let partitions =
        topic.partitions.into_iter().map(|partition| DescribeQuorumResponsePartition {
            partition_index: partition.partition_index,
            error_code: error.code,
            error_message: error.message.clone(),
            ..DescribeQuorumResponsePartition::default()
        });
    DescribeQuorumResponseTopic { partitions: partitions.collect(), topic_name: topic.topic_name }
}

/// The high watermark and log end offset of the metadata log, or -1 if unknown.
async fn log_ends(broker: &Broker) -> (Offset, Offset) {
    let query = OffsetQuery {
        partition: METADATA_PARTITION,
        spec: OffsetSpec::Latest,
        leader_epoch: -1,
        isolation: Isolation::Uncommitted,
    };
    let found = broker.client.call(CONTROLLER_SHARD, ListOffsets(vec![query]));
    let size = broker.client.call(CONTROLLER_SHARD, GetPartitionSizes(vec![METADATA_PARTITION]));
    let high_watermark = found.await.into_iter().next().and_then(Result::ok);
    let size = size.await.into_iter().next().flatten();
    let high_watermark = high_watermark.map_or(-1, |found| found.offset);
    (high_watermark, size.map_or(-1, |size| size.log_end_offset))
}
