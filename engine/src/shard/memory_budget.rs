//! Keeps the memory of recent records within the shard's budget: releases what is in segment files, writes the rest
//! to them, and defers appends if that is not enough.

use super::event::Effect;
use super::{PartitionState, Shard};
use crate::limits::{MEMORY_RECLAIM_FLUSHES, TAIL_CACHE_BYTES, UNREAD_MS};
use crate::types::{Nanos, TopicPartition};

impl Shard {
    /// The memory for recent records. While a log is cleaned, the offset map of the cleaner takes a part of it. Bytes.
    fn tail_bytes_max(&self) -> usize {
        let cleaner = match self.cleaner.is_running() {
            true => self.cleaner_limits().dedupe_buffer_bytes,
            false => 0,
        };
        self.settings.memory_bytes.saturating_sub(cleaner)
    }

    /// While tails use more than this, partitions give up cached records although they have readers. Bytes.
    pub(super) fn cache_bytes_max(&self) -> usize {
        self.tail_bytes_max() / 2
    }

    /// Whether new appends have to wait.
    pub(super) fn is_memory_full(&self) -> bool {
        self.tail_bytes > self.tail_bytes_max()
    }

    /// Whether little memory is left, although cached records are released before that.
    pub(super) fn is_memory_nearly_full(&self) -> bool {
        self.tail_bytes > self.tail_bytes_max() / 8 * 7
    }

    /// Whether memory is full and will stay so, because the disk that its records have to be written to is full or
    /// has failed.
    pub(super) fn is_memory_unreclaimable(&self) -> bool {
        self.is_memory_full() && (self.is_offline || self.deadlines.is_any_disk_full())
    }

    /// Whether so much is used that the shard releases memory.
    pub(super) fn is_reclaiming_memory(&self) -> bool {
        self.tail_bytes > self.tail_bytes_max() / 4 * 3
    }

    /// Once three quarters of the budget are used, releases the oldest cached records first, and then starts to
    /// write records that only memory and the write-ahead log hold. Commits wait for the same disk, so it writes only a few partitions
    /// at a time unless memory is nearly full.
    pub(super) fn reclaim_memory(&mut self, effects: &mut Vec<Effect>) {
        for keep in [TAIL_CACHE_BYTES, 0] {
            if !self.is_reclaiming_memory() {
                return;
            }
            for id in &self.cached_partitions {
                if let Some(PartitionState::Open(partition)) = self.partitions.get_mut(id) {
                    self.tail_bytes -= partition.release_memory(keep);
                }
            }
        }
        self.cached_partitions.clear();
        let ids: Vec<_> = if self.is_memory_nearly_full() {
            self.partitions.keys().copied().collect()
        } else if self.is_reclaiming_memory() {
            let can_flush = |id: &TopicPartition| {
                self.partition(*id).is_some() && !self.deadlines.is_disk_full(*id)
            };
            self.commits.wal.pinned_by().filter(can_flush).take(MEMORY_RECLAIM_FLUSHES).collect()
        } else {
            return;
        };
        for id in ids {
            self.flush_to_reclaim(id, effects);
        }
    }

    /// Records of a partition have been written to its segments, so memory only caches them.
    /// Releases the older ones if memory is getting short, or if it has no readers. Appends then reuse
    /// memory that is still in the processor's cache.
    pub(super) fn trim_cache(&mut self, now: Nanos, id: TopicPartition) {
        self.cached_partitions.insert(id);
        let is_short = self.tail_bytes > self.cache_bytes_max();
        if let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id)
            && (is_short || partition.last_read.is_none_or(|read| now.ms_since(read) > UNREAD_MS))
        {
            self.tail_bytes -= partition.release_memory(TAIL_CACHE_BYTES);
        }
    }

    /// Memory used by recent records. Bytes.
    #[must_use]
    pub fn tail_bytes(&self) -> usize {
        self.tail_bytes
    }
}
