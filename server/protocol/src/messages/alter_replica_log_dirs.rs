//! AlterReplicaLogDirs, API key 34. Versions 1 to 2, flexible since 2.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Moves replicas of this broker to other log directories (KIP-113).
    pub struct AlterReplicaLogDirsRequest(1..=2, flexible 2..) {
        dirs: Vec<AlterReplicaLogDirsRequestDir>,
    }

    /// An element of [`AlterReplicaLogDirsRequest::dirs`].
    pub struct AlterReplicaLogDirsRequestDir {
        /// The absolute path of the new log directory.
        path: Str,
        topics: Vec<AlterReplicaLogDirsRequestTopic>,
    }

    /// An element of [`AlterReplicaLogDirsRequestDir::topics`].
    pub struct AlterReplicaLogDirsRequestTopic {
        name: Str,
        partitions: Vec<i32>,
    }

    /// The result for each partition.
    pub struct AlterReplicaLogDirsResponse(1..=2, flexible 2..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        results: Vec<AlterReplicaLogDirsResponseTopic>,
    }

    /// An element of [`AlterReplicaLogDirsResponse::results`].
    pub struct AlterReplicaLogDirsResponseTopic {
        topic_name: Str,
        partitions: Vec<AlterReplicaLogDirsResponsePartition>,
    }

    /// An element of [`AlterReplicaLogDirsResponseTopic::partitions`].
    pub struct AlterReplicaLogDirsResponsePartition {
        partition_index: i32,
        error_code: i16,
    }
}
