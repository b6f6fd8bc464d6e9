//! What a broker reports of a log whose partition has no leader, and how the controller compares such logs.

use millrace_formats::types::{LeaderEpoch, Offset, TopicPartition};

/// The number of leader epochs in a summary.
pub const SUMMARY_EPOCHS_MAX: usize = 16;

/// The end of a replica's log. It does not change while the partition has no leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogSummary {
    /// The offset after the last record.
    pub end_offset: Offset,
    /// The last leader epochs that have records, in ascending order, each with the offset after its records.
    pub epoch_ends: Vec<(LeaderEpoch, Offset)>,
    /// The offset after the last record that is known to be committed.
    pub high_watermark: Offset,
    /// The epoch of that record, or -1.
    pub committed_epoch: LeaderEpoch,
    /// Whether flushed records after the end are unreadable.
    pub has_lost_tail: bool,
}

/// The report on one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogReport {
    /// The partition.
    pub partition: TopicPartition,
    /// The leader epoch in which it has no leader.
    pub leader_epoch: LeaderEpoch,
    /// `None` if the broker cannot open the log.
    pub log: Option<LogSummary>,
}

impl LogSummary {
    pub(crate) fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epoch_ends.last().map(|(epoch, _)| *epoch)
    }

    /// Whether this log is known to have the last record of `other`, and so the same history up to there.
    pub(crate) fn continues(&self, other: &Self) -> bool {
        (self.epoch_ends.iter())
            .any(|&(epoch, end)| Some(epoch) == other.last_epoch() && end >= other.end_offset)
    }

    /// Whether this log ends in a later epoch than `other`, or later in the same one. The length alone would prefer the unreplicated
    /// records of a former leader to those that its successor has acknowledged.
    #[must_use]
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        // A log whose records have all expired has no epoch.
        let (own_epoch, other_epoch) = self.last_epoch().zip(other.last_epoch()).unzip();
        (own_epoch, self.end_offset, !self.has_lost_tail)
            > (other_epoch, other.end_offset, !other.has_lost_tail)
    }

    /// Whether this log is ahead of `other` and has all of its committed records.
    ///
    /// A later epoch does not prove that: a leader can commit the records of an earlier epoch without writing any, while a deposed one
    /// has other records at their offsets.
    #[must_use]
    pub fn supersedes(&self, other: &Self) -> bool {
        let includes = |(_, epoch): (LeaderEpoch, LeaderEpoch)| {
            self.committed_epoch > epoch || self.continues(other)
        };
        self.is_ahead_of(other) && self.last_epoch().zip(other.last_epoch()).is_none_or(includes)
    }
}
