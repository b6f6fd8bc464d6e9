//! Joins what the shards know about topics and groups.
//!
//! A group's committed offsets are on the shard of its coordinator, and the logs that it reads are on others. So the lag is computed
//! here, and the shards are asked for timestamps and transaction markers in a second step.

use std::collections::BTreeMap;

use millrace_coordinators::group::stats::GroupStats;
use millrace_engine::shard::inventory::{LogStats, PartitionStats};
use millrace_formats::types::{Offset, ShardId, TimestampMs, TopicId};

use super::group_counts::GroupCounts;
use super::queue::{ShardReport, UnreadOffsets, UnreadRecords};
use super::share_metrics::ShareView;
use crate::metrics::{SentRecords, TopicCounters};
use crate::protocol::ApiKey;

/// A topic name and the index of a partition.
type PartitionKey<'r> = (&'r str, i32);

struct PartitionView<'r> {
    shard: ShardId,
    stats: &'r PartitionStats,
}

/// The sums over all partitions of a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct TopicTotals {
    pub(super) partitions: usize,
    pub(super) appended_records: u64,
    pub(super) appended_bytes: u64,
    pub(super) sent: SentRecords,
}

/// An offset that a group has committed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CommittedOffset<'r> {
    pub(super) group: &'r str,
    pub(super) topic: &'r str,
    pub(super) partition: i32,
    pub(super) offset: Offset,
    /// The number of unread records, or `None` if the partition is not open.
    pub(super) lag: Option<i64>,
    /// The age of the oldest unread record, or `None` if it is unknown. Milliseconds.
    pub(super) lag_ms: Option<i64>,
}

/// The topics and groups of the broker.
pub(super) struct ClusterView<'r> {
    partitions: BTreeMap<PartitionKey<'r>, PartitionView<'r>>,
    topics: BTreeMap<&'r str, TopicTotals>,
    groups: Vec<&'r GroupStats>,
    pub(super) group_counts: GroupCounts,
    pub(super) shares: ShareView<'r>,
    offsets: Vec<CommittedOffset<'r>>,
    errors: BTreeMap<(ApiKey, i16), u64>,
    /// For each shard, the indexes of the offsets whose next record it has.
    unread: BTreeMap<ShardId, Vec<usize>>,
    now_ms: TimestampMs,
    /// How many partitions, groups and offsets to show.
    max: usize,
    is_truncated: bool,
}

impl<'r> ClusterView<'r> {
    pub(super) fn new(reports: &'r [ShardReport], max: usize) -> Self {
        let mut partitions = BTreeMap::new();
        let mut topics = BTreeMap::<&str, TopicTotals>::new();
        let mut names = BTreeMap::<TopicId, &str>::new();
        for report in reports {
            for stats in report.inventory.partitions.iter().flatten() {
                let topic = &*stats.topic;
                names.insert(stats.id.topic_id, topic);
                let totals = topics.entry(topic).or_default();
                totals.partitions += 1;
                if let Some(log) = &stats.log {
                    totals.appended_records += log.appended_records;
                    totals.appended_bytes += log.appended_bytes;
                }
                let view = PartitionView { shard: report.shard, stats };
                partitions.insert((topic, stats.id.partition), view);
            }
        }
        for counters in reports.iter().map(|report| &report.inventory.counters) {
            for (topic, TopicCounters { sent, .. }) in &counters.topics {
                let totals = names.get(topic).and_then(|name| topics.get_mut(name));
                let Some(totals) = totals else { continue };
                totals.sent.records += sent.records;
                totals.sent.bytes += sent.bytes;
            }
        }
        let groups: Vec<_> =
            reports.iter().flat_map(|report| &report.inventory.groups).flatten().collect();
        let mut group_counts = GroupCounts::default();
        reports.iter().for_each(|report| group_counts.add(&report.inventory.group_counts));
        let offsets = groups.iter().flat_map(|group| committed_offsets(group, &partitions));
        let mut offsets: Vec<_> = offsets.take(max.saturating_add(1)).collect();
        let is_truncated = partitions.len() > max
            || groups.len() > max
            || offsets.len() > max
            || reports.iter().any(|report| report.inventory.has_more_groups);
        offsets.truncate(max);
        let mut unread = BTreeMap::<ShardId, Vec<usize>>::new();
        for (index, offset) in offsets.iter().enumerate() {
            if offset.lag.is_some()
                && offset.lag_ms.is_none()
                && let Some(partition) = partitions.get(&(offset.topic, offset.partition))
            {
                unread.entry(partition.shard).or_default().push(index);
            }
        }
        let now_ms = reports.iter().map(|report| report.inventory.wall_ms).max().unwrap_or(0);
        Self {
            partitions,
            topics,
            groups,
            group_counts,
            shares: ShareView::new(reports, max),
            offsets,
            errors: sum_errors(reports),
            unread,
            now_ms,
            max,
            is_truncated,
        }
    }

