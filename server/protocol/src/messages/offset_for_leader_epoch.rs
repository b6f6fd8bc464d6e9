//! OffsetForLeaderEpoch, API key 23. Versions 2 to 4, flexible from 4.
//!
//! - 3: replica id.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Looks up the end offsets of leader epochs.
    pub struct OffsetForLeaderEpochRequest(2..=4, flexible 4..) {
        replica_id: i32 [3..] = -2,
        topics: Vec<OffsetForLeaderEpochRequestTopic>,
    }

    /// An element of [`OffsetForLeaderEpochRequest::topics`].
    pub struct OffsetForLeaderEpochRequestTopic {
        topic: Str,
        partitions: Vec<OffsetForLeaderEpochRequestPartition>,
    }

    /// An element of [`OffsetForLeaderEpochRequestTopic::partitions`].
    pub struct OffsetForLeaderEpochRequestPartition {
        partition: i32,
        /// The leader epoch known to the client, for fencing; -1 skips the check.
        current_leader_epoch: i32 = -1,
        /// The leader epoch, -1 if unknown.
        leader_epoch: i32,
    }

    /// The end offset of the requested epoch in each partition.
    pub struct OffsetForLeaderEpochResponse(2..=4, flexible 4..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        topics: Vec<OffsetForLeaderEpochResponseTopic>,
    }

    /// An element of [`OffsetForLeaderEpochResponse::topics`].
    pub struct OffsetForLeaderEpochResponseTopic {
        topic: Str,
        partitions: Vec<OffsetForLeaderEpochResponsePartition>,
    }

    /// An element of [`OffsetForLeaderEpochResponseTopic::partitions`].
    pub struct OffsetForLeaderEpochResponsePartition {
        error_code: i16,
        partition: i32,
        /// The leader epoch, -1 if unknown.
        leader_epoch: i32 = -1,
        end_offset: i64 = -1,
    }
}
