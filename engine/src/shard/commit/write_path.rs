//! Decides when appends are committed, and whether directly in their segments or through the write-ahead log.
//!
//! The log makes the appends of many partitions durable with one operation, but each byte is written a second time later, and
//! commits wait while the disk does that. A direct write costs an operation per partition, and the file system has to record
//! the new extents. So large appends are written directly, and small ones go through the log. For those in between, the shard uses
//! the [`CommitStrategy`] that was measured to be the fastest.

use std::collections::BTreeSet;

use millrace_base::limits::{
    BUSY_DISK_WRITES, DIRECT_APPEND_BYTES_MAX, DIRECT_APPEND_BYTES_MIN, MIXED_BYTES_PER_WRITE,
    MIXED_DEFICIT_BYTES_MAX, SMALL_APPENDS_EXPECTED_MS,
};
use millrace_formats::types::{Nanos, TopicPartition};

use super::commit_strategy::CommitStrategy;
use super::policy::Work;
use super::turns::TurnClaim;
use crate::partition::Partition;

/// Orders partitions by their oldest append that is not part of a commit. It is close to the monotonic time in nanoseconds.
pub(super) type Arrival = u64;

/// The last partition of a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TurnEnd(Arrival, TopicPartition);

impl TurnEnd {
    /// Whether the turn includes a partition. The rest of the last request joins it, so that its client waits
    /// for fewer turns, except for writes that are still small. Those of followers do not grow, because they fetch nothing meanwhile.
    pub fn includes<W>(self, arrival: Arrival, partition: &Partition<W>) -> bool {
        let is_grown = partition.unscheduled_bytes() >= MIXED_BYTES_PER_WRITE.get() / 2
            || !partition.is_leader();
        Self(arrival, partition.id) <= self || (arrival == self.0 && is_grown)
    }
}

/// The policy for joint commits, of which one runs at a time, and for the separate commits of large appends.
#[derive(Debug, Default)]
pub(super) struct WritePath {
    pub strategy: CommitStrategy,
    /// What has not been reported yet.
    work: Work,
    /// Since when the running joint commit is not part of `work`.
    started: Option<Nanos>,
    /// How many more bytes the disk would have had to write to justify the operations of the mixed strategy.
    deficit_bytes: u64,
    /// Partitions whose large appends are being committed on their own, except for followers that are behind.
    separate: BTreeSet<TopicPartition>,
    /// When the last joint commit ended.
    ended: Option<Nanos>,
}

impl WritePath {
    pub fn new(strategy: CommitStrategy) -> Self {
        Self { strategy, ..Self::default() }
    }

    /// Returns what was committed since the last call.
    pub fn take_work(&mut self, now: Nanos) -> Work {
        self.count_busy_time(now);
        std::mem::take(&mut self.work)
    }

    fn count_busy_time(&mut self, now: Nanos) {
        if let Some(started) = &mut self.started {
            self.work.busy_nanos += now.0.saturating_sub(started.0);
            *started = now;
        }
    }

    /// If at least this many bytes of a partition are to be committed, they go directly to the segment.
    pub fn direct_append_bytes(&self) -> u64 {
        if self.prefers_direct() && !self.is_over_budget() {
            DIRECT_APPEND_BYTES_MIN.get()
        } else {
            DIRECT_APPEND_BYTES_MAX.get()
        }
    }

    /// Whether medium-sized appends go directly to their segments.
    pub fn prefers_direct(&self) -> bool {
        self.strategy != CommitStrategy::Wal
    }

    /// Whether large appends are part of the joint commit, too. Otherwise each partition writes them on its own.
    pub fn is_serial(&self) -> bool {
        self.strategy == CommitStrategy::Mixed
    }

    /// Chooses the partitions of the next joint commit while they take turns. Those that have waited longest come first, because that
    /// completes whole requests, whose clients then add to the other partitions.
    ///
    /// `ready` has the partitions that could be written now, with their waiting bytes. Returns what waits for a direct write, and the
    /// end of the turn. With `None`, all are included.
    pub fn next_turn(
        &self,
        ready: impl Iterator<Item = (Arrival, TopicPartition, u64)>,
    ) -> Option<(TurnClaim, TurnEnd)> {
        if !self.is_serial() || self.is_over_budget() {
            return None;
        }
        let floor = self.direct_append_bytes();
        let direct = ready.filter(|(.., bytes)| *bytes >= floor);
        let mut direct: Vec<_> = direct.map(|(arrival, id, _)| TurnEnd(arrival, id)).collect();
        let request = TurnClaim { partitions: direct.len(), oldest: direct.iter().min()?.0 };
        Some((request, *direct.select_nth_unstable(request.writes() - 1).1))
    }

    /// Whether the direct writes of the mixed strategy have been too small on average, so that the next commit uses the log.
    fn is_over_budget(&self) -> bool {
        self.is_serial() && self.deficit_bytes > MIXED_DEFICIT_BYTES_MAX.get()
    }

    /// The joint commit writes this many bytes to a segment.
    pub fn direct_write_started(&mut self, bytes: u64) {
        if self.is_serial() {
            self.deficit_bytes =
                (self.deficit_bytes + MIXED_BYTES_PER_WRITE.get()).saturating_sub(bytes);
        }
    }

    /// The joint commit writes this many bytes to the log.
    pub fn wal_write_started(&mut self, bytes: u64) {
        self.deficit_bytes = self.deficit_bytes.saturating_sub(bytes);
    }

    /// Whether large appends wait for running writes before they are committed on their own.
    pub fn delays_separate_writes(&self) -> bool {
        !self.is_serial() && self.separate.len() >= BUSY_DISK_WRITES
    }

    /// Whether large writes would probably delay a joint commit.
    pub fn expects_small_appends(&self, now: Nanos) -> bool {
        self.started.is_some()
            || self.ended.is_some_and(|ended| now.ms_since(ended) < SMALL_APPENDS_EXPECTED_MS.get())
    }

    /// This many bytes of a partition are being committed on their own.
    pub fn separate_write_started(&mut self, id: TopicPartition, bytes: u64) {
        // Smaller writes start at any time, so large ones could wait for them forever.
        if bytes >= DIRECT_APPEND_BYTES_MAX.get() {
            self.separate.insert(id);
        }
        self.work.committed_bytes += bytes;
    }

    /// A write to the segments of a partition has succeeded or failed.
    pub fn segment_write_ended(&mut self, id: TopicPartition) {
        self.separate.remove(&id);
    }

    /// This many bytes of a partition are part of the joint commit that starts now.
    pub fn joint_write_started(&mut self, now: Nanos, bytes: u64) {
        self.started.get_or_insert(now);
        self.work.committed_bytes += bytes;
        if bytes >= DIRECT_APPEND_BYTES_MIN.get() {
            self.work.medium_bytes += bytes;
        }
    }

    /// All writes of the joint commit have ended.
    pub fn commit_ended(&mut self, now: Nanos) {
        self.count_busy_time(now);
        if self.started.take().is_some() {
            self.ended = Some(now);
        }
    }

    /// The segment files have grown by this many bytes.
    pub fn segments_written(&mut self, bytes: u64) {
        self.work.segment_bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Uuid;

    use super::*;

    #[test]
    fn small_writes_that_bypass_a_full_log_do_not_delay_large_ones() {
        for (bytes, delays) in [(100, false), (DIRECT_APPEND_BYTES_MAX.get(), true)] {
            let mut path = WritePath::default();
            for partition in 0..100 {
                path.separate_write_started(TopicPartition { topic_id: Uuid(7), partition }, bytes);
            }
            assert_eq!(path.delays_separate_writes(), delays);
        }
    }
}
