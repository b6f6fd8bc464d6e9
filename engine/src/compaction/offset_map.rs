//! The latest offset of each key, in a fixed amount of memory.

use std::hash::{DefaultHasher, Hasher};

use millrace_formats::types::Offset;

use super::KeyIndex;

/// Size of an entry. It is the same as in Apache Kafka, so that maps of the same size hold the same number of keys.
pub const ENTRY_BYTES: usize = 24;

/// A hash of the key, and the offset plus one. A free entry has only zeros.
type Entry = [u64; 3];

/// Maps keys to offsets. An entry has only a hash of its key. The hash has 128 bits and depends on a random seed, so that clients
/// cannot choose two keys with the same hash.
#[derive(Debug)]
pub struct OffsetMap {
    /// An entry is in the place that its hash selects, or else in the next free one.
    entries: Vec<Entry>,
    len: usize,
    len_max: usize,
    seed: u128,
    latest_offset: Offset,
}

impl OffsetMap {
    /// Creates a map of at most `bytes_max` bytes, which accepts keys until it is full by the factor `load_factor`. It is
    /// smaller if there are at most `keys` keys. `latest_offset` is the last offset before the records to be added.
    #[must_use]
    pub fn new(
        bytes_max: usize,
        load_factor: f64,
        keys: u64,
        seed: u128,
        latest_offset: Offset,
    ) -> Self {
        let load_factor = load_factor.clamp(0.01, 1.0);
        let needed = (keys as f64 / load_factor).ceil() as usize;
        let count = (bytes_max / ENTRY_BYTES).min(needed.saturating_add(1)).max(2);
        // A search ends at a free entry, so there must be one.
        let len_max = ((count as f64 * load_factor) as usize).clamp(1, count - 1);
        Self { entries: vec![[0; 3]; count], len: 0, len_max, seed, latest_offset }
    }

    /// The latest offset of a key, if the map has the key.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Offset> {
        let entry = self.entries.get(self.find(self.hash(key)))?;
        Some(entry[2].checked_sub(1)? as Offset)
    }

    /// The last offset that the map covers. Records after it are kept.
    #[must_use]
    pub const fn latest_offset(&self) -> Offset {
        self.latest_offset
    }

    /// The place of an entry, or the free one where it would be.
    fn find(&self, hash: [u64; 2]) -> usize {
        let count = self.entries.len();
        let mut at = ((u128::from(hash[0]) * count as u128) >> 64) as usize;
        while let Some(entry) = self.entries.get(at) {
            if entry[2] == 0 || (entry[0], entry[1]) == (hash[0], hash[1]) {
                break;
            }
            at = if at + 1 == count { 0 } else { at + 1 };
        }
        at
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        let seeds = [self.seed as u64, (self.seed >> 64) as u64];
        seeds.map(|seed| {
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(seed);
            hasher.write(key);
            hasher.finish()
        })
    }
}

impl KeyIndex for OffsetMap {
    fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        if self.len >= self.len_max {
            return false;
        }
        let hash = self.hash(key);
        let at = self.find(hash);
        if let Some(entry) = self.entries.get_mut(at) {
            self.len += usize::from(entry[2] == 0);
            *entry = [hash[0], hash[1], offset as u64 + 1];
        }
        self.latest_offset = offset;
        true
    }

    fn advance(&mut self, offset: Offset) {
        self.latest_offset = self.latest_offset.max(offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_offset_of_a_key_counts() {
        let mut map = OffsetMap::new(1 << 20, 0.9, 1_000, 7, -1);
        for offset in 0..1_000_i64 {
            assert!(map.insert(&(offset % 300).to_be_bytes(), offset));
        }
        for key in 0..300_i64 {
            let latest = (0..1_000).rev().find(|offset| offset % 300 == key);
            assert_eq!(map.get(&key.to_be_bytes()), latest);
        }
        assert_eq!((map.get(b"other"), map.latest_offset()), (None, 999));
    }

    #[test]
    fn a_full_map_accepts_no_record() {
        let mut map = OffsetMap::new(10 * ENTRY_BYTES, 0.9, u64::MAX, 7, -1);
        let accepted = (0..).take_while(|&offset: &i64| map.insert(&offset.to_be_bytes(), offset));
        assert_eq!(accepted.count(), 9);
        assert!(!map.insert(&0_i64.to_be_bytes(), 9), "as in Kafka, known keys count too");
        assert_eq!((map.latest_offset(), map.get(&0_i64.to_be_bytes())), (8, Some(0)));
    }

    #[test]
    fn a_map_for_few_keys_is_small() {
        let mut map = OffsetMap::new(1 << 30, 0.9, 100, 7, -1);
        assert!(map.entries.len() < 120);
        assert!((0..100_i64).all(|offset| map.insert(&offset.to_be_bytes(), offset)));
    }
}
