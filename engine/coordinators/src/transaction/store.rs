//! The transactional ids of a coordinator, with an index of the open transactions and the memory that they use.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_formats::types::TimestampMs;

use super::state::Transaction;
use crate::coordinator::budget::{Charge, ProducerBudget};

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

#[derive(Debug)]
pub(super) struct TransactionStore {
    by_id: BTreeMap<Arc<str>, Stored>,
    /// The open transactions by their start.
    open: BTreeSet<(TimestampMs, Arc<str>)>,
    pub(super) id_memory: Charge,
    pub(super) partition_memory: Charge,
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
    pub(super) fn new(budget: ProducerBudget) -> Self {
        Self {
            by_id: BTreeMap::new(),
            open: BTreeSet::new(),
            id_memory: Charge::new(budget.producers),
            partition_memory: Charge::new(budget.open_transactions),
        }
    }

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

    pub(super) fn set(&mut self, id: &Arc<str>, transaction: Transaction, appends: u64) {
        self.replace(id, Some((Arc::clone(id), Stored { transaction, appends })));
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.replace(id, None);
    }

    fn replace(&mut self, id: &str, new: Option<(Arc<str>, Stored)>) {
        let (mut id_bytes, mut partition_bytes) =
            (self.id_memory.bytes(), self.partition_memory.bytes());
        if let Some((id, Stored { transaction, .. })) = self.by_id.remove_entry(id) {
            id_bytes -= bytes_of_id(&id);
            partition_bytes -= bytes_of_partitions(&transaction);
            self.open.remove(&(transaction.start_ms, id));
        }
        if let Some((id, stored)) = new {
            id_bytes += bytes_of_id(&id);
            partition_bytes += bytes_of_partitions(&stored.transaction);
            if stored.transaction.state.is_open() {
                self.open.insert((stored.transaction.start_ms, Arc::clone(&id)));
            }
            self.by_id.insert(id, stored);
        }
        self.id_memory.set(id_bytes);
        self.partition_memory.set(partition_bytes);
    }

    pub(super) fn stats(&self) -> TransactionStats {
        let oldest_start_ms = self.open.first().map(|(start_ms, _)| *start_ms);
        TransactionStats { ids: self.by_id.len(), open: self.open.len(), oldest_start_ms }
    }
}
