//! TxnOffsetCommit, API key 28. Versions 0 to 6, flexible from 3.
//!
//! - 2: leader epoch.
//! - 3: fencing of group members (KIP-447).
//! - 5: committing adds the group to the transaction (KIP-890).
//! - 6: topic ids instead of names (KIP-1319).

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Commits offsets of a group within a transaction.
    pub struct TxnOffsetCommitRequest(0..=6, flexible 3..) {
        transactional_id: Str,
        group_id: Str,
        producer_id: i64,
        producer_epoch: i16,
        /// The generation of a classic group, or the member epoch.
        generation_id: i32 [3..] = -1,
        member_id: Str [3..],
        group_instance_id: Option<Str> [3.., null 3..],
        topics: Vec<TxnOffsetCommitRequestTopic>,
    }

    /// An element of [`TxnOffsetCommitRequest::topics`].
    pub struct TxnOffsetCommitRequestTopic {
        name: Str [..=5],
        topic_id: Uuid [6..],
        partitions: Vec<TxnOffsetCommitRequestPartition>,
    }

    /// An element of [`TxnOffsetCommitRequestTopic::partitions`].
    pub struct TxnOffsetCommitRequestPartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [2..] = -1,
        committed_metadata: Option<Str> [.., null ..],
    }

    /// The result for each partition.
    pub struct TxnOffsetCommitResponse(0..=6, flexible 3..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        topics: Vec<TxnOffsetCommitResponseTopic>,
    }

    /// An element of [`TxnOffsetCommitResponse::topics`].
    pub struct TxnOffsetCommitResponseTopic {
        name: Str [..=5],
        topic_id: Uuid [6..],
        partitions: Vec<TxnOffsetCommitResponsePartition>,
    }

    /// An element of [`TxnOffsetCommitResponseTopic::partitions`].
    pub struct TxnOffsetCommitResponsePartition {
        partition_index: i32,
        error_code: i16,
    }
}
