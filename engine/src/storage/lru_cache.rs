//! A map of limited size that evicts the least recently used entries.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

#[derive(Debug)]
struct Entry<V> {
    value: V,
    weight: usize,
    last_used: u64,
}

/// Limits the total weight of its entries. The weight is a size in bytes, or 1 to limit their number.
#[derive(Debug)]
pub struct LruCache<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    by_last_used: BTreeMap<u64, K>,
    weight: usize,
    weight_max: usize,
    clock: u64,
}

impl<K: Ord + Clone, V: Clone> LruCache<K, V> {
    pub fn new(weight_max: usize) -> Self {
        let (entries, by_last_used) = (BTreeMap::new(), BTreeMap::new());
        Self { entries, by_last_used, weight: 0, weight_max, clock: 0 }
    }

    /// Returns a clone of an entry and marks it as used.
    pub fn get(&mut self, key: &K) -> Option<V> {
        let entry = self.entries.get_mut(key)?;
        if entry.last_used != self.clock {
            self.by_last_used.remove(&entry.last_used);
            self.clock += 1;
            entry.last_used = self.clock;
            self.by_last_used.insert(self.clock, key.clone());
        }
        Some(entry.value.clone())
    }

    /// Inserts or replaces an entry, and evicts others until the total weight is within the limit. An entry
    /// that exceeds the limit by itself is evicted, too.
    pub fn insert(&mut self, key: K, value: V, weight: usize) {
        self.remove(&key);
        self.clock += 1;
        self.by_last_used.insert(self.clock, key.clone());
        self.entries.insert(key, Entry { value, weight, last_used: self.clock });
        self.weight += weight;
        self.shrink_to(self.weight_max);
    }

    /// Evicts entries until their total weight is at most `weight`.
    pub fn shrink_to(&mut self, weight: usize) {
        while self.weight > weight
            && let Some((_, oldest)) = self.by_last_used.pop_first()
        {
            if let Some(entry) = self.entries.remove(&oldest) {
                self.weight -= entry.weight;
            }
        }
    }

    /// Returns a clone of the entry that would be evicted next, without marking it as used.
    pub fn least_recently_used(&self) -> Option<(K, V)> {
        let (_, key) = self.by_last_used.first_key_value()?;
        Some((key.clone(), self.entries.get(key)?.value.clone()))
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let entry = self.entries.remove(key)?;
        self.by_last_used.remove(&entry.last_used);
        self.weight -= entry.weight;
        Some(entry.value)
    }

    pub fn remove_range(&mut self, range: impl RangeBounds<K>) {
        let keys: Vec<K> = self.entries.range(range).map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.remove(&key);
        }
    }

    /// The entries in a range, which are not marked as used.
    pub fn range(&self, range: impl RangeBounds<K>) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.entries.range(range).map(|(key, entry)| (key, &entry.value))
    }

    pub fn weight(&self) -> usize {
        self.weight
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_entries_are_evicted() {
        let mut cache = LruCache::new(3);
        for key in 0..3 {
            cache.insert(key, key * 10, 1);
        }
        assert_eq!(cache.get(&0), Some(0));
        cache.insert(3, 30, 1);
        assert_eq!(cache.get(&1), None);
        assert_eq!((cache.get(&0), cache.get(&2), cache.get(&3)), (Some(0), Some(20), Some(30)));
        cache.insert(4, 40, 2);
        assert_eq!(cache.len(), 2);
        cache.remove_range(3..=4);
        assert_eq!(cache.len(), 0);
        cache.insert(9, 9, 4);
        assert_eq!(cache.len(), 0);
        cache.insert(9, 9, 3);
        cache.insert(9, 8, 1);
        assert_eq!((cache.get(&9), cache.weight), (Some(8), 1));
    }
}
