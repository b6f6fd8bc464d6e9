//! Partitions that a full disk blocks, and the retries of their writes.

use std::collections::{BTreeMap, BTreeSet};

use millrace_base::limits::{FULL_DISK_RETRY_MS, MEMORY_RECLAIM_FLUSHES_MAX};
use millrace_formats::types::{Nanos, TopicPartition};

use crate::partition::append::Clock;
use crate::shard::event::Effect;
use crate::shard::{PartitionState, Shard};

/// The partitions whose last write found the disk full.
#[derive(Debug, Default)]
pub(in crate::shard) struct FullDisk {
    retry_at: BTreeMap<TopicPartition, Nanos>,
    /// The same, in the order of the retries.
    retries: BTreeSet<(Nanos, TopicPartition)>,
    /// Each blocked partition reports the full disk, but the passes over all partitions begin at this time at the earliest.
    next_retention: Nanos,
    next_trim: Nanos,
    next_search: Nanos,
}

impl FullDisk {
    /// Notes that a partition's write found the disk full. Returns whether its previous write had succeeded.
    pub fn block(&mut self, now: Nanos, id: TopicPartition) -> bool {
        let (was_blocked, at) = (self.unblock(id), now.plus_ms(FULL_DISK_RETRY_MS));
        self.retry_at.insert(id, at);
        self.retries.insert((at, id));
        !was_blocked
    }

    /// Notes that a partition was written or removed. Returns whether it was blocked.
    pub fn unblock(&mut self, id: TopicPartition) -> bool {
        self.retry_at.remove(&id).is_some_and(|at| self.retries.remove(&(at, id)))
    }

    /// Whether appends to the partition are rejected.
    pub fn blocks(&self, id: TopicPartition) -> bool {
        self.blocks_any() && self.retry_at.contains_key(&id)
    }

    pub fn blocks_any(&self) -> bool {
        !self.retry_at.is_empty()
    }

    pub fn blocked(&self) -> impl Iterator<Item = TopicPartition> {
        self.retry_at.keys().copied()
    }

    /// How many partitions an iteration may examine to find some that are not blocked. Each retry causes an iteration, so only a few of
    /// them pass over many blocked partitions.
    pub fn search_limit(&mut self, now: Nanos) -> usize {
        if self.retry_at.len() > MEMORY_RECLAIM_FLUSHES_MAX {
            if now < self.next_search {
                return MEMORY_RECLAIM_FLUSHES_MAX;
            }
            self.next_search = now.plus_ms(FULL_DISK_RETRY_MS / 2);
        }
        usize::MAX
    }

    pub fn next_retry(&self) -> Nanos {
        self.retries.first().map_or(Nanos::NEVER, |(at, _)| *at)
    }
}

impl Shard {
    /// A disk is full, on this shard or another one: applies retention at once. If it is the shard's own disk, the
    /// write-ahead log stops growing for a while, and segments return the space that they have reserved ahead.
    pub(in crate::shard) fn on_disk_full(
        &mut self,
        now: Clock,
        is_own: bool,
        effects: &mut Vec<Effect>,
    ) {
        let FullDisk { next_retention, .. } = &mut self.full_disk;
        self.housekeeping.apply_retention_at(now.monotonic.max(*next_retention));
        if now.monotonic >= *next_retention {
            *next_retention = now.monotonic.plus_ms(FULL_DISK_RETRY_MS / 2);
        }
        if !is_own {
            return;
        }
        self.hold_wal_growth(now.monotonic);
        if now.monotonic >= self.full_disk.next_trim {
            self.full_disk.next_trim = now.monotonic.plus_ms(FULL_DISK_RETRY_MS / 2);
            self.limit_preallocation(0, effects);
        }
    }

    /// Repeats the writes whose delay is over.
    pub(in crate::shard) fn retry_blocked(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        let due = self.full_disk.retries.iter().take_while(|(at, _)| *at <= now.monotonic);
        for id in due.map(|(_, id)| *id).collect::<Vec<_>>() {
            self.full_disk.block(now.monotonic, id);
            if matches!(self.partitions.get(&id), Some(PartitionState::Failed)) {
                self.reopen_partition(id, effects);
            } else {
                self.flush_if_large(id, 1, effects);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_blocked_partitions_are_searched_twice_between_their_retries() {
        let many = MEMORY_RECLAIM_FLUSHES_MAX as i32 + 1;
        for (blocked, searches) in [(many - 1, FULL_DISK_RETRY_MS as usize), (many, 2)] {
            let mut disk = FullDisk::default();
            for partition in 0..blocked {
                disk.block(Nanos(0), TopicPartition { topic_id: Default::default(), partition });
            }
            let limits = (0..FULL_DISK_RETRY_MS).map(|ms| disk.search_limit(Nanos(0).plus_ms(ms)));
            assert_eq!(limits.filter(|limit| *limit == usize::MAX).count(), searches);
        }
    }
}
