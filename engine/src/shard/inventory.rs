//! What monitoring wants to know about partitions and groups.
//!
//! A shard can have thousands of them, so each call copies a slice of limited size, and the reply says where the next one continues.

use std::ops::{Bound, Range};
use std::sync::Arc;

use millrace_base::Limit;
use millrace_base::limits::INVENTORY_SLICE_ITEMS;
use millrace_coordinators::group::stats::GroupStats;
use millrace_coordinators::share::state::{ShareKey, StateSummary};
use millrace_formats::types::{Offset, TimestampMs, TopicPartition};

use super::coordinators::Coordinators;
use super::{PartitionState, Shard};
use crate::shard::controller_host::METADATA_PARTITION;

/// A part of a long list.
#[derive(Debug)]
pub struct Slice<T, C> {
    /// The items.
    pub items: Vec<T>,
    /// Where the next slice continues, or `None` if this is the last one.
    pub next: Option<C>,
}

/// Returns the partitions after `after`, without the metadata log.
#[derive(Debug)]
pub struct ListPartitions {
    /// The last partition of the previous slice.
    pub after: Option<TopicPartition>,
}

/// A partition that is assigned to the shard.
#[derive(Debug, Clone)]
pub struct PartitionStats {
    /// The partition.
    pub id: TopicPartition,
    /// The name of its topic.
    pub topic: Arc<str>,
    /// Its log, unless the partition is still opening or offline.
    pub log: Option<LogStats>,
}

/// The log of a partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogStats {
    /// Offset of the first record.
    pub log_start: Offset,
    /// The offset after the last record that consumers can read.
    pub high_watermark: Offset,
    /// The offset after the last record that `read_committed` consumers can read.
    pub last_stable: Offset,
    /// When the oldest open transaction began here, if this broker leads the partition.
    pub oldest_transaction_ms: Option<TimestampMs>,
    /// Size of all segments. Bytes.
    pub bytes: u64,
    /// Records that were appended since the partition was opened.
    pub appended_records: u64,
    /// Bytes that were appended since the partition was opened.
    pub appended_bytes: u64,
    /// Batches that were appended as the leader since the partition was opened.
    pub led_batches: u64,
    /// Those of `appended_records` that were copied from a leader.
    pub replicated_records: u64,
    /// Those of `appended_bytes` that were copied from a leader.
    pub replicated_bytes: u64,
    /// The offset after the last record.
    pub log_end: Offset,
    /// The committed offsets that a follower lacks.
    pub replica_lag: i64,
    /// The number of local segments.
    pub segments: usize,
    /// `min.insync.replicas`.
    pub min_in_sync: usize,
}

/// Identifies a group by its coordinator's partition and its id.
pub type GroupCursor = (TopicPartition, Arc<str>);

/// Returns the groups after `after`, of all coordinators that are loaded.
#[derive(Debug)]
pub struct ListGroups {
    /// The last group of the previous slice.
    pub after: Option<GroupCursor>,
}

/// Identifies a share partition by its coordinator's partition and its key.
pub type ShareCursor = (TopicPartition, ShareKey);

/// Returns the share partitions after `after`, of all share coordinators that are loaded.
#[derive(Debug)]
pub struct ListShareStates {
    /// The last share partition of the previous slice.
    pub after: Option<ShareCursor>,
}

impl ListShareStates {
    pub(super) fn slice(
        &self,
        coordinators: &Coordinators,
    ) -> Slice<(ShareKey, StateSummary), ShareCursor> {
        let mut items = Vec::new();
        for (partition, coordinator) in coordinators.shares_from(self.after.as_ref().map(|it| it.0))
        {
            let after = self.after.as_ref().filter(|(of, _)| *of == partition);
            for (key, summary) in coordinator.summaries_after(after.map(|(_, key)| key)) {
                items.push((key.clone(), summary));
                if items.len() >= INVENTORY_SLICE_ITEMS.get() {
                    return Slice { items, next: Some((partition, key.clone())) };
                }
            }
        }
        Slice { items, next: None }
    }
}

