//! DescribeShareGroupOffsets, API key 90. Versions 0 to 1, flexible.
//!
//! - 1: lag (KIP-1226).

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Asks for the start offsets of share groups.
    pub struct DescribeShareGroupOffsetsRequest(0..=1, flexible 0..) {
        groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
    }

    /// An element of [`DescribeShareGroupOffsetsRequest::groups`].
    pub struct DescribeShareGroupOffsetsRequestGroup {
        group_id: Str,
        topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>> [.., null ..],
    }

    /// An element of [`DescribeShareGroupOffsetsRequestGroup::topics`].
    pub struct DescribeShareGroupOffsetsRequestTopic {
        topic_name: Str,
        partitions: Vec<i32>,
    }

    /// The start offset and the lag of each partition.
    pub struct DescribeShareGroupOffsetsResponse(0..=1, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
    }

    /// An element of [`DescribeShareGroupOffsetsResponse::groups`].
    pub struct DescribeShareGroupOffsetsResponseGroup {
        group_id: Str,
        topics: Vec<DescribeShareGroupOffsetsResponseTopic>,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }

    /// An element of [`DescribeShareGroupOffsetsResponseGroup::topics`].
    pub struct DescribeShareGroupOffsetsResponseTopic {
        topic_name: Str,
        topic_id: Uuid,
        partitions: Vec<DescribeShareGroupOffsetsResponsePartition>,
    }

    /// An element of [`DescribeShareGroupOffsetsResponseTopic::partitions`].
    pub struct DescribeShareGroupOffsetsResponsePartition {
        partition_index: i32,
        start_offset: i64,
        leader_epoch: i32,
        /// -1 if unknown.
        lag: i64 [1..] = -1,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
