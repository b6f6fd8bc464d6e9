//! The model of a compacted partition: which write of a key may be its latest one in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use millrace_formats::types::Offset;

/// A key of the compacted topic.
pub type Key = u64;

/// Numbers the writes of all keys in their order. Some of them are tombstones.
pub type Version = u64;

/// A key without records has this value.
const ABSENT: Version = 0;
/// One in this many writes is a tombstone.
const TOMBSTONE_INTERVAL: Version = 4;

/// Whether a write deletes its key.
pub const fn is_tombstone(version: Version) -> bool {
    version.is_multiple_of(TOMBSTONE_INTERVAL)
}

/// The records of a partition by offset.
pub type KeyedLog = BTreeMap<Offset, (Key, Version)>;

/// The expected latest write of each key.
#[derive(Debug, Default, Clone)]
pub struct ExpectedKeys {
    last_version: Version,
    /// The writes that can be the latest of a key.
    possible: BTreeMap<Key, BTreeSet<Version>>,
    /// The records that are known to be stored.
    log: KeyedLog,
}

impl ExpectedKeys {
    /// Records a write before it is sent.
    pub fn record_write(&mut self, key: Key) -> Version {
        self.last_version += 1;
        self.possible
            .entry(key)
            .or_insert_with(|| BTreeSet::from([ABSENT]))
            .insert(self.last_version);
        self.last_version
    }

    /// Records acknowledged writes, the first of them at `offset`. All earlier writes are before them in the log.
    pub fn record_ack(&mut self, offset: Offset, writes: &[(Key, Version)]) {
        for (offset, &(key, version)) in (offset..).zip(writes) {
            self.log.insert(offset, (key, version));
            self.possible.insert(key, BTreeSet::from([version]));
        }
    }

    /// Whether the latest write of every key is known, and with it the end of the log.
    pub fn is_settled(&self) -> bool {
        self.possible.values().all(|versions| versions.len() == 1)
    }

    /// The offset after the last record that is known to be stored.
    pub fn end_offset(&self) -> Offset {
        self.log.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    /// Records a truncation before it is requested. Afterwards the log ends somewhere in this range, where a batch begins. A key
    /// whose latest record is removed has the record before that, unless the cleaner has removed it.
    pub fn record_truncation(&mut self, ends: RangeInclusive<Offset>) {
        let (first, last) = ends.into_inner();
        for (key, _) in self.log.range(first..).map(|(_, record)| *record) {
            let is_same = |(_, (other, _)): &(&Offset, &(Key, Version))| *other == key;
            let earlier = self.log.range(..first).rev().find(is_same);
            let earlier = earlier.into_iter().chain(self.log.range(first..last).filter(is_same));
            let possible = self.possible.entry(key).or_default();
            possible.insert(ABSENT);
            possible.extend(earlier.map(|(_, (_, version))| *version));
        }
    }

    /// Records that any writes may have been lost.
    pub fn record_loss(&mut self) {
        self.possible.values_mut().for_each(|possible| possible.extend(ABSENT..=self.last_version));
    }

    /// Compares the whole log with the model.
    ///
    /// # Errors
    /// If a key has lost its latest write, or an old one has come back.
    pub fn check(&self, found: &KeyedLog) -> Result<(), String> {
        let latest = latest_versions(found);
        for key in self.possible.keys().chain(latest.keys()) {
            let version = latest.get(key).copied().unwrap_or(ABSENT);
            let possible = self.possible.get(key).cloned().unwrap_or_default();
            let is_deleted = |version: &Version| is_tombstone(*version);
            if !possible.contains(&version)
                && (version != ABSENT || !possible.iter().any(is_deleted))
            {
                return Err(format!(
                    "compacted topic: the latest write of key {key} is {version}, expected one of {possible:?} (tombstones \
                    are divisible by {TOMBSTONE_INTERVAL}, {ABSENT} is a missing key)"
                ));
            }
        }
        Ok(())
    }

    /// Adopts the content of the log, which has been checked. No write may be in flight.
    pub fn settle(&mut self, found: KeyedLog) {
        let latest = latest_versions(&found);
        for (key, possible) in &mut self.possible {
            *possible = BTreeSet::from([latest.get(key).copied().unwrap_or(ABSENT)]);
        }
        self.log = found;
    }
}

fn latest_versions(log: &KeyedLog) -> BTreeMap<Key, Version> {
    log.values().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes 1 to 5; write 4, a tombstone, and write 5 are not acknowledged.
    fn keys() -> ExpectedKeys {
        let mut keys = ExpectedKeys::default();
        for key in [7, 8, 7] {
            let version = keys.record_write(key);
            keys.record_ack(version.cast_signed(), &[(key, version)]);
        }
        assert!(keys.is_settled());
        keys.record_write(8);
        keys.record_write(9);
        keys
    }

    #[test]
    fn lost_and_returned_keys_are_detected() {
        let keys = keys();
        let check = |log: &[(Offset, (Key, Version))]| keys.check(&log.iter().copied().collect());
        for log in [
            &[(1, (7, 1)), (2, (8, 2)), (3, (7, 3))][..],
            &[(2, (8, 2)), (3, (7, 3)), (5, (9, 5))],
            &[(3, (7, 3)), (4, (8, 4))],
            &[(3, (7, 3))],
        ] {
            check(log).unwrap();
        }
        for log in [&[(2, (8, 2))][..], &[(1, (7, 1)), (2, (8, 2))], &[(3, (7, 3)), (6, (1, 6))]] {
            check(log).unwrap_err();
        }
    }

    #[test]
    fn a_truncated_key_has_its_previous_write_or_none() {
        let mut keys = keys();
        keys.settle(BTreeMap::from([(1, (7, 1)), (2, (8, 2)), (3, (7, 3))]));
        keys.record_truncation(3..=3);
        for log in [&[(1, (7, 1)), (2, (8, 2))][..], &[(2, (8, 2))], &[(2, (8, 2)), (3, (7, 3))]] {
            keys.check(&log.iter().copied().collect()).unwrap();
        }
        keys.check(&BTreeMap::from([(1, (7, 1))])).unwrap_err();
    }
}
