//! FetchSnapshot, API key 59. Versions 0 to 1, flexible. Replicas of the metadata log send it to the leader.
//!
//! - 1: replica directory and node endpoints (KIP-853).

use millrace_formats::codec::{Records, Str};
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Fetches a part of a snapshot (KIP-630).
    pub struct FetchSnapshotRequest(0..=1, flexible 0..) {
        cluster_id: Option<Str> [0.., null 0.., tag 0],
        /// The id of the node that fetches.
        replica_id: i32 = -1,
        max_bytes: i32 = i32::MAX,
        topics: Vec<FetchSnapshotRequestTopic>,
    }

    /// An element of [`FetchSnapshotRequest::topics`].
    pub struct FetchSnapshotRequestTopic {
        name: Str,
        partitions: Vec<FetchSnapshotRequestPartition>,
    }

    /// An element of [`FetchSnapshotRequestTopic::partitions`].
    pub struct FetchSnapshotRequestPartition {
        partition: i32,
        /// The leader epoch known to the node, for fencing.
        current_leader_epoch: i32,
        snapshot_id: FetchSnapshotRequestSnapshotId,
        /// The position of the first byte.
        position: i64,
        replica_directory_id: Uuid [1.., tag 0],
    }

    /// The value of [`FetchSnapshotRequestPartition::snapshot_id`].
    pub struct FetchSnapshotRequestSnapshotId {
        end_offset: i64,
        epoch: i32,
    }

    /// A part of each snapshot, or an error.
    pub struct FetchSnapshotResponse(0..=1, flexible 0..) {
        /// How long the node was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        topics: Vec<FetchSnapshotResponseTopic>,
        node_endpoints: Vec<FetchSnapshotResponseNodeEndpoint> [1.., tag 0],
    }

    /// An element of [`FetchSnapshotResponse::topics`].
    pub struct FetchSnapshotResponseTopic {
        name: Str,
        partitions: Vec<FetchSnapshotResponsePartition>,
    }

    /// An element of [`FetchSnapshotResponseTopic::partitions`].
    pub struct FetchSnapshotResponsePartition {
        index: i32,
        error_code: i16,
        snapshot_id: FetchSnapshotResponseSnapshotId,
        current_leader: FetchSnapshotResponseCurrentLeader [0.., tag 0],
        /// The size of the whole snapshot.
        size: i64,
        /// The position of the first byte.
        position: i64,
        /// Bytes of the snapshot, which can start and end within a batch.
        unaligned_records: Records,
    }

    /// The value of [`FetchSnapshotResponsePartition::snapshot_id`].
    pub struct FetchSnapshotResponseSnapshotId {
        end_offset: i64,
        epoch: i32,
    }

    /// The value of [`FetchSnapshotResponsePartition::current_leader`].
    pub struct FetchSnapshotResponseCurrentLeader {
        leader_id: i32,
        leader_epoch: i32,
    }

    /// An element of [`FetchSnapshotResponse::node_endpoints`].
    pub struct FetchSnapshotResponseNodeEndpoint {
        node_id: i32,
        host: Str,
        port: u16,
    }
}
