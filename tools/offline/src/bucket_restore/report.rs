//! What a restore brings back, and what it does not.

use millrace_formats::types::{NodeId, Offset, TimestampMs};
use serde::{Deserialize, Serialize};

/// The result of a restore, or of a dry run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The cluster that is restored.
    pub source_cluster_id: String,
    /// The time of its last checkpoint.
    pub checkpoint_ms: TimestampMs,
    /// Transactions that were committed later are aborted.
    pub cut_ms: TimestampMs,
    /// A partition that prevents a later cut.
    pub cut_limited_by: Option<String>,
    /// The brokers that get replicas.
    pub brokers: Vec<NodeId>,
    /// The number of committed offsets.
    pub group_offsets: usize,
    /// How many of them were beyond the end of their partition.
    pub lowered_offsets: usize,
    /// All partitions but internal ones.
    pub partitions: Vec<PartitionReport>,
    /// What the operator should check afterwards.
    pub warnings: Vec<String>,
    /// What the operator has to accept.
    pub losses: Vec<String>,
}

/// One partition.
#[derive(Debug, Serialize, Deserialize)]
pub struct PartitionReport {
    /// The name of its topic.
    pub topic: String,
    /// Its index.
    pub partition: i32,
    /// Other partitions return empty.
    pub tiered: bool,
    /// The first restored offset.
    pub start_offset: Offset,
    /// The offset after the last restored record.
    pub end_offset: Offset,
    /// How many offsets of the last checkpoint, or of another history in the bucket, are not restored. None if no checkpoint has the partition.
    pub missing_offsets: Option<i64>,
    /// The transactions that the restore aborts, whether they were committed or open.
    pub aborted_transactions: usize,
}
