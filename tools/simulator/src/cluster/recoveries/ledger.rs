//! The acknowledged batches, and what may have happened to each.

use std::cell::RefCell;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use millrace_formats::types::Offset;

/// What has to be true of a batch after a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    /// Consumers get it at its offset.
    Served,
    /// A disk or the bucket has it, although a recovery may have taken it out of its log.
    Stored,
    /// The operator has destroyed it, or has accepted its loss.
    Nothing,
    /// No consumer with `read_committed` gets it.
    Hidden,
}

#[derive(Debug)]
pub struct Acknowledged {
    pub topic: String,
    pub partition: i32,
    pub offset: Offset,
    pub batch: Bytes,
    pub promise: Promise,
}

impl fmt::Display for Acknowledged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offset {} of {}-{}", self.offset, self.topic, self.partition)
    }
}

#[derive(Default)]
pub struct Ledger(pub RefCell<Vec<Acknowledged>>);

impl Ledger {
    pub fn count(&self) -> usize {
        self.0.borrow().len()
    }

    /// Lowers the promise for the chosen batches among these entries. Aborted ones stay hidden.
    pub fn lower(
        &self,
        entries: Range<usize>,
        to: Promise,
        is_chosen: impl Fn(&Acknowledged) -> bool,
    ) {
        let mut all = self.0.borrow_mut();
        let kept = all[entries]
            .iter_mut()
            .filter(|it| matches!(it.promise, Promise::Served | Promise::Stored));
        kept.filter(|it| is_chosen(it)).for_each(|it| it.promise = to);
    }
}
