//! AssignReplicasToDirs, API key 73. Version 0, flexible. Brokers send it to the controller.

use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Reports the log directory of replicas (KIP-858).
    pub struct AssignReplicasToDirsRequest(0..=0, flexible 0..) {
        broker_id: i32,
        broker_epoch: i64 = -1,
        directories: Vec<AssignReplicasToDirsRequestDirectory>,
    }

    /// An element of [`AssignReplicasToDirsRequest::directories`].
    pub struct AssignReplicasToDirsRequestDirectory {
        id: Uuid,
        topics: Vec<AssignReplicasToDirsRequestTopic>,
    }

    /// An element of [`AssignReplicasToDirsRequestDirectory::topics`].
    pub struct AssignReplicasToDirsRequestTopic {
        topic_id: Uuid,
        partitions: Vec<AssignReplicasToDirsRequestPartition>,
    }

    /// An element of [`AssignReplicasToDirsRequestTopic::partitions`].
    pub struct AssignReplicasToDirsRequestPartition {
        partition_index: i32,
    }

    /// The result for each replica.
    pub struct AssignReplicasToDirsResponse(0..=0, flexible 0..) {
        /// How long the broker was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        directories: Vec<AssignReplicasToDirsResponseDirectory>,
    }

    /// An element of [`AssignReplicasToDirsResponse::directories`].
    pub struct AssignReplicasToDirsResponseDirectory {
        id: Uuid,
        topics: Vec<AssignReplicasToDirsResponseTopic>,
    }

    /// An element of [`AssignReplicasToDirsResponseDirectory::topics`].
    pub struct AssignReplicasToDirsResponseTopic {
        topic_id: Uuid,
        partitions: Vec<AssignReplicasToDirsResponsePartition>,
    }

    /// An element of [`AssignReplicasToDirsResponseTopic::partitions`].
    pub struct AssignReplicasToDirsResponsePartition {
        partition_index: i32,
        error_code: i16,
    }
}
