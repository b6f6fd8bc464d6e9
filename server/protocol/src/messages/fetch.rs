//! Fetch, API key 1. Versions 4 to 18, flexible from 12.
//!
//! - 5: log start offset.
//! - 7: incremental sessions (KIP-227).
//! - 9: leader epoch for fencing (KIP-320).
//! - 10: Zstandard-compressed records (KIP-110).
//! - 11: rack, and a preferred read replica (KIP-392).
//! - 12: last fetched epoch, diverging epoch and current leader.
//! - 13: topics by id (KIP-516).
//! - 15: replica state replaces the replica id (KIP-903).
//! - 16: node endpoints (KIP-951).
//! - 17: replica directory (KIP-853).
//! - 18: high watermark known to the follower (KIP-1166).

use millrace_formats::codec::{Records, Str};
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Fetches record batches, optionally within a fetch session (KIP-227).
    pub struct FetchRequest(4..=18, flexible 12..) {
        cluster_id: Option<Str> [12.., null 12.., tag 0],
        /// The broker id of the follower, -1 for consumers.
        replica_id: i32 [..=14] = -1,
        replica_state: FetchRequestReplicaState [15.., tag 1],
        /// How long the broker may wait until `min_bytes` are available, in milliseconds.
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 = i32::MAX,
        /// 0: read uncommitted; 1: read committed (KIP-98).
        isolation_level: i8,
        /// 0 means no session.
        session_id: i32 [7..],
        /// -1: no session; 0: start a session; otherwise the number of this request within the
        /// session.
        session_epoch: i32 [7..] = -1,
        topics: Vec<FetchRequestTopic>,
        forgotten_topics_data: Vec<FetchRequestForgottenTopic> [7..],
        rack_id: Str [11..],
        /// An addition to Kafka's protocol: how long a leader may keep the fetch of a follower while none of its partitions changes.
        idle_wait_ms: i32 [13.., tag 10000],
    }

    /// The value of [`FetchRequest::replica_state`].
    pub struct FetchRequestReplicaState {
        /// The broker id of the follower, -1 for consumers.
        replica_id: i32 = -1,
        replica_epoch: i64 = -1,
    }

    /// An element of [`FetchRequest::topics`].
    pub struct FetchRequestTopic {
        topic: Str [..=12],
        topic_id: Uuid [13..],
        partitions: Vec<FetchRequestPartition>,
    }

    /// An element of [`FetchRequestTopic::partitions`].
    pub struct FetchRequestPartition {
        partition: i32,
        /// The leader epoch known to the client, for fencing; -1 skips the check.
        current_leader_epoch: i32 [9..] = -1,
        fetch_offset: i64,
        last_fetched_epoch: i32 [12..] = -1,
        /// The first available offset.
        log_start_offset: i64 [5..] = -1,
        /// The maximum size of the records. The first batch may exceed it.
        partition_max_bytes: i32,
        /// The follower's log directory (KIP-853).
        replica_directory_id: Uuid [17.., tag 0],
        /// The high watermark known to the follower; `i64::MAX` if unknown (KIP-1166).
        high_watermark: i64 [18.., tag 1] = i64::MAX,
        /// An addition to Kafka's protocol: the follower does not acknowledge this many offsets before `fetch_offset`.
        unflushed_offsets: i64 [13.., tag 10000],
    }

    /// An element of [`FetchRequest::forgotten_topics_data`].
    pub struct FetchRequestForgottenTopic {
        topic: Str [..=12],
        topic_id: Uuid [13..],
        partitions: Vec<i32>,
    }

    /// The record batches or the error of each partition.
    pub struct FetchResponse(4..=18, flexible 12..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16 [7..],
        /// 0 means no session.
        session_id: i32 [7..],
        responses: Vec<FetchResponseTopic>,
        node_endpoints: Vec<FetchResponseNodeEndpoint> [16.., tag 0],
        /// An addition to Kafka's protocol: many more records wait for the follower, whose next request may have `unflushed_offsets`.
        has_backlog: bool [13.., tag 10000],
    }

    /// An element of [`FetchResponse::responses`].
    pub struct FetchResponseTopic {
        topic: Str [..=12],
        topic_id: Uuid [13..],
        partitions: Vec<FetchResponsePartition>,
    }

    /// An element of [`FetchResponseTopic::partitions`].
    pub struct FetchResponsePartition {
        partition_index: i32,
        error_code: i16,
        /// All in-sync replicas have replicated the log up to this offset.
        high_watermark: i64,
        /// All transactions below this offset have been committed or aborted.
        last_stable_offset: i64 = -1,
        /// The first available offset.
        log_start_offset: i64 [5..] = -1,
        diverging_epoch: FetchResponseDivergingEpoch [12.., tag 0],
        current_leader: FetchResponseCurrentLeader [12.., tag 1],
        snapshot_id: FetchResponseSnapshotId [12.., tag 2],
        aborted_transactions: Option<Vec<FetchResponseAbortedTransaction>> [.., null ..],
        preferred_read_replica: i32 [11..] = -1,
        records: Option<Records> [.., null ..],
    }

    /// The value of [`FetchResponsePartition::diverging_epoch`].
    pub struct FetchResponseDivergingEpoch {
        epoch: i32 = -1,
        end_offset: i64 = -1,
    }

    /// The value of [`FetchResponsePartition::current_leader`].
    pub struct FetchResponseCurrentLeader {
        leader_id: i32 = -1,
        /// The leader epoch, -1 if unknown.
        leader_epoch: i32 = -1,
    }

    /// The value of [`FetchResponsePartition::snapshot_id`].
    pub struct FetchResponseSnapshotId {
        end_offset: i64 = -1,
        epoch: i32 = -1,
    }

    /// An element of [`FetchResponsePartition::aborted_transactions`].
    pub struct FetchResponseAbortedTransaction {
        producer_id: i64,
        first_offset: i64,
    }

    /// An element of [`FetchResponse::node_endpoints`].
    pub struct FetchResponseNodeEndpoint {
        node_id: i32,
        host: Str,
        port: i32,
        rack: Option<Str> [.., null ..],
    }
}
