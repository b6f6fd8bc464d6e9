//! AlterPartition, API key 56. Versions 2 to 3, flexible from 0.
//!
//! - 3: the epochs of the in-sync brokers (KIP-903).

use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// A partition leader asks the controller to change the in-sync replicas (KIP-497).
    pub struct AlterPartitionRequest(2..=3, flexible 0..) {
        broker_id: i32,
        broker_epoch: i64 = -1,
        topics: Vec<AlterPartitionRequestTopic>,
    }

    /// An element of [`AlterPartitionRequest::topics`].
    pub struct AlterPartitionRequestTopic {
        topic_id: Uuid,
        partitions: Vec<AlterPartitionRequestPartition>,
    }

    /// An element of [`AlterPartitionRequestTopic::partitions`].
    pub struct AlterPartitionRequestPartition {
        partition_index: i32,
        leader_epoch: i32,
        new_isr: Vec<i32> [..=2],
        new_isr_with_epochs: Vec<AlterPartitionRequestBrokerState> [3..],
        /// 1 while the partition recovers from an unclean election.
        leader_recovery_state: i8,
        /// The partition epoch that the change is based on.
        partition_epoch: i32,
    }

    /// An element of [`AlterPartitionRequestPartition::new_isr_with_epochs`].
    pub struct AlterPartitionRequestBrokerState {
        broker_id: i32,
        /// -1 if unknown.
        broker_epoch: i64 = -1,
    }

    /// The state of each partition after the change.
    pub struct AlterPartitionResponse(2..=3, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        topics: Vec<AlterPartitionResponseTopic>,
    }

    /// An element of [`AlterPartitionResponse::topics`].
    pub struct AlterPartitionResponseTopic {
        topic_id: Uuid,
        partitions: Vec<AlterPartitionResponsePartition>,
    }

    /// An element of [`AlterPartitionResponseTopic::partitions`].
    pub struct AlterPartitionResponsePartition {
        partition_index: i32,
        error_code: i16,
        leader_id: i32,
        leader_epoch: i32,
        isr: Vec<i32>,
        leader_recovery_state: i8,
        partition_epoch: i32,
    }
}
