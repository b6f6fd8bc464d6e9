//! Decides whether the log of a partition may grow. Appends of clients and records of leaders follow the same rules.

use millrace_formats::types::TopicPartition;

use crate::partition::Partition;
use crate::shard::Shard;

/// Why a partition takes no records at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) enum Refusal {
    /// The broker is shutting down.
    Closing,
    /// The partition is about to be handed over to another log directory.
    Moving,
    /// Its log directory has failed, or the disk has no space for it or for what fills the memory.
    Storage,
}

impl Shard {
    /// None if the partition takes records, provided that it is open and has the right role.
    #[inline]
    pub(in crate::shard) fn refusal(&self, id: TopicPartition) -> Option<Refusal> {
        if self.is_closing {
            Some(Refusal::Closing)
        } else if self.moves.is_closed(id) {
            Some(Refusal::Moving)
        } else if self.is_offline
            || self.full_disk.blocks(id)
            || (self.is_memory_unreclaimable()
                && !self.partition(id).is_some_and(Partition::has_reserved_space))
        {
            Some(Refusal::Storage)
        } else {
            None
        }
    }
}
