//! The latest offset of each key, in a fixed amount of memory.

use std::hint::black_box;

use millrace_formats::types::Offset;
use siphasher::sip128::SipHasher13;

use super::{GROUP_KEYS, KeyIndex};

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
    hasher: SipHasher13,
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
        let hasher = SipHasher13::new_with_key(&seed.to_be_bytes());
        Self { entries: vec![[0; 3]; count], len: 0, len_max, hasher, latest_offset }
    }

    /// The latest offsets of up to [`GROUP_KEYS`] keys, as far as the map has them.
    #[must_use]
    pub fn get<'a>(
        &self,
        keys: impl ExactSizeIterator<Item = &'a [u8]>,
    ) -> [Option<Offset>; GROUP_KEYS] {
        let (mut offsets, count) = ([None; GROUP_KEYS], keys.len());
        for (offset, hash) in offsets.iter_mut().zip(self.prefetch(keys)).take(count) {
            *offset = self.entries[self.find(hash)][2].checked_sub(1).map(|it| it as Offset);
        }
        offsets
    }

    /// The last offset that the map covers. Records after it are kept.
    #[must_use]
    pub const fn latest_offset(&self) -> Offset {
        self.latest_offset
    }

    /// The place of an entry, or the free one where it would be.
    fn find(&self, hash: [u64; 2]) -> usize {
        let count = self.entries.len();
        let mut at = self.home(hash);
        while let Some(entry) = self.entries.get(at) {
            if entry[2] == 0 || (entry[0], entry[1]) == (hash[0], hash[1]) {
                break;
            }
            at = if at + 1 == count { 0 } else { at + 1 };
        }
        at
    }

    fn home(&self, hash: [u64; 2]) -> usize {
        ((u128::from(hash[0]) * self.entries.len() as u128) >> 64) as usize
    }

    /// Hashes keys, and reads their places. No branch depends on these reads, so their cache misses overlap.
    fn prefetch<'a>(
        &self,
        keys: impl ExactSizeIterator<Item = &'a [u8]>,
    ) -> [[u64; 2]; GROUP_KEYS] {
        let mut all = [[0; 2]; GROUP_KEYS];
        let hashes = &mut all[..keys.len()];
        for (hash, key) in hashes.iter_mut().zip(keys) {
            *hash = self.hasher.hash(key).as_u64().into();
        }
        for hash in hashes {
            let at = self.home(*hash);
            // Most searches end within a few entries.
            black_box((self.entries[at][0], self.entries.get(at + 2).map(|entry| entry[2])));
        }
        all
    }
}

impl KeyIndex for OffsetMap {
    fn insert(&mut self, records: &[(&[u8], Offset)]) -> bool {
        let hashes = self.prefetch(records.iter().map(|(key, _)| *key));
        for (hash, (_, offset)) in hashes.into_iter().zip(records) {
            if self.len >= self.len_max {
                return false;
            }
            let at = self.find(hash);
            self.len += usize::from(self.entries[at][2] == 0);
            self.entries[at] = [hash[0], hash[1], *offset as u64 + 1];
            self.latest_offset = *offset;
        }
        true
    }

    fn advance(&mut self, offset: Offset) {
        self.latest_offset = self.latest_offset.max(offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert(map: &mut OffsetMap, key: i64, offset: Offset) -> bool {
        map.insert(&[(&key.to_be_bytes(), offset)])
    }

    fn get(map: &OffsetMap, key: i64) -> Option<Offset> {
        map.get([&key.to_be_bytes()[..]].into_iter())[0]
    }

    #[test]
    fn the_latest_offset_of_a_key_counts() {
        let mut map = OffsetMap::new(1 << 20, 0.9, 1_000, 7, -1);
        for offset in 0..1_000_i64 {
            assert!(insert(&mut map, offset % 300, offset));
        }
        for key in 0..300_i64 {
            let latest = (0..1_000).rev().find(|offset| offset % 300 == key);
            assert_eq!(get(&map, key), latest);
        }
        assert_eq!((get(&map, 300), map.latest_offset()), (None, 999));
    }

    #[test]
    fn a_full_map_accepts_no_record() {
        let mut map = OffsetMap::new(10 * ENTRY_BYTES, 0.9, u64::MAX, 7, -1);
        let keys = Vec::from_iter((0..20).map(i64::to_be_bytes));
        assert!(!map.insert(&Vec::from_iter(keys.iter().map(|key| &key[..]).zip(0..))));
        assert!(!insert(&mut map, 0, 9), "as in Kafka, known keys count too");
        assert_eq!((map.latest_offset(), get(&map, 0), get(&map, 9)), (8, Some(0), None));
    }

    #[test]
    fn a_map_for_few_keys_is_small() {
        let mut map = OffsetMap::new(1 << 30, 0.9, 100, 7, -1);
        assert!(map.entries.len() < 120);
        assert!((0..100_i64).all(|offset| insert(&mut map, offset, offset)));
    }
}
