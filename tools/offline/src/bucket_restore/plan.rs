//! The object that a restore stores in the folder of the new cluster.

use bytes::Bytes;
use millrace_formats::message;
use millrace_formats::types::{NodeId, TimestampMs, Uuid};
use millrace_tiering::checkpoint::format::{SavedGroups, SavedLog, SavedMetadata};

message! {
    /// The first state of the new cluster. It also serves as its first checkpoint.
    pub struct Plan(0..=0, flexible 0..) {
        /// The controller that gets the metadata.
        founder: NodeId,
        brokers: Vec<NodeId>,
        cut_ms: TimestampMs,
        metadata: SavedMetadata,
        logs: Vec<PlannedLog>,
        groups: Vec<SavedGroups>,
        shares: Vec<SavedGroups>,
        /// JSON.
        report: Bytes,
    }

    /// The content of each replica of a partition.
    pub struct PlannedLog {
        /// The part in the bucket, with the first leader epoch of the new cluster.
        remote: SavedLog,
        is_tiered: bool,
        /// The ids of its remote segments, sorted.
        segments: Vec<Uuid>,
        /// The producer snapshot at the end of the remote part.
        producers: Bytes,
        /// The local segment that follows.
        batches: Bytes,
    }
}
