//! Aborted transactions, whose records are removed, and the markers of transactions, which are kept until nothing else is left
//! of them.

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::{Offset, ProducerId};

pub use crate::log::transaction_index::AbortedTransaction;

#[derive(Debug)]
struct OpenAbortedTransaction {
    transaction: AbortedTransaction,
    has_batches: bool,
}

/// The transactions at the current position of a pass over the log.
#[derive(Debug, Default)]
pub struct Transactions {
    /// Aborted transactions that begin later, by first offset and producer.
    next_aborted: BTreeMap<(Offset, ProducerId), AbortedTransaction>,
    open_aborted: BTreeMap<ProducerId, OpenAbortedTransaction>,
    open_committed: BTreeSet<ProducerId>,
    /// Entries of aborted transactions whose markers are kept.
    index: Vec<AbortedTransaction>,
}

impl Transactions {
    /// Starts a pass at `start_offset`.
    #[must_use]
    pub fn new(aborted: &[AbortedTransaction], start_offset: Offset) -> Self {
        let mut transactions = Self::default();
        transactions.add_aborted(aborted.iter().filter(|entry| entry.last_offset >= start_offset));
        transactions
    }

    /// Adds aborted transactions, each of them once and before the pass reaches its first batch.
    pub fn add_aborted<'a>(&mut self, aborted: impl IntoIterator<Item = &'a AbortedTransaction>) {
        let keyed = |entry: &AbortedTransaction| ((entry.first_offset, entry.producer_id), *entry);
        self.next_aborted.extend(aborted.into_iter().map(keyed));
    }

    /// Whether a data batch belongs to an aborted transaction.
    pub fn is_aborted(&mut self, header: &BatchHeader) -> bool {
        self.begin_aborted(header.last_offset());
        if !header.is_transactional() {
            return false;
        }
        if let Some(open) = self.open_aborted.get_mut(&header.producer_id) {
            open.has_batches = true;
            return true;
        }
        self.open_committed.insert(header.producer_id);
        false
    }

    /// Whether nothing is left of the transaction that a marker ends. `is_commit` is none for other control batches and for
    /// those without records.
    pub fn is_marker_obsolete(&mut self, header: &BatchHeader, is_commit: Option<bool>) -> bool {
        self.begin_aborted(header.last_offset());
        match is_commit {
            Some(true) => !self.open_committed.remove(&header.producer_id),
            Some(false) => match self.open_aborted.remove(&header.producer_id) {
                Some(open) if open.has_batches => {
                    self.index.push(open.transaction);
                    false
                }
                _ => true,
            },
            None => header.record_count == 0,
        }
    }

    /// Returns the transaction index for the batches since the last call.
    pub fn take_index(&mut self) -> Vec<u8> {
        AbortedTransaction::encode_index(&std::mem::take(&mut self.index))
    }

    fn begin_aborted(&mut self, offset: Offset) {
        while let Some(next) = self.next_aborted.first_entry()
            && next.key().0 <= offset
        {
            let transaction = next.remove();
            let begun = OpenAbortedTransaction { transaction, has_batches: false };
            self.open_aborted.entry(transaction.producer_id).or_insert(begun);
        }
    }
}
