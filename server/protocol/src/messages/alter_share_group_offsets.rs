//! AlterShareGroupOffsets, API key 91. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Sets the start offsets of an empty share group.
    pub struct AlterShareGroupOffsetsRequest(0..=0, flexible 0..) {
        group_id: Str,
        topics: Vec<AlterShareGroupOffsetsRequestTopic>,
    }

    /// An element of [`AlterShareGroupOffsetsRequest::topics`].
    pub struct AlterShareGroupOffsetsRequestTopic {
        topic_name: Str,
        partitions: Vec<AlterShareGroupOffsetsRequestPartition>,
    }

    /// An element of [`AlterShareGroupOffsetsRequestTopic::partitions`].
    pub struct AlterShareGroupOffsetsRequestPartition {
        partition_index: i32,
        start_offset: i64,
    }

    /// The outcome for each partition.
    pub struct AlterShareGroupOffsetsResponse(0..=0, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        responses: Vec<AlterShareGroupOffsetsResponseTopic>,
    }

    /// An element of [`AlterShareGroupOffsetsResponse::responses`].
    pub struct AlterShareGroupOffsetsResponseTopic {
        topic_name: Str,
        topic_id: Uuid,
        partitions: Vec<AlterShareGroupOffsetsResponsePartition>,
    }

    /// An element of [`AlterShareGroupOffsetsResponseTopic::partitions`].
    pub struct AlterShareGroupOffsetsResponsePartition {
        partition_index: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
