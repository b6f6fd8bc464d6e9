//! Decides when appends are committed, and whether directly in their segments or through the write-ahead log.
//!
//! The log makes the appends of many partitions durable with one operation, but each byte is written a second time later, and
//! commits wait while the disk does that. A direct write costs an operation per partition, and the file system has to record
//! the new extents. So large appends are written directly, and small ones go through the log. For those in between, the shard uses
//! the [`Strategy`] that it has measured to be the fastest.

use std::collections::{BTreeMap, BTreeSet};

use super::commit_strategy::{Strategy, StrategySelector};
use crate::limits::{
    BUSY_DISK_WRITES, DIRECT_APPEND_BYTES_MAX, DIRECT_APPEND_BYTES_MIN, SKIPPED_COMMITS_MAX,
    SMALL_APPENDS_EXPECTED_MS,
};
use crate::types::{Nanos, TopicPartition};

/// The policy for joint commits, of which one runs at a time, and for the separate commits of large appends.
#[derive(Debug, Default)]
pub(super) struct WritePath {
    selector: StrategySelector,
    /// When the running joint commit started.
    started: Option<Nanos>,
    /// Partitions that the last joint commit has left out, and for how many commits in a row.
    skipped: BTreeMap<TopicPartition, u32>,
    /// Partitions whose large appends are being committed on their own, except for followers that are behind.
    separate: BTreeSet<TopicPartition>,
    /// When the last joint commit ended.
    ended: Option<Nanos>,
}

impl WritePath {
    /// If at least this many bytes of a partition are to be committed, they go directly to the segment.
    pub fn direct_append_bytes(&self) -> u64 {
        if self.prefers_direct() { DIRECT_APPEND_BYTES_MIN } else { DIRECT_APPEND_BYTES_MAX }
    }

    /// Whether medium-sized appends go directly to their segments.
    pub fn prefers_direct(&self) -> bool {
        self.selector.current != Strategy::Log
    }

    /// Whether large appends are part of the joint commit, too. Otherwise each partition writes them on its own.
    pub fn is_serial(&self) -> bool {
        self.selector.current == Strategy::LargestFirst
    }

    /// Chooses the partitions that the next joint commit leaves out. `ready` has those that could be written now, with the
    /// number of their waiting bytes. At least one of them is not left out.
    pub fn choose_skipped(&mut self, ready: impl Iterator<Item = (TopicPartition, u64)> + Clone) {
        let before = std::mem::take(&mut self.skipped);
        if self.is_serial()
            && let Some((largest, bytes)) = ready.clone().max_by_key(|(_, bytes)| *bytes)
            && bytes >= DIRECT_APPEND_BYTES_MIN
        {
            self.skipped = ready
                .map(|(id, _)| (id, before.get(&id).map_or(1, |commits| commits + 1)))
                .filter(|(id, commits)| *id != largest && *commits <= SKIPPED_COMMITS_MAX)
                .collect();
        }
    }

    /// The result of [`WritePath::choose_skipped`].
    pub fn is_skipped(&self, id: TopicPartition) -> bool {
        self.is_serial() && self.skipped.contains_key(&id)
    }

    /// Whether large appends wait for running writes before they are committed on their own.
    pub fn delays_separate_writes(&self) -> bool {
        !self.is_serial() && self.separate.len() >= BUSY_DISK_WRITES
    }

    /// Whether large writes would probably delay a joint commit.
    pub fn expects_small_appends(&self, now: Nanos) -> bool {
        self.started.is_some()
            || self.ended.is_some_and(|ended| now.ms_since(ended) < SMALL_APPENDS_EXPECTED_MS)
    }

    /// This many bytes of a partition are being committed on their own.
    pub fn separate_write_started(&mut self, id: TopicPartition, bytes: u64) {
        // Smaller writes start at any time, so large ones could wait for them forever.
        if bytes >= DIRECT_APPEND_BYTES_MAX {
            self.separate.insert(id);
        }
        self.selector.window.committed_bytes += bytes;
    }

    /// A write to the segments of a partition has succeeded or failed.
    pub fn segment_write_ended(&mut self, id: TopicPartition) {
        self.separate.remove(&id);
    }

    /// This many bytes of a partition are part of the joint commit that starts now.
    pub fn joint_write_started(&mut self, now: Nanos, bytes: u64) {
        self.started = Some(now);
        self.selector.window.committed_bytes += bytes;
        if bytes >= DIRECT_APPEND_BYTES_MIN {
            self.selector.window.medium_bytes += bytes;
        }
    }

    /// All writes of the joint commit have ended.
    pub fn commit_ended(&mut self, now: Nanos) {
        let Some(started) = self.started.take() else { return };
        self.selector.window.busy_nanos += now.0.saturating_sub(started.0);
        self.ended = Some(now);
        if super::wal_files::knob(0) == 0 {
            self.selector.update(now);
        }
    }

    /// The segment files have grown by this many bytes.
    pub fn segments_written(&mut self, bytes: u64) {
        self.selector.window.segment_bytes += bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;

    #[test]
    fn small_writes_that_bypass_a_full_log_do_not_delay_large_ones() {
        for (bytes, delays) in [(100, false), (DIRECT_APPEND_BYTES_MAX, true)] {
            let mut path = WritePath::default();
            for partition in 0..100 {
                path.separate_write_started(TopicPartition { topic_id: Uuid(7), partition }, bytes);
            }
            assert_eq!(path.delays_separate_writes(), delays);
        }
    }
}
