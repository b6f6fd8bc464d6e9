//! Tells the controllers in which log directory each replica is (KIP-858). They need this to react to a failed directory.

use std::collections::BTreeMap;

use millrace_formats::types::{NodeId, Uuid};
use millrace_metadata::controller::call::AssignLogDir;

use crate::limits::ASSIGNED_REPLICAS_MAX;
use crate::protocol::messages::AssignReplicasToDirsRequest;
use crate::protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequestDirectory, AssignReplicasToDirsRequestPartition,
    AssignReplicasToDirsRequestTopic,
};

/// The requests that report the directories of these replicas.
pub fn requests(
    node_id: NodeId,
    broker_epoch: i64,
    replicas: &[AssignLogDir],
) -> impl Iterator<Item = AssignReplicasToDirsRequest> {
    replicas.chunks(ASSIGNED_REPLICAS_MAX).map(move |replicas| {
        let mut directories = BTreeMap::<Uuid, BTreeMap<Uuid, Vec<_>>>::new();
        for AssignLogDir { partition: id, log_dir } in replicas {
            let partition = AssignReplicasToDirsRequestPartition { partition_index: id.partition };
            let topics = directories.entry(*log_dir).or_default();
            topics.entry(id.topic_id).or_default().push(partition);
        }
        let directories = directories.into_iter().map(|(id, topics)| {
            let topics = topics.into_iter();
            let topics = topics.map(|(topic_id, partitions)| AssignReplicasToDirsRequestTopic {
                topic_id,
                partitions,
            });
            AssignReplicasToDirsRequestDirectory { id, topics: topics.collect() }
        });
        AssignReplicasToDirsRequest {
            broker_id: node_id,
            broker_epoch,
            directories: directories.collect(),
        }
    })
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::TopicPartition;

    use super::*;

    #[test]
    fn replicas_are_grouped_by_directory_and_topic() {
        let replica = |topic, partition, directory| {
            let partition = TopicPartition { topic_id: Uuid(topic), partition };
            AssignLogDir { partition, log_dir: Uuid(directory) }
        };
        let replicas =
            [replica(7, 0, 100), replica(7, 1, 100), replica(8, 0, 100), replica(7, 2, 200)];
        let requests: Vec<_> = requests(1, 5, &replicas).collect();
        assert_eq!(requests.len(), 1);
        let sizes: Vec<_> = requests[0]
            .directories
            .iter()
            .flat_map(|dir| {
                dir.topics.iter().map(|topic| (dir.id.0, topic.topic_id.0, topic.partitions.len()))
            })
            .collect();
        assert_eq!(sizes, [(100, 7, 2), (100, 8, 1), (200, 7, 1)]);
    }
}
