//! ListOffsets, API key 2. Versions 1 to 11, flexible from 6.
//!
//! - 2: isolation level.
//! - 4: leader epoch for fencing.
//! - 5: `OFFSET_NOT_AVAILABLE`.
//! - 7: timestamp -3 looks up the record with the highest timestamp (KIP-734).
//! - 8: -4 looks up the earliest offset on the local disk (KIP-405).
//! - 9: -5 looks up the latest tiered offset (KIP-1005).
//! - 10: timeout (KIP-1075).
//! - 11: -6 looks up the earliest offset that is not tiered yet (KIP-1023).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Looks up offsets by timestamp. Negative timestamps have special meanings: -1 is the latest
    /// offset, -2 the earliest.
    pub struct ListOffsetsRequest(1..=11, flexible 6..) {
        /// The broker id of the follower, -1 for consumers.
        replica_id: i32,
        /// 0: read uncommitted; 1: read committed (KIP-98).
        isolation_level: i8 [2..],
        topics: Vec<ListOffsetsRequestTopic>,
        timeout_ms: i32 [10..],
    }

    /// An element of [`ListOffsetsRequest::topics`].
    pub struct ListOffsetsRequestTopic {
        name: Str,
        partitions: Vec<ListOffsetsRequestPartition>,
    }

    /// An element of [`ListOffsetsRequestTopic::partitions`].
    pub struct ListOffsetsRequestPartition {
        partition_index: i32,
        /// The leader epoch known to the client, for fencing; -1 skips the check.
        current_leader_epoch: i32 [4..] = -1,
        timestamp: i64,
    }

    /// The offset and timestamp found for each partition.
    pub struct ListOffsetsResponse(1..=11, flexible 6..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32 [2..],
        topics: Vec<ListOffsetsResponseTopic>,
    }

    /// An element of [`ListOffsetsResponse::topics`].
    pub struct ListOffsetsResponseTopic {
        name: Str,
        partitions: Vec<ListOffsetsResponsePartition>,
    }

    /// An element of [`ListOffsetsResponseTopic::partitions`].
    pub struct ListOffsetsResponsePartition {
        partition_index: i32,
        error_code: i16,
        timestamp: i64 = -1,
        offset: i64 = -1,
        /// The leader epoch, -1 if unknown.
        leader_epoch: i32 [4..] = -1,
    }
}
