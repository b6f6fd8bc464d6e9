//! OffsetDelete, API key 47. Version 0, never flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Deletes committed offsets of a group (KIP-496).
    pub struct OffsetDeleteRequest(0..=0) {
        group_id: Str,
        topics: Vec<OffsetDeleteRequestTopic>,
    }

    /// An element of [`OffsetDeleteRequest::topics`].
    pub struct OffsetDeleteRequestTopic {
        name: Str,
        partitions: Vec<OffsetDeleteRequestPartition>,
    }

    /// An element of [`OffsetDeleteRequestTopic::partitions`].
    pub struct OffsetDeleteRequestPartition {
        partition_index: i32,
    }

    /// The result for each partition.
    pub struct OffsetDeleteResponse(0..=0) {
        error_code: i16,
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        topics: Vec<OffsetDeleteResponseTopic>,
    }

    /// An element of [`OffsetDeleteResponse::topics`].
    pub struct OffsetDeleteResponseTopic {
        name: Str,
        partitions: Vec<OffsetDeleteResponsePartition>,
    }

    /// An element of [`OffsetDeleteResponseTopic::partitions`].
    pub struct OffsetDeleteResponsePartition {
        partition_index: i32,
        error_code: i16,
    }
}
