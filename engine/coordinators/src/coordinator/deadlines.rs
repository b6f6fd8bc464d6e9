//! Deadlines by key. Finding those that have passed does not visit the others.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use millrace_base::limits::STALL_GRACE_MS;
use millrace_formats::types::Nanos;

#[derive(Debug, Clone, Copy)]
struct Deadline {
    at: Nanos,
    /// What `at` was before stalls postponed it.
    requested: Nanos,
}

/// At most one deadline for each key. A deadline that has passed stays until it is removed.
#[derive(Debug)]
pub struct Deadlines<K> {
    by_key: BTreeMap<K, Deadline>,
    by_time: BTreeSet<(Nanos, K)>,
}

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self { by_key: BTreeMap::new(), by_time: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Deadlines<K> {
    /// Sets or replaces the deadline of `key`.
    pub fn set(&mut self, key: K, at: Nanos) {
        if let Some(old) = self.by_key.insert(key.clone(), Deadline { at, requested: at }) {
            if old.at == at {
                return;
            }
            self.by_time.remove(&(old.at, key.clone()));
        }
        self.by_time.insert((at, key));
    }

    /// Gives back the time that clients have lost in a stall that ends `now`. Only the longest stall since a deadline was set counts, so
    /// frequent stalls cannot keep a dead member in its group.
    pub(crate) fn postpone(&mut self, now: Nanos, stall_ms: u64) {
        for (key, deadline) in &mut self.by_key {
            let at = deadline.requested.plus_ms(stall_ms).min(now.plus_ms(STALL_GRACE_MS));
            if at > deadline.at {
                self.by_time.remove(&(std::mem::replace(&mut deadline.at, at), key.clone()));
                self.by_time.insert((at, key.clone()));
            }
        }
    }

    /// Removes the deadlines that have passed. Returns whether `key` can then be set without exceeding `keys_max`.
    pub fn make_room(&mut self, key: &K, keys_max: usize, now: Nanos) -> bool {
        self.due(now).iter().for_each(|(_, key)| self.cancel(key));
        self.by_key.len() < keys_max || self.is_set(key)
    }

    /// Returns the deadlines of a range of keys, in the order of the keys.
    pub fn range(&self, keys: impl RangeBounds<K>) -> impl Iterator<Item = (&K, Nanos)> {
        self.by_key.range(keys).map(|(key, deadline)| (key, deadline.at))
    }

    /// Removes the deadline of `key`, if it has one.
    pub fn cancel(&mut self, key: &K) {
        if let Some(Deadline { at, .. }) = self.by_key.remove(key) {
            self.by_time.remove(&(at, key.clone()));
        }
    }

    pub(crate) fn is_set(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn next_deadline(&self) -> Nanos {
        self.by_time.first().map_or(Nanos::NEVER, |(at, _)| *at)
    }

    /// The deadlines that have passed at `now`, earliest first. They are not removed.
    pub(crate) fn due(&self, now: Nanos) -> Vec<(Nanos, K)> {
        self.by_time.iter().take_while(|(at, _)| *at <= now).cloned().collect()
    }

    /// Removes the deadline of `key` if it is still `at`. Returns whether it was.
    pub(crate) fn take_due(&mut self, at: Nanos, key: &K) -> bool {
        let is_due = self.by_key.get(key).is_some_and(|deadline| deadline.at == at);
        if is_due {
            self.cancel(key);
        }
        is_due
    }

    pub(crate) fn clear(&mut self) {
        self.by_key.clear();
        self.by_time.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_deadline_per_key() {
        let join = "join";
        let mut timers = Deadlines::default();
        assert_eq!(timers.next_deadline(), Nanos::NEVER);
        timers.set(join, Nanos(5));
        timers.set("expiration", Nanos(7));
        timers.set(join, Nanos(9));
        assert_eq!(timers.next_deadline(), Nanos(7));
        assert_eq!(timers.due(Nanos(8)), [(Nanos(7), "expiration")]);
        assert!(!timers.take_due(Nanos(5), &join), "a replaced deadline does not fire");
        assert!(timers.take_due(Nanos(9), &join));
        assert!(!timers.is_set(&join));
        timers.cancel(&"expiration");
        assert_eq!(timers.next_deadline(), Nanos::NEVER);
        assert!(timers.by_key.is_empty());
    }

    #[test]
    fn only_the_longest_stall_postpones_a_deadline() {
        let at = |ms| Nanos::default().plus_ms(ms);
        let mut timers = Deadlines::default();
        timers.set("join", at(20_000));
        for (now_ms, stall_ms, expected_ms) in [
            (5_000, 4_000, 20_000),
            (15_000, 2_000, 22_000),
            (18_000, 2_000, 22_000),
            (21_000, 1_000, 22_000),
            (25_000, 4_000, 24_000),
            (100_000, 99_000, 100_000 + STALL_GRACE_MS),
        ] {
            timers.postpone(at(now_ms), stall_ms);
            assert_eq!(timers.next_deadline(), at(expected_ms), "at {now_ms} ms");
        }
        assert_eq!(timers.due(Nanos::NEVER).len(), 1);
    }
}
