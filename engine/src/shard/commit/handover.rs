//! What commits have to do with a partition that moves to another shard.

use millrace_formats::types::TopicPartition;

use super::CommitPipeline;
use super::shared_wal::guest::Guest;

/// The files that may have records of a shard. Recovery reads files in the order of their sequences, so the next records of its partitions
/// have to be in later ones.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct WalOrder {
    /// The last sequence outside the log of the host, or 0.
    unshared: u64,
    /// The last sequence in any log.
    last: u64,
}

impl CommitPipeline {
    /// Whether an append to this partition waits for memory or for its conversion.
    pub(in crate::shard) fn has_queued_for(&self, id: TopicPartition) -> bool {
        self.conversions.has(id) || self.deferred.iter().any(|append| append.partition() == id)
    }

    /// Whether this partition is part of the running commit or of the next one.
    pub(in crate::shard) fn is_committing_for(&self, id: TopicPartition) -> bool {
        self.dirty.contains_key(&id)
            || self.running.direct.contains(&id)
            || self.running.logged.iter().flatten().any(|(partition, _)| *partition == id)
            || self.role.guest().is_some_and(|guest| guest.has_sent(id))
    }

    pub(in crate::shard) fn wal_order(&self) -> WalOrder {
        let unshared = self.role.guest().map_or(0, Guest::own_sequence);
        WalOrder { unshared, last: self.wal.last_sequence().max(unshared) }
    }

    /// Makes further entries follow those of another shard of the log directory.
    pub(in crate::shard) fn continue_after(&mut self, WalOrder { unshared, last }: WalOrder) {
        match self.role.guest_mut() {
            Some(guest) => {
                guest.note_own_entry(guest.own_sequence().max(unshared));
                self.wal.continue_after(last);
            }
            None => self.wal.continue_after(unshared),
        }
    }
}
