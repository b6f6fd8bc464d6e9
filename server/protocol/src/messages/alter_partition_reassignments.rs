//! AlterPartitionReassignments, API key 45. Versions 0 to 1, flexible.
//!
//! - 1: the replication factor can be fixed (KIP-860).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Starts or cancels moving partitions to other brokers (KIP-455).
    pub struct AlterPartitionReassignmentsRequest(0..=1, flexible 0..) {
        timeout_ms: i32 = 60_000,
        allow_replication_factor_change: bool [1..] = true,
        topics: Vec<AlterPartitionReassignmentsRequestTopic>,
    }

    /// An element of [`AlterPartitionReassignmentsRequest::topics`].
    pub struct AlterPartitionReassignmentsRequestTopic {
        name: Str,
        partitions: Vec<AlterPartitionReassignmentsRequestPartition>,
    }

    /// An element of [`AlterPartitionReassignmentsRequestTopic::partitions`].
    pub struct AlterPartitionReassignmentsRequestPartition {
        partition_index: i32,
        /// The new replicas. Null cancels the reassignment in progress.
        replicas: Option<Vec<i32>> [.., null ..],
    }

    /// The result for each partition.
    pub struct AlterPartitionReassignmentsResponse(0..=1, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        allow_replication_factor_change: bool [1..] = true,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        responses: Vec<AlterPartitionReassignmentsResponseTopic>,
    }

    /// An element of [`AlterPartitionReassignmentsResponse::responses`].
    pub struct AlterPartitionReassignmentsResponseTopic {
        name: Str,
        partitions: Vec<AlterPartitionReassignmentsResponsePartition>,
    }

    /// An element of [`AlterPartitionReassignmentsResponseTopic::partitions`].
    pub struct AlterPartitionReassignmentsResponsePartition {
        partition_index: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
