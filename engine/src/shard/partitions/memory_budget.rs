//! Keeps the memory of recent records within the shard's budget: releases what is in segment files, writes the rest
//! to them, and defers appends if that is not enough.

use std::collections::BTreeSet;

use millrace_base::limits::{MEMORY_RECLAIM_FLUSHES, MEMORY_RECLAIM_FLUSHES_MAX, TAIL_CACHE_BYTES};
use millrace_coordinators::coordinator::budget::{Charge, KnownProducers, ProducerBudget};
use millrace_formats::types::{Nanos, TopicPartition};

use crate::partition::Partition;
use crate::shard::event::Effect;
use crate::shard::{PartitionState, Shard};

/// Accounts for the memory of the tails and the producers of all open partitions. Every change of their sizes goes through it.
#[derive(Debug)]
pub(in crate::shard) struct PartitionMemory {
    bytes: usize,
    /// Replaces the equal share of the shard.
    limit: Option<usize>,
    /// Partitions that may have records in memory which are also in their segments.
    cached: BTreeSet<TopicPartition>,
    pub producers: Charge,
    pub known_producers: KnownProducers,
    /// The indexes of open segments, as of the last look at them. Bytes.
    pub(super) index_bytes: usize,
}

impl PartitionMemory {
    pub fn new(budget: &ProducerBudget) -> Self {
        let (producers, known_producers) =
            (Charge::new(budget.producers.clone()), budget.known.clone());
        Self {
            bytes: 0,
            limit: None,
            cached: BTreeSet::new(),
            producers,
            known_producers,
            index_bytes: 0,
        }
    }

    /// The memory of tails.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A partition was opened.
    pub fn add<W>(&mut self, partition: &Partition<W>) {
        self.adopt(partition);
        if !partition.producers.is_empty() {
            self.producers.mark_loaded();
            partition.producers.iter().for_each(|(id, _)| self.known_producers.add(id));
        }
    }

    /// A partition has come from another shard.
    pub fn adopt<W>(&mut self, partition: &Partition<W>) {
        self.bytes += partition.memory_bytes();
        self.index_bytes += partition.index_bytes();
        self.cached.insert(partition.id);
        self.producers.set(self.producers.bytes() + partition.producers.memory_bytes());
    }

    /// A partition was closed.
    pub fn remove<W>(&mut self, partition: &Partition<W>) {
        self.bytes -= partition.memory_bytes();
        self.index_bytes = self.index_bytes.saturating_sub(partition.index_bytes());
        self.cached.remove(&partition.id);
        self.producers.set(self.producers.bytes() - partition.producers.memory_bytes());
    }

    /// Runs an operation that may grow or shrink the tail of a partition, or its producers.
    #[inline]
    pub fn track<W, T>(
        &mut self,
        partition: &mut Partition<W>,
        change: impl FnOnce(&mut Partition<W>) -> T,
    ) -> T {
        let (before, producers) = (partition.memory_bytes(), partition.producers.memory_bytes());
        let result = change(partition);
        self.bytes = self.bytes + partition.memory_bytes() - before;
        if partition.producers.memory_bytes() != producers {
            self.producers
                .set(self.producers.bytes() + partition.producers.memory_bytes() - producers);
            self.known_producers.add(partition.producers.newest_id);
        }
        result
    }

    /// Releases the cached records of a partition, except for the last `keep` bytes.
    pub fn release<W>(&mut self, partition: &mut Partition<W>, keep: u64) {
        self.bytes -= partition.release_memory(keep);
    }
}

impl Shard {
    /// The memory for recent records. The indexes of open segments take a part of it, and so does the offset map of the cleaner. Bytes.
    fn tail_bytes_max(&self) -> usize {
        self.memory_limit().saturating_sub(self.cleaner_memory_bytes() + self.memory.index_bytes)
    }

    /// While tails use more than this, partitions give up cached records although they have readers. Bytes.
    pub(in crate::shard) fn cache_bytes_max(&self) -> usize {
        self.tail_bytes_max() / 2
    }

    /// Whether new appends have to wait.
    pub(in crate::shard) fn is_memory_full(&self) -> bool {
        self.memory.bytes > self.tail_bytes_max()
    }

