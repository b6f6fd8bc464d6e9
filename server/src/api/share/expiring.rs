//! A set whose keys expire. Finding the expired ones does not visit the others.

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::Nanos;

pub(super) struct Expiring<K> {
    ends: BTreeMap<K, Nanos>,
    by_end: BTreeSet<(Nanos, K)>,
}

impl<K> Default for Expiring<K> {
    fn default() -> Self {
        Self { ends: BTreeMap::new(), by_end: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> Expiring<K> {
    /// Includes the keys that have expired since the last [`Self::expire`].
    pub const fn ends(&self) -> &BTreeMap<K, Nanos> {
        &self.ends
    }

    pub fn insert(&mut self, key: K, end: Nanos) {
        self.remove(&key);
        self.by_end.insert((end, key.clone()));
        self.ends.insert(key, end);
    }

    pub fn remove(&mut self, key: &K) {
        if let Some((key, end)) = self.ends.remove_entry(key) {
            self.by_end.remove(&(end, key));
        }
    }

    pub fn expire(&mut self, now: Nanos) {
        while self.by_end.first().is_some_and(|(end, _)| *end <= now)
            && let Some((_, key)) = self.by_end.pop_first()
        {
            self.ends.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_end_of_a_key_counts() {
        let mut set = Expiring::default();
        for (key, end) in [("extended", 1), ("expired", 2), ("removed", 9), ("extended", 3)] {
            set.insert(key, Nanos(end));
        }
        set.remove(&"removed");
        set.expire(Nanos(2));
        assert_eq!(set.ends, BTreeMap::from([("extended", Nanos(3))]));
        assert_eq!(set.by_end.len(), 1);
    }
}