/// Estimates when the first records from these offsets on were written. The result is `None` if the partition is not open here, or its records have no timestamps.
#[derive(Debug)]
pub struct EstimateTimestamps(pub Vec<(TopicPartition, Offset)>);

impl EstimateTimestamps {
    /// The maximum number of records in a call.
    pub const ITEMS_MAX: Limit<usize> = INVENTORY_SLICE_ITEMS;
}

/// Counts the transaction markers in ranges of offsets, as far as their partitions remember them.
#[derive(Debug)]
pub struct CountMarkers(pub Vec<(TopicPartition, Range<Offset>)>);

impl Shard {
    pub(super) fn markers(&self, call: &CountMarkers) -> Vec<usize> {
        let count = |(id, offsets): &(TopicPartition, Range<Offset>)| {
            let markers = self.partition(*id).map(|partition| &partition.producers.recent_markers);
            markers.map_or(0, |markers| markers.count_in(offsets.clone()))
        };
        call.0.iter().map(count).collect()
    }

    pub(super) fn list_partitions(
        &self,
        call: &ListPartitions,
    ) -> Slice<PartitionStats, TopicPartition> {
        let start = call.after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = self.partitions.range((start, Bound::Unbounded)).peekable();
        let mut items = Vec::new();
        let mut last = None;
        for (id, state) in rest.by_ref().take(INVENTORY_SLICE_ITEMS.get()) {
            last = Some(*id);
            let known = self.image.topics.by_id(id.topic_id);
            let Some(known) = known.filter(|_| *id != METADATA_PARTITION) else { continue };
            let log = match state {
                PartitionState::Open(partition) => Some(LogStats {
                    log_start: partition.offsets.log_start(),
                    high_watermark: partition.offsets.high_watermark(),
                    last_stable: partition.offsets.last_stable(),
                    oldest_transaction_ms: partition
                        .producers
                        .oldest_transaction_ms()
                        .filter(|_| partition.is_leader()),
                    bytes: partition.bytes(),
                    appended_records: partition.appended_records,
                    appended_bytes: partition.appended_bytes,
                    led_batches: partition.led_batches,
                    replicated_records: partition.replicated_records,
                    replicated_bytes: partition.replicated_bytes,
                    log_end: partition.offsets.log_end(),
                    replica_lag: partition.replica_lag(),
                    segments: partition.segment_count(),
                    min_in_sync: partition.min_in_sync(),
                }),
                _ => None,
            };
            items.push(PartitionStats { id: *id, topic: Arc::clone(&known.name), log });
        }
        Slice { items, next: last.filter(|_| rest.peek().is_some()) }
    }

    pub(super) fn list_groups(&self, call: &ListGroups) -> Slice<GroupStats, GroupCursor> {
        let first = call.after.as_ref().map(|(partition, _)| *partition);
        let mut items = Vec::new();
        let mut size = 0;
        for (partition, coordinator) in self.coordinators.groups_from(first) {
            let after = call.after.as_ref().filter(|(of, _)| *of == partition);
            for group in coordinator.stats_after(after.map(|(_, group_id)| &**group_id)) {
                size += 1 + group.offset_count() + group.pending_starts.len();
                let group_id = Arc::clone(&group.group_id);
                items.push(group);
                if size >= INVENTORY_SLICE_ITEMS.get() {
                    return Slice { items, next: Some((partition, group_id)) };
                }
            }
        }
        Slice { items, next: None }
    }

    pub(super) fn estimate_timestamps(
        &self,
        call: &EstimateTimestamps,
    ) -> Vec<Option<TimestampMs>> {
        let estimate = |(id, offset): &(TopicPartition, Offset)| {
            let partition = self.partition(*id)?;
            partition.estimate_timestamp(partition.producers.recent_markers.skip(*offset))
        };
        call.0.iter().map(estimate).collect()
    }
}
