//! How much of their quotas clients have used, on all shards together.
//!
//! The usage of a quota is one number: the time at which everything so far is within the limit (the generic cell rate algorithm). Once that
//! time has passed, the entry is as good as none. A table of fixed size therefore serves any number of clients.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::types::Nanos;

/// The table has 1 MiB.
const SETS: usize = 8192;
const ENTRIES_PER_SET: usize = 8;

#[derive(Debug, Default)]
struct Entry {
    key: AtomicU64,
    within_limit_at: AtomicU64,
}

type Set = [Entry; ENTRIES_PER_SET];

/// The usage of all quotas by a hash of their owner. Clones share it. The table is allocated when the first quota is used.
#[derive(Debug, Clone, Default)]
pub struct QuotaUsage(Arc<OnceLock<Box<[Set]>>>);

impl QuotaUsage {
    /// When the usage so far is within the limit. That is in the past for an unused quota.
    #[must_use]
    pub fn within_limit_at(&self, key: u64) -> Nanos {
        let entry = find(self.set_of(key), key);
        Nanos(entry.map_or(0, |entry| entry.within_limit_at.load(Ordering::Relaxed)))
    }

    /// Adds a usage that takes `duration_ns` at the rate of the quota. Returns the new [`Self::within_limit_at`].
    #[must_use]
    pub fn record(&self, key: u64, now: Nanos, duration_ns: u64) -> Nanos {
        let set = self.set_of(key);
        let entry = find(set, key).unwrap_or_else(|| replace_least_used(set, key));
        let add = |at: u64| at.max(now.0).saturating_add(duration_ns);
        let (Ok(before) | Err(before)) =
            entry
                .within_limit_at
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |at| Some(add(at)));
        Nanos(add(before))
    }

    fn set_of(&self, key: u64) -> &Set {
        let sets = self.0.get_or_init(|| (0..SETS).map(|_| Set::default()).collect());
        &sets[key as usize % SETS]
    }
}

fn find(set: &Set, key: u64) -> Option<&Entry> {
    set.iter().find(|entry| entry.key.load(Ordering::Relaxed) == key)
}

/// A full set forgets its smallest usage. If two shards replace the same entry at once, one request counts for the wrong quota.
fn replace_least_used(set: &Set, key: u64) -> &Entry {
    let least = set.iter().min_by_key(|entry| entry.within_limit_at.load(Ordering::Relaxed));
    let entry = least.expect("a set has entries");
    if entry.key.swap(key, Ordering::Relaxed) != key {
        entry.within_limit_at.store(0, Ordering::Relaxed);
    }
    entry
}