    /// The unread offsets after each committed offset, by the shard that has them.
    pub(super) fn unread_records(&self) -> Vec<(ShardId, Vec<UnreadOffsets>)> {
        let record = |index: &usize| {
            let committed = self.offsets.get(*index)?;
            let stats = self.partitions.get(&(committed.topic, committed.partition))?.stats;
            // Records before the log start have been deleted.
            let log = stats.log?;
            Some((stats.id, committed.offset.max(log.log_start)..log.high_watermark))
        };
        let shards = self.unread.iter();
        shards
            .map(|(shard, indexes)| (*shard, indexes.iter().filter_map(record).collect()))
            .collect()
    }

    /// Completes the lag with what is known about [`Self::unread_records`], in the same order.
    pub(super) fn set_unread(&mut self, by_shard: &[Vec<UnreadRecords>]) {
        for (indexes, found) in self.unread.values().zip(by_shard) {
            for (index, unread) in indexes.iter().zip(found) {
                if let Some(offset) = self.offsets.get_mut(*index) {
                    offset.lag =
                        offset.lag.map(|lag| lag.saturating_sub_unsigned(unread.markers as u64));
                    offset.lag_ms = match offset.lag {
                        Some(0) => Some(0),
                        _ => unread.timestamp.map(|timestamp| (self.now_ms - timestamp).max(0)),
                    };
                }
            }
        }
    }

    /// Whether there are more partitions, groups or offsets than shown.
    pub(super) fn is_truncated(&self) -> bool {
        self.is_truncated || self.shares.is_truncated
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = (&'r str, &TopicTotals)> {
        self.topics.iter().map(|(topic, totals)| (*topic, totals)).take(self.max)
    }

    /// The open partitions.
    pub(super) fn logs(&self) -> impl Iterator<Item = (PartitionKey<'r>, LogStats)> {
        let shown = self.partitions.iter().take(self.max);
        shown.filter_map(|(key, partition)| Some((*key, partition.stats.log?)))
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &'r GroupStats> {
        self.groups.iter().copied().take(self.max)
    }

    pub(super) fn offsets(&self) -> &[CommittedOffset<'r>] {
        &self.offsets
    }

    /// Errors in responses, by API and error code.
    pub(super) fn errors(&self) -> &BTreeMap<(ApiKey, i16), u64> {
        &self.errors
    }
}

/// The errors of all shards, by API and error code.
pub(super) fn sum_errors(reports: &[ShardReport]) -> BTreeMap<(ApiKey, i16), u64> {
    let mut errors = BTreeMap::new();
    for (key, count) in reports.iter().flat_map(|report| &report.inventory.counters.errors) {
        *errors.entry(*key).or_default() += count;
    }
    errors
}

fn committed_offsets<'r>(
    group: &'r GroupStats,
    partitions: &BTreeMap<PartitionKey<'r>, PartitionView<'r>>,
) -> impl Iterator<Item = CommittedOffset<'r>> {
    let all = group.offsets.iter();
    let all = all.flat_map(|(topic, offsets)| offsets.iter().map(|at| (&**topic, *at)));
    all.map(|(topic, (partition, offset))| {
        let log = partitions.get(&(topic, partition)).and_then(|partition| partition.stats.log);
        let lag = log.map(|log| (log.high_watermark - offset).max(0));
        // Deleted records have no age, or the alerts would fire although nothing is left to read.
        let lag_ms = log.filter(|log| offset.max(log.log_start) >= log.high_watermark).map(|_| 0);
        CommittedOffset { group: &group.group_id, topic, partition, offset, lag, lag_ms }
    })
}

#[cfg(test)]
#[path = "cluster_view_tests.rs"]
mod tests;
