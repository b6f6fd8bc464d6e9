//! The transactional ids of a coordinator, with an index of the open transactions and the memory that they use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_formats::types::TimestampMs;

use super::state::Transaction;

/// The transactions of one coordinator, or of several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TransactionStats {
    /// Transactional ids.
    pub ids: usize,
    /// Transactions that have begun and still lack markers.
    pub open: usize,
    /// When the oldest of those began.
    pub oldest_start_ms: Option<TimestampMs>,
}

impl TransactionStats {
    /// The statistics of both together.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            ids: self.ids + other.ids,
            open: self.open + other.open,
            oldest_start_ms: self.oldest_start_ms.into_iter().chain(other.oldest_start_ms).min(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Stored {
    pub(super) transaction: Transaction,
    /// How many appends of this load have to be committed for the state to be.
    pub(super) appends: u64,
}

#[derive(Debug, Default)]
pub(super) struct TransactionStore {
    by_id: BTreeMap<Arc<str>, Stored>,
    /// The open transactions by their start.
    open: BTreeSet<(TimestampMs, Arc<str>)>,
    id_bytes: usize,
    partition_bytes: usize,
}

/// An estimate of the memory that a transactional id needs, including the unused parts of tree nodes.
const fn bytes_of_id(id: &str) -> usize {
    192 + id.len()
}

/// The same for the partitions of a transaction.
fn bytes_of_partitions(transaction: &Transaction) -> usize {
    transaction.partitions.iter().map(|(topic, all)| 512 + topic.len() + 12 * all.len()).sum()
}

impl TransactionStore {
    pub(super) fn get(&self, id: &str) -> Option<&Stored> {
        self.by_id.get(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Transaction)> {
        self.by_id.iter().map(|(id, stored)| (id, &stored.transaction))
    }

    /// The open transactions, oldest first.
    pub(super) fn open(&self) -> impl Iterator<Item = (&Arc<str>, &Transaction)> {
        self.open.iter().filter_map(|(_, id)| Some((id, &self.get(id)?.transaction)))
    }

    pub(super) const fn id_bytes(&self) -> usize {
        self.id_bytes
    }

    pub(super) const fn partition_bytes(&self) -> usize {
        self.partition_bytes
    }

    pub(super) fn set(&mut self, id: &Arc<str>, transaction: Transaction, appends: u64) {
        self.remove(id);
        self.id_bytes += bytes_of_id(id);
        self.partition_bytes += bytes_of_partitions(&transaction);
        if transaction.state.is_open() {
            self.open.insert((transaction.start_ms, Arc::clone(id)));
        }
        self.by_id.insert(Arc::clone(id), Stored { transaction, appends });
    }

    pub(super) fn remove(&mut self, id: &str) {
        if let Some((id, Stored { transaction, .. })) = self.by_id.remove_entry(id) {
            self.id_bytes -= bytes_of_id(&id);
            self.partition_bytes -= bytes_of_partitions(&transaction);
            self.open.remove(&(transaction.start_ms, id));
        }
    }

    pub(super) fn stats(&self) -> TransactionStats {
        let oldest_start_ms = self.open.first().map(|(start_ms, _)| *start_ms);
        TransactionStats { ids: self.by_id.len(), open: self.open.len(), oldest_start_ms }
    }
}
