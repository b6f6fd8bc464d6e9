//! AlterPartitionReassignments, versions 0 to 1.
//!
//! There are no other brokers that partitions could be moved to. Assigning a partition to the broker that it is on
//! succeeds, as in Kafka.

use millrace_metadata::controller::ControllerError;
use millrace_metadata::controller::call::{PartitionReassignment, ReassignPartitions};

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{NodeContext, RequestContext};
use crate::protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequestTopic, AlterPartitionReassignmentsResponsePartition,
    AlterPartitionReassignmentsResponseTopic,
};
use crate::protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let response = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        ..AlterPartitionReassignmentsResponse::default()
    };
    match reassign(node, context, &request).await {
        Ok(results) => {
            let responses = responses(request.topics, results.iter().map(ApiError::from));
            AlterPartitionReassignmentsResponse { responses, ..response }
        }
        Err(error) => {
            let responses = responses(request.topics, std::iter::repeat(error.clone()));
            let ApiError { code: error_code, message: error_message } = error;
            AlterPartitionReassignmentsResponse { error_code, error_message, responses, ..response }
        }
    }
}

async fn reassign(
    node: &NodeContext,
    context: &RequestContext,
    request: &AlterPartitionReassignmentsRequest,
) -> Result<Vec<Result<(), ControllerError>>, ApiError> {
    node.authorize(context, Operation::Alter, Resource::Cluster)?;
    let partitions = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| PartitionReassignment {
            topic: topic.name.to_string(),
            partition: partition.partition_index,
            replicas: partition.replicas.clone(),
            allow_replication_factor_change: request.allow_replication_factor_change,
        })
    });
    let call = ReassignPartitions(partitions.collect());
    Ok(node.call_controller(call).await?)
}

/// `errors` has an item for each partition.
fn responses(
    topics: Vec<AlterPartitionReassignmentsRequestTopic>,
    mut errors: impl Iterator<Item = ApiError>,
) -> Vec<AlterPartitionReassignmentsResponseTopic> {
    let responses = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut errors);
        let partitions =
            partitions.map(|(partition, error)| AlterPartitionReassignmentsResponsePartition {
                partition_index: partition.partition_index,
                error_code: error.code,
                error_message: error.message,
            });
        AlterPartitionReassignmentsResponseTopic {
            partitions: partitions.collect(),
            name: topic.name,
        }
    });
    responses.collect()
}