    /// Whether little memory is left, although cached records are released before that.
    pub(in crate::shard) fn is_memory_nearly_full(&self) -> bool {
        self.memory.bytes > self.tail_bytes_max() / 8 * 7
    }

    /// Whether memory is full and will stay so, because the disk that its records have to be written to is full or
    /// has failed.
    pub(in crate::shard) fn is_memory_unreclaimable(&self) -> bool {
        self.is_memory_full() && (self.is_offline || self.full_disk.blocks_any())
    }

    /// Whether deferred work has to keep waiting for memory. That is pointless if the broker is stopping, or if the disk cannot
    /// take what fills the memory.
    pub(in crate::shard) fn must_wait_for_memory(&self) -> bool {
        self.is_memory_full() && !self.is_closing && !self.is_memory_unreclaimable()
    }

    /// Whether so much is used that the shard releases memory.
    pub(in crate::shard) fn is_reclaiming_memory(&self) -> bool {
        self.memory.bytes > self.tail_bytes_max() / 4 * 3
    }

    /// Once three quarters of the budget are used, releases the oldest cached records first, and then starts to
    /// write records that only memory and the write-ahead log hold. Commits wait for the same disk, so it writes only a few partitions
    /// at a time unless memory is nearly full.
    pub(in crate::shard) fn reclaim_memory(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        for keep in [TAIL_CACHE_BYTES.get(), 0] {
            if !self.is_reclaiming_memory() {
                return;
            }
            let cached = std::mem::take(&mut self.memory.cached);
            for id in &cached {
                if let Some(PartitionState::Open(partition)) = self.partitions.get_mut(id) {
                    self.memory.release(partition, keep);
                }
            }
            if keep > 0 {
                self.memory.cached = cached;
            }
        }
        let flushes = if self.is_memory_nearly_full() {
            MEMORY_RECLAIM_FLUSHES_MAX
        } else if self.is_reclaiming_memory() {
            MEMORY_RECLAIM_FLUSHES
        } else {
            return;
        };
        let candidates = self.commits.pinning_wal().take(self.full_disk.search_limit(now));
        let can_flush =
            |id: &TopicPartition| self.partition(*id).is_some() && !self.full_disk.blocks(*id);
        let ids: Vec<_> = candidates.filter(can_flush).take(flushes).collect();
        for id in ids {
            self.flush_to_reclaim(id, effects);
        }
    }

    /// Records of a partition have been written to its segments, so memory only caches them.
    /// Releases the older ones if memory is getting short, or if it has no readers. Appends then reuse
    /// memory that is still in the processor's cache.
    pub(in crate::shard) fn trim_cache(&mut self, now: Nanos, id: TopicPartition) {
        self.memory.cached.insert(id);
        let is_short = self.memory.bytes > self.cache_bytes_max();
        if let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id)
            && (is_short || !partition.has_readers(now))
        {
            let keep = TAIL_CACHE_BYTES.get().max(partition.active().uncached_bytes());
            self.memory.release(partition, keep);
        }
    }

    /// The memory for recent records and the cleaner. At first it is the same on all shards. Bytes.
    pub(crate) fn memory_limit(&self) -> usize {
        self.memory.limit.unwrap_or(self.settings.memory_bytes)
    }

    /// The limit with which the shard would give up no records. It changes in large steps. Bytes.
    pub(crate) fn wanted_memory(&self) -> usize {
        let of_others = self.memory_limit() - self.tail_bytes_max();
        (3 * self.memory.bytes).next_power_of_two() + of_others
    }

    /// Changes the limit. [`Self::end_iteration`] then releases memory, or resumes the appends that wait for it.
    pub(crate) fn set_memory_limit(&mut self, bytes: usize) {
        let before = self.memory_limit();
        if bytes != before {
            self.memory.limit = Some(bytes);
            self.pool.set_bytes_max((self.pool.bytes_max() + bytes).saturating_sub(before));
        }
    }

    /// Memory used by recent records. Bytes.
    #[must_use]
    pub fn tail_bytes(&self) -> usize {
        self.memory.bytes
    }
}
