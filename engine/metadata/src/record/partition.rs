//! Records of topics and their partitions.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::{NodeId, TopicId, Uuid};

message! {
    /// Creates a topic. Its partitions follow in records of their own.
    pub struct Topic(0..=0, flexible 0..) {
        name: Str,
        topic_id: TopicId,
    }

    /// Deletes a topic with its partitions and its configuration.
    pub struct RemoveTopic(0..=0, flexible 0..) {
        topic_id: TopicId,
    }

    /// Creates a partition, or replaces its whole state.
    pub struct Partition(0..=2, flexible 0..) {
        partition_id: i32 = -1,
        topic_id: TopicId,
        /// The brokers with a replica, starting with the preferred leader.
        replicas: Vec<NodeId>,
        isr: Vec<NodeId>,
        removing_replicas: Vec<NodeId>,
        adding_replicas: Vec<NodeId>,
        /// The leader, or -1.
        leader: NodeId = -1,
        leader_epoch: i32 = -1,
        partition_epoch: i32 = -1,
        /// The log directory of each replica (KIP-858).
        directories: Vec<Uuid> [1..],
        /// 1 while the leader recovers from an unclean election.
        leader_recovery_state: i8 [.., tag 0],
        /// The replicas outside the ISR that have all committed records (KIP-966).
        eligible_leader_replicas: Option<Vec<NodeId>> [2.., null 2.., tag 1],
        last_known_elr: Option<Vec<NodeId>> [2.., null 2.., tag 2],
        /// An addition to Kafka's record: the replicas that had all committed records when they crashed.
        unverified_replicas: Vec<NodeId> [.., tag 10000],
        /// An addition: whether the last leader has returned from a snapshot of its disk.
        is_leader_rolled_back: bool [.., tag 10001],
        /// An addition to Kafka's record, for snapshots: all elections after this leader epoch were clean. -1 stands for `leader_epoch`.
        clean_since_epoch: i32 [.., tag 10002] = -1,
    }

    /// Changes a partition. Fields that are null do not change.
    pub struct PartitionChange(0..=2, flexible 0..) {
        partition_id: i32 = -1,
        topic_id: TopicId,
        isr: Option<Vec<NodeId>> [.., null 0.., tag 0],
        /// The new leader; -1 is none, -2 is no change.
        leader: NodeId [.., tag 1] = -2,
        replicas: Option<Vec<NodeId>> [.., null 0.., tag 2],
        removing_replicas: Option<Vec<NodeId>> [.., null 0.., tag 3],
        adding_replicas: Option<Vec<NodeId>> [.., null 0.., tag 4],
        /// 1 while the leader recovers from an unclean election, 0 afterwards, -1 is no change.
        leader_recovery_state: i8 [.., tag 5] = -1,
        eligible_leader_replicas: Option<Vec<NodeId>> [2.., null 2.., tag 6],
        last_known_elr: Option<Vec<NodeId>> [2.., null 2.., tag 7],
        directories: Option<Vec<Uuid>> [1.., null 1.., tag 8],
        /// An addition to Kafka's record. Every change repeats it, so that a controller which does not know it clears it.
        unverified_replicas: Vec<NodeId> [.., tag 10000],
        /// Another addition that every change repeats.
        is_leader_rolled_back: bool [.., tag 10001],
    }

    /// Clears the eligible leader replicas of a topic's partitions.
    pub struct ClearElr(0..=0, flexible 0..) {
        /// The topic; empty for all topics.
        topic_name: Str,
    }
}
