//! AlterReplicaLogDirs, versions 1 to 2.
//!
//! Starts to move partitions to other log directories. The response does not wait for the end of the moves, which DescribeLogDirs shows.
//! As in Kafka, a request for the directory that a partition is in cancels its move.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use millrace_engine::rpc::{CONTROLLER_SHARD, PendingReply};
use millrace_engine::shard::log_dir_moves::MovePartition;
use millrace_formats::codec::Str;
use millrace_formats::types::TopicPartition;
use millrace_metadata::MetadataImage;
use millrace_metadata::preferred_dirs::PreferLogDir;

use super::authorization::{Operation, Resource};
use super::describe_log_dirs::absolute_path;
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::protocol::ErrorCode;
use crate::protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirsRequestTopic, AlterReplicaLogDirsResponsePartition,
    AlterReplicaLogDirsResponseTopic,
};
use crate::protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let mut moves = Vec::new();
    for dir in request.dirs {
        let target = broker
            .authorize(context, Operation::Alter, Resource::Cluster)
            .and_then(|()| online_log_dir(broker, &dir.path));
        for topic in dir.topics {
            if let Ok((log_dir, _)) = &target {
                prefer(broker, &topic, *log_dir).await;
            }
            let image = broker.image();
            for index in topic.partitions {
                let started = target.clone().and_then(|(log_dir, path)| {
                    let partition = find_partition(&image, &topic.name, index)?;
                    Ok(start_move(broker, MovePartition { partition, log_dir, path }))
                });
                moves.push((topic.name.clone(), index, dir.path.clone(), started));
            }
        }
    }
    let mut topics: BTreeMap<Str, Vec<_>> = BTreeMap::new();
    for (topic, partition_index, log_dir, started) in moves {
        let result = match started {
            Ok(reply) => reply.await.map_err(|error| error.error_code()),
            Err(error) => Err(error),
        };
        if result.is_ok() {
            tracing::info!(%topic, partition = partition_index, %log_dir, requested_by = %context,
                "log directory of a partition chosen");
        }
        let error_code = result.err().unwrap_or_default().code();
        let partition = AlterReplicaLogDirsResponsePartition { partition_index, error_code };
        topics.entry(topic).or_default().push(partition);
    }
    let results = topics.into_iter().map(|(topic_name, partitions)| {
        AlterReplicaLogDirsResponseTopic { topic_name, partitions }
    });
    AlterReplicaLogDirsResponse {
        results: results.collect(),
        ..AlterReplicaLogDirsResponse::default()
    }
}

fn start_move(broker: &Broker, call: MovePartition) -> PendingReply<MovePartition> {
    broker.client.call(broker.client.owner(call.partition), call)
}

/// Remembers the log directory for the replicas that this broker does not have yet, even if their topic does not exist. The response is
/// an error nevertheless, after which Kafka's tools try again.
async fn prefer(broker: &Broker, topic: &AlterReplicaLogDirsRequestTopic, index: usize) {
    if let Some(log_dir) = broker.client.log_dirs().id(index) {
        let (topic, partitions) = (topic.name.as_str().into(), topic.partitions.clone());
        broker.client.call(CONTROLLER_SHARD, PreferLogDir { topic, partitions, log_dir }).await;
    }
}

/// Finds a log directory, whose path must be spelled as in the response to DescribeLogDirs. Returns its index and its path.
fn online_log_dir(broker: &Broker, path: &str) -> Result<(usize, Arc<Path>), ErrorCode> {
    let mut log_dirs = broker.config.log_dirs.iter().enumerate();
    let found = log_dirs.find(|(_, log_dir)| absolute_path(log_dir) == path);
    let (index, log_dir) = found.ok_or(ErrorCode::LogDirNotFound)?;
    if broker.client.signals().disks.has_failed(index) {
        Err(ErrorCode::KafkaStorageError)
    } else if broker.current_config().cordoned_log_dirs.contains(&index) {
        Err(ErrorCode::InvalidReplicaAssignment)
    } else {
        Ok((index, Arc::from(log_dir.as_path())))
    }
}

fn find_partition(
    image: &MetadataImage,
    topic: &str,
    partition: i32,
) -> Result<TopicPartition, ErrorCode> {
    let topic = image.topics.by_name(topic).filter(|topic| topic.partition(partition).is_some());
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok(TopicPartition { topic_id: topic.id, partition })
}
