//! How much of their quotas clients have used, on all shards together.
//!
//! The usage of a quota is one number: the time at which everything so far is within the limit (the generic cell rate algorithm). Once that
//! time has passed, the entry is as good as none. A table of fixed size therefore serves any number of clients.
//!
//! Like Kafka, a quota forgets old usage, so that one burst does not hold up its owner for minutes. Time is divided into periods, and
//! usage counts until the end of the period after its own.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use millrace_formats::types::Nanos;

/// The table has 2 MiB.
const SETS: usize = 8192;
const ENTRIES_PER_SET: usize = 8;

#[derive(Debug, Default)]
struct Entry {
    key: AtomicU64,
    within_limit_at: AtomicU64,
    /// The number of the period in which the entry was last used.
    period: AtomicU64,
    /// The usage in that period, as a duration at the rate of the quota.
    period_usage_ns: AtomicU64,
}

impl Entry {
    /// Forgets the usage before the previous period. A request that another shard counts at the same moment may be forgotten too.
    fn forget_old_usage(&self, now: Nanos, period_ns: u64) {
        let period = now.0 / period_ns.max(1);
        let last = self.period.fetch_max(period, Ordering::Relaxed);
        if last < period {
            let usage_ns = self.period_usage_ns.swap(0, Ordering::Relaxed);
            let recent_ns = if last + 1 == period { usage_ns } else { 0 };
            let latest = (period * period_ns).saturating_add(recent_ns);
            self.within_limit_at.fetch_min(latest, Ordering::Relaxed);
        }
    }
}

type Set = [Entry; ENTRIES_PER_SET];

/// The usage of all quotas by a hash of their owner. Clones share it. The table is allocated when the first quota is used.
#[derive(Debug, Clone, Default)]
pub struct QuotaUsage(Arc<OnceLock<Box<[Set]>>>);

impl QuotaUsage {
    /// When the usage so far is within the limit. That is in the past for an unused quota. `period_ns` is the length of its periods.
    #[must_use]
    pub fn within_limit_at(&self, key: u64, now: Nanos, period_ns: u64) -> Nanos {
        let Some(entry) = find(self.set_of(key), key) else { return Nanos(0) };
        entry.forget_old_usage(now, period_ns);
        Nanos(entry.within_limit_at.load(Ordering::Relaxed))
    }

    /// Adds a usage that takes `duration_ns` at the rate of the quota. Returns the new [`Self::within_limit_at`].
    #[must_use]
    pub fn record(&self, key: u64, now: Nanos, period_ns: u64, duration_ns: u64) -> Nanos {
        let set = self.set_of(key);
        let entry = find(set, key).unwrap_or_else(|| replace_least_used(set, key));
        entry.forget_old_usage(now, period_ns);
        update(&entry.period_usage_ns, |usage_ns| usage_ns.saturating_add(duration_ns));
        Nanos(update(&entry.within_limit_at, |at| at.max(now.0).saturating_add(duration_ns)))
    }

    fn set_of(&self, key: u64) -> &Set {
        let sets = self.0.get_or_init(|| (0..SETS).map(|_| Set::default()).collect());
        &sets[key as usize % SETS]
    }
}

/// Returns the new value.
fn update(value: &AtomicU64, change: impl Fn(u64) -> u64) -> u64 {
    let (Ok(before) | Err(before)) =
        value.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |before| Some(change(before)));
    change(before)
}

fn find(set: &Set, key: u64) -> Option<&Entry> {
    set.iter().find(|entry| entry.key.load(Ordering::Relaxed) == key)
}

/// A full set forgets its smallest usage. If two shards replace the same entry at once, one request counts for the wrong quota.
fn replace_least_used(set: &Set, key: u64) -> &Entry {
    let least = set.iter().min_by_key(|entry| entry.within_limit_at.load(Ordering::Relaxed));
    let entry = least.expect("a set has entries");
    if entry.key.swap(key, Ordering::Relaxed) != key {
        for value in [&entry.within_limit_at, &entry.period, &entry.period_usage_ns] {
            value.store(0, Ordering::Relaxed);
        }
    }
    entry
}
