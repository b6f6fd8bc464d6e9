//! Describes the logs of partitions without a leader, for the controller's election.

use millrace_formats::types::{LeaderEpoch, TopicPartition};
use millrace_metadata::log_summary::{LogReport, LogSummary, SUMMARY_EPOCHS_MAX};

use crate::partition::Partition;
use crate::shard::Shard;

/// Asks for the logs of these partitions, each of which has no leader in this epoch.
#[derive(Debug)]
pub struct SummarizeLogs(pub Vec<(TopicPartition, LeaderEpoch)>);

impl Shard {
    /// A result is `None` while its log may still change.
    pub(in crate::shard) fn summarize_logs(&self, call: &SummarizeLogs) -> Vec<Option<LogReport>> {
        let report = |&(partition, leader_epoch): &(TopicPartition, LeaderEpoch)| {
            let open = self.partition(partition).filter(|_| !self.is_offline);
            let is_changing = open.map_or(self.is_opening(partition) && !self.is_offline, |it| {
                it.leader_epoch != leader_epoch
            });
            (!is_changing).then(|| LogReport { partition, leader_epoch, log: open.map(summary) })
        };
        call.0.iter().map(report).collect()
    }
}

/// Records that are not durable yet do not count: none of them is committed, and on a full disk they may never be written.
fn summary<W>(partition: &Partition<W>) -> LogSummary {
    let (end_offset, starts) = (partition.offsets.durable(), partition.epochs.starts());
    let high_watermark = partition.offsets.high_watermark();
    let committed_epoch = partition.epochs.epoch_of(high_watermark - 1).unwrap_or(-1);
    let ends = starts.iter().skip(1).map(|next| next.start_offset).chain([end_offset]);
    let mut epoch_ends: Vec<_> = starts
        .iter()
        .zip(ends)
        .filter(|(it, _)| it.epoch >= committed_epoch && it.start_offset < end_offset)
        .map(|(it, end)| (it.epoch, end.min(end_offset)))
        .collect();
    epoch_ends.drain(..epoch_ends.len().saturating_sub(SUMMARY_EPOCHS_MAX));
    let has_lost_tail = partition.unrecoverable_tail.is_some();
    LogSummary { end_offset, epoch_ends, high_watermark, committed_epoch, has_lost_tail }
}
