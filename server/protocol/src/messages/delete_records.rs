//! DeleteRecords, API key 21. Versions 0 to 2, flexible from 2.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Deletes the records before an offset.
    pub struct DeleteRecordsRequest(0..=2, flexible 2..) {
        topics: Vec<DeleteRecordsRequestTopic>,
        timeout_ms: i32,
    }

    /// An element of [`DeleteRecordsRequest::topics`].
    pub struct DeleteRecordsRequestTopic {
        name: Str,
        partitions: Vec<DeleteRecordsRequestPartition>,
    }

    /// An element of [`DeleteRecordsRequestTopic::partitions`].
    pub struct DeleteRecordsRequestPartition {
        partition_index: i32,
        offset: i64,
    }

    /// The new log start offset of each partition.
    pub struct DeleteRecordsResponse(0..=2, flexible 2..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        topics: Vec<DeleteRecordsResponseTopic>,
    }

    /// An element of [`DeleteRecordsResponse::topics`].
    pub struct DeleteRecordsResponseTopic {
        name: Str,
        partitions: Vec<DeleteRecordsResponsePartition>,
    }

    /// An element of [`DeleteRecordsResponseTopic::partitions`].
    pub struct DeleteRecordsResponsePartition {
        partition_index: i32,
        low_watermark: i64,
        error_code: i16,
    }
}
