//! Limits what partitions keep in memory besides records: the state of their producers, and the indexes of their open segments.

use millrace_coordinators::coordinator::budget::{Growth, ProducerBudget};

use crate::partition::Partition;
use crate::shard::{PartitionState, Shard};

/// Indexes take at most this part of the shard's memory for recent records.
const INDEX_MEMORY_DIVISOR: usize = 8;

/// Returns whether the broker has memory for a new producer.
#[derive(Debug)]
pub struct AdmitProducer;

impl Shard {
    pub(in crate::shard) fn admit_producer(&self) -> bool {
        let has_room = self.memory.producers.budget.has_room(Growth::Newcomer, 1);
        if !has_room {
            let remedy = ProducerBudget::REMEDY;
            tracing::warn!("the memory for producers is used up, so new ones wait ({remedy})");
        }
        has_room
    }

    /// Notes the measured size of the indexes, and limits them.
    pub(in crate::shard) fn set_index_bytes(&mut self, bytes: usize) {
        self.memory.index_bytes = bytes;
        self.limit_indexes();
    }

    /// If indexes exceed their share, thins out the large ones until they take half of it. Reads then skip more records.
    pub(in crate::shard) fn limit_indexes(&mut self) {
        let of_broker = self.settings.memory_bytes.saturating_mul(self.settings.shards.into());
        // An active shard borrows the memory of those that sleep.
        let own = self.settings.memory_bytes.max(of_broker / 2 / self.active_shards);
        let bytes_max = own / INDEX_MEMORY_DIVISOR;
        if self.memory.index_bytes <= bytes_max {
            return;
        }
        let indexed = self.open_partitions().filter(|it| it.index_bytes() > 0).count();
        self.memory.index_bytes = 0;
        for state in self.partitions.values_mut() {
            if let PartitionState::Open(partition) = state {
                partition.thin_index(bytes_max / 2 / indexed.max(1));
                self.memory.index_bytes += partition.index_bytes();
            }
        }
        // Indexes that cannot shrink must not cause a pass for each partition that opens.
        self.memory.index_bytes = self.memory.index_bytes.min(bytes_max / 2);
    }

    pub(in crate::shard) fn open_partitions(
        &self,
    ) -> impl Iterator<Item = &Partition<crate::shard::PendingAppend>> {
        self.partitions.values().filter_map(|state| match state {
            PartitionState::Open(partition) => Some(&**partition),
            _ => None,
        })
    }
}
