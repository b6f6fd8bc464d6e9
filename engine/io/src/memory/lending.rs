//! Lets a busy shard borrow memory that the others do not need.
//!
//! Each shard owns half of its equal share, so it never waits for another one. The other halves are lent on demand. A loan is limited to
//! a multiple of what remains free, so a new borrower finds some memory at once. Shards that want more than they get have equal limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use millrace_base::limits::BLOCK_BYTES;
use millrace_formats::types::ShardId;

/// A loan is at most this many times as large as the memory that is not lent.
const LOAN_FACTOR: usize = 4;
/// A loan changes only by more than this part of it, so that shards rarely write to the shared counter.
const TOLERANCE_DIVISOR: usize = 16;

/// Counts the memory of one kind that all shards have borrowed. Clones share the count.
#[derive(Debug, Clone, Default)]
pub struct Lender(Arc<Loans>);

#[derive(Debug, Default)]
struct Loans {
    bytes: AtomicUsize,
    /// The number of shards that have less than they want.
    short_shards: AtomicUsize,
}

/// The lenders of one broker.
#[derive(Debug, Clone, Default)]
pub struct Lenders {
    /// For recent records.
    pub tails: Lender,
    /// For the indexes of sealed segments.
    pub indexes: Lender,
    /// For records that have been read ahead.
    pub read_ahead: Lender,
    /// For the blocks of the read cache.
    pub read_cache: Lender,
    /// For records on their way to the read cache.
    pub uncached: Lender,
}

/// What one shard may use.
#[derive(Debug)]
pub struct Allowance {
    lender: Lender,
    own: usize,
    lendable: usize,
    borrowed: usize,
    is_short: bool,
}

impl Lender {
    /// The allowance of one of `shards` shards, whose equal share would be `share_bytes`.
    #[must_use]
    pub fn allowance(&self, share_bytes: usize, shards: ShardId) -> Allowance {
        let given = if shards > 1 { share_bytes / 2 } else { 0 };
        let lendable = given.saturating_mul(shards.into());
        Allowance {
            lender: self.clone(),
            own: share_bytes - given,
            lendable,
            borrowed: 0,
            is_short: false,
        }
    }
}

impl Allowance {
    /// Whether the shard has borrowed memory.
    pub const fn has_loan(&self) -> bool {
        self.borrowed > 0
    }

    /// Borrows or returns memory, and returns the shard's limit in bytes. If that is below `used`, the shard has to release memory
    /// and then to call this again, because memory in use is not lent to others.
    pub fn adjust(&mut self, wanted: usize, used: usize) -> usize {
        let wanted = wanted.saturating_sub(self.own);
        if wanted == 0 && self.borrowed == 0 && !self.is_short {
            return self.own;
        }
        let Loans { bytes, short_shards } = &*self.lender.0;
        let competitors = short_shards.load(Ordering::Relaxed) + usize::from(!self.is_short);
        let (mut granted, mut kept) = (0, 0);
        let change = |lent: usize| {
            let of_others = lent - self.borrowed;
            let fair = self.lendable.saturating_sub(of_others) / (LOAN_FACTOR + 1) * LOAN_FACTOR;
            let fair = fair.min(self.lendable / competitors);
            let is_close = fair.abs_diff(self.borrowed) <= self.borrowed / TOLERANCE_DIVISOR;
            granted = wanted.min(if is_close { self.borrowed } else { fair - fair % BLOCK_BYTES });
            kept = granted.max(used.saturating_sub(self.own).min(self.borrowed));
            (kept != self.borrowed).then_some(of_others + kept)
        };
        let _previous = bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, change);
        self.borrowed = kept;
        if self.is_short != (granted < wanted) {
            self.is_short = !self.is_short;
            match self.is_short {
                true => short_shards.fetch_add(1, Ordering::Relaxed),
                false => short_shards.fetch_sub(1, Ordering::Relaxed),
            };
        }
        self.own + granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOTAL: usize = 256 << 20;

    #[test]
    fn lone_borrower_gets_much_and_gives_way_until_all_have_about_the_same() {
        for shards in [1, 7, 31, 127] {
            let (lender, share) = (Lender::default(), TOTAL / usize::from(shards));
            let mut all = Vec::from_iter((0..shards).map(|_| lender.allowance(share, shards)));
            let mut used = vec![0; all.len()];
            used[0] = all[0].adjust(usize::MAX, 0);
            assert!(used[0] >= TOTAL / 5 * 2, "{shards}");
            for shard in (0..all.len()).cycle().take(5 * all.len()) {
                used[shard] = all[shard].adjust(usize::MAX, used[shard]);
                assert!(used[shard] >= share / 2 && used.iter().sum::<usize>() <= TOTAL);
            }
            assert!(used.iter().all(|bytes| *bytes >= share / 4 * 3), "{used:?}");
            for allowance in &mut all {
                allowance.adjust(0, 0);
            }
            assert_eq!(lender.0.bytes.load(Ordering::Relaxed), 0);
        }
    }
}
