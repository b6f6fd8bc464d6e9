//! Keeps the memory of recent records within the shard's budget: releases what is in segment files, writes the rest
//! to them, and defers appends if that is not enough.

use super::event::Effect;
use super::{PartitionState, Shard};
use crate::limits::TAIL_CACHE_BYTES;
use crate::types::TopicPartition;

impl Shard {
    /// The memory for recent records. While a log is cleaned, the offset map of the cleaner takes a part of it. Bytes.
    fn tail_bytes_max(&self) -> usize {
        let cleaner = match self.cleaner.is_running() {
            true => self.cleaner_limits().dedupe_buffer_bytes,
            false => 0,
        };
        self.settings.memory_bytes.saturating_sub(cleaner)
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

    /// Once three quarters of the budget are used, releases the oldest cached records first, and then starts to
    /// write records that only memory and the write-ahead log hold.
    pub(super) fn reclaim_memory(&mut self, effects: &mut Vec<Effect>) {
        let target = self.tail_bytes_max() / 4 * 3;
        if self.tail_bytes <= target {
            return;
        }
        for keep in [TAIL_CACHE_BYTES, 0] {
            for slot in self.partitions.values_mut() {
                let PartitionState::Open(partition) = slot else { continue };
                self.tail_bytes -= partition.release_memory(keep);
            }
            if self.tail_bytes <= target {
                return;
            }
        }
        let ids: Vec<_> = self.partitions.keys().copied().collect();
        for id in ids {
            self.flush_to_reclaim(id, effects);
        }
    }

    /// Releases the older cached records of a partition if memory is getting short.
    pub(super) fn trim_cache(&mut self, id: TopicPartition) {
        let is_short = self.tail_bytes > self.tail_bytes_max() / 2;
        if let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id)
            && is_short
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
