//! ListPartitionReassignments, version 0.
//!
//! Lists partitions that are being moved between brokers (KIP-455). On a single broker the list is empty, unless
//! the metadata log comes from a Kafka cluster.

use std::sync::Arc;

use millrace_metadata::controller::cluster_calls::ListReassignments;
use millrace_metadata::topics::PartitionImage;

use super::authorization::{Operation, Resource};
use super::forwarding::Forwarded;
use super::{NodeContext, RequestContext};
use crate::protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsResponsePartition, ListPartitionReassignmentsResponseTopic,
};
use crate::protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let list = async {
        node.authorize(context, Operation::Describe, Resource::Cluster)?;
        let topics = request.topics.as_ref().map(|topics| {
            topics
                .iter()
                .map(|topic| (topic.name.to_string(), topic.partition_indexes.clone()))
                .collect()
        });
        Ok(node.call_controller(ListReassignments(topics)).await?)
    };
    match list.await {
        Ok(partitions) => {
            let topics = partitions.chunk_by(|a, b| a.0 == b.0).filter_map(topic).collect();
            ListPartitionReassignmentsResponse { topics, ..Default::default() }
        }
        Err(error) => request.failed(context.version(), error),
    }
}

fn topic(
    partitions: &[(Arc<str>, Arc<PartitionImage>)],
) -> Option<ListPartitionReassignmentsResponseTopic> {
    let name = (&*partitions.first()?.0).into();
    let partitions =
        partitions.iter().map(|(_, partition)| ListPartitionReassignmentsResponsePartition {
            partition_index: partition.index,
            replicas: partition.replicas.clone(),
            adding_replicas: partition.adding_replicas.clone(),
            removing_replicas: partition.removing_replicas.clone(),
        });
    Some(ListPartitionReassignmentsResponseTopic { name, partitions: partitions.collect() })
}
