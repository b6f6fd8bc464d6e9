//! Offsets that were committed in a transaction, until the marker that ends the transaction arrives.
//!
//! Of several commits of one partition, the one that is last in the log wins, whenever the markers arrive. Compaction keeps that
//! record, so any other rule would make the result depend on whether the log has been compacted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_formats::types::ProducerId;

use super::GroupId;
use super::offsets::OffsetKey;
use super::record::StoredOffset;

/// The offsets of all open transactions of a coordinator.
#[derive(Debug, Default)]
pub(super) struct TransactionalOffsets {
    /// The commits of each partition in log order, at most one per producer. No list is empty.
    commits: BTreeMap<OffsetKey, Vec<OpenCommit>>,
    /// The partitions for which each producer has a commit. No set is empty.
    by_producer: BTreeMap<ProducerId, BTreeSet<OffsetKey>>,
    /// The sum of [`commit_bytes`].
    bytes: usize,
}

#[derive(Debug)]
struct OpenCommit {
    producer_id: ProducerId,
    value: StoredOffset,
    /// Whether a later record of the log has taken effect.
    is_superseded: bool,
}

/// The estimated memory of an offset in an open transaction.
pub(super) fn commit_bytes((group_id, topic, _): &OffsetKey, value: &StoredOffset) -> usize {
    768 + group_id.len() + topic.len() + value.metadata.len()
}

impl TransactionalOffsets {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of open transactions that have an offset for a partition.
    pub(super) fn count(&self, key: &OffsetKey) -> usize {
        self.commits.get(key).map_or(0, Vec::len)
    }

    /// Adds an offset to the transaction of a producer.
    pub(super) fn add(&mut self, producer_id: ProducerId, key: OffsetKey, value: StoredOffset) {
        let commits = self.commits.entry(key.clone()).or_default();
        for replaced in commits.extract_if(.., |commit| commit.producer_id == producer_id) {
            self.bytes -= commit_bytes(&key, &replaced.value);
        }
        self.bytes += commit_bytes(&key, &value);
        commits.push(OpenCommit { producer_id, value, is_superseded: false });
        self.by_producer.entry(producer_id).or_default().insert(key);
    }

    /// An offset was committed outside of transactions. The partition stays unstable until they end.
    pub(super) fn supersede(&mut self, key: &OffsetKey) {
        for commit in self.commits.get_mut(key).into_iter().flatten() {
            commit.is_superseded = true;
        }
    }

    /// A tombstone removes a partition from all transactions.
    pub(super) fn remove(&mut self, key: &OffsetKey) {
        for OpenCommit { producer_id, value, .. } in self.commits.remove(key).into_iter().flatten()
        {
            self.bytes -= commit_bytes(key, &value);
            let Some(keys) = self.by_producer.get_mut(&producer_id) else { continue };
            keys.remove(key);
            if keys.is_empty() {
                self.by_producer.remove(&producer_id);
            }
        }
    }

    /// Ends the transaction of a producer, and returns the offsets that take effect.
    pub(super) fn end(
        &mut self,
        producer_id: ProducerId,
        is_commit: bool,
    ) -> Vec<(OffsetKey, StoredOffset)> {
        let keys = self.by_producer.remove(&producer_id).into_iter().flatten();
        keys.filter_map(|key| {
            let commits = self.commits.get_mut(&key)?;
            let index = commits.iter().position(|commit| commit.producer_id == producer_id)?;
            let ended = commits.remove(index);
            self.bytes -= commit_bytes(&key, &ended.value);
            let takes_effect = is_commit && !ended.is_superseded;
            for earlier in commits.iter_mut().take(index) {
                earlier.is_superseded |= takes_effect;
            }
            if commits.is_empty() {
                self.commits.remove(&key);
            }
            takes_effect.then_some((key, ended.value))
        })
        .collect()
    }

    /// Whether an open transaction has an offset for the partition.
    pub(super) fn contains(&self, group_id: &str, topic: &str, partition: i32) -> bool {
        !self.commits.is_empty()
            && self.commits.contains_key(&(group_id.into(), topic.into(), partition))
    }

    /// The offsets of a group, ordered by topic and partition.
    pub(super) fn of_group(
        &self,
        group_id: &str,
    ) -> impl Iterator<Item = (&OffsetKey, &StoredOffset)> {
        let first = || (GroupId::from(group_id), Arc::<str>::from(""), i32::MIN);
        let rest = (!self.commits.is_empty()).then(|| self.commits.range(first()..));
        let of_group = rest.into_iter().flatten().take_while(move |(key, _)| *key.0 == *group_id);
        of_group.flat_map(|(key, commits)| commits.iter().map(move |commit| (key, &commit.value)))
    }

    /// The groups that have offsets in open transactions.
    pub(super) fn groups(&self) -> BTreeSet<&GroupId> {
        self.commits.keys().map(|(group_id, ..)| group_id).collect()
    }
}
