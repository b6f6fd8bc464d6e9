//! AlterPartition and AssignReplicasToDirs: what brokers report about their replicas.

use std::sync::Arc;

use millrace_formats::types::{TopicId, TopicPartition};
use millrace_metadata::controller::ControllerError;
use millrace_metadata::controller::call::AssignLogDir;
use millrace_metadata::controller::cluster_calls::{
    AlterPartitions, AssignReplicasToDirs, IsrChange,
};
use millrace_metadata::topics::PartitionImage;

use super::brokers::call_for_broker;
use crate::api::{ControllerContext, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::protocol::messages::alter_partition::{
    AlterPartitionRequestPartition, AlterPartitionResponsePartition, AlterPartitionResponseTopic,
};
use crate::protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequestTopic, AssignReplicasToDirsResponseDirectory,
    AssignReplicasToDirsResponsePartition, AssignReplicasToDirsResponseTopic,
};
use crate::protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse,
};

pub(in crate::api) async fn alter(
    node: &ControllerContext,
    context: &RequestContext,
    request: AlterPartitionRequest,
) -> AlterPartitionResponse {
    let AlterPartitionRequest { broker_id, broker_epoch, topics } = request;
    let changes = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| isr_change(topic.topic_id, partition))
    });
    let call = AlterPartitions { broker_id, broker_epoch, partitions: changes.collect() };
    let mut results = match call_for_broker(node, context, call).await {
        Ok(results) => results.into_iter(),
        Err(error) => {
            return AlterPartitionResponse { error_code: error.code(), ..Default::default() };
        }
    };
    let topics = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut results);
        let partitions = partitions.map(|(asked, result)| altered(asked.partition_index, result));
        AlterPartitionResponseTopic { topic_id: topic.topic_id, partitions: partitions.collect() }
    });
    AlterPartitionResponse { topics: topics.collect(), ..Default::default() }
}

fn isr_change(topic_id: TopicId, asked: &AlterPartitionRequestPartition) -> IsrChange {
    // Each version has one of the two lists.
    let with_epochs = asked.new_isr_with_epochs.iter().map(|it| (it.broker_id, it.broker_epoch));
    IsrChange {
        partition: TopicPartition { topic_id, partition: asked.partition_index },
        leader_epoch: asked.leader_epoch,
        partition_epoch: asked.partition_epoch,
        isr: asked.new_isr.iter().map(|id| (*id, -1)).chain(with_epochs).collect(),
        leader_recovery_state: asked.leader_recovery_state,
    }
}

fn altered(
    partition_index: i32,
    result: Result<Arc<PartitionImage>, ControllerError>,
) -> AlterPartitionResponsePartition {
    match result {
        Ok(partition) => AlterPartitionResponsePartition {
            partition_index,
            error_code: 0,
            leader_id: partition.leader,
            leader_epoch: partition.leader_epoch,
            isr: partition.isr.clone(),
            leader_recovery_state: partition.leader_recovering.into(),
            partition_epoch: partition.partition_epoch,
        },
        Err(error) => AlterPartitionResponsePartition {
            partition_index,
            error_code: error.error_code().code(),
            ..Default::default()
        },
    }
}

pub(in crate::api) async fn assign_to_dirs(
    node: &ControllerContext,
    context: &RequestContext,
    request: AssignReplicasToDirsRequest,
) -> AssignReplicasToDirsResponse {
    let AssignReplicasToDirsRequest { broker_id, broker_epoch, directories } = request;
    let mut replicas = Vec::new();
    for directory in &directories {
        for topic in &directory.topics {
            replicas.extend(topic.partitions.iter().map(|asked| AssignLogDir {
                partition: TopicPartition {
                    topic_id: topic.topic_id,
                    partition: asked.partition_index,
                },
                log_dir: directory.id,
            }));
        }
    }
    let call = AssignReplicasToDirs { broker_id, broker_epoch, replicas };
    let mut results = match call_for_broker(node, context, call).await {
        Ok(results) => results.into_iter(),
        Err(error) => {
            return AssignReplicasToDirsResponse { error_code: error.code(), ..Default::default() };
        }
    };
    let directories = directories.iter().map(|directory| AssignReplicasToDirsResponseDirectory {
        id: directory.id,
        topics: directory.topics.iter().map(|topic| assigned(topic, &mut results)).collect(),
    });
    AssignReplicasToDirsResponse { directories: directories.collect(), ..Default::default() }
}

fn assigned(
    topic: &AssignReplicasToDirsRequestTopic,
    results: impl Iterator<Item = Result<(), ControllerError>>,
) -> AssignReplicasToDirsResponseTopic {
    let partitions = topic.partitions.iter().zip(results).map(|(asked, result)| {
        AssignReplicasToDirsResponsePartition {
            partition_index: asked.partition_index,
            error_code: result.map_or_else(|error| error.error_code().code(), |()| 0),
        }
    });
    AssignReplicasToDirsResponseTopic { topic_id: topic.topic_id, partitions: partitions.collect() }
}
