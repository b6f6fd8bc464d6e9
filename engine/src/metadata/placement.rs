//! Assigns partitions to shards. Every log directory has shards of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::splitmix;

use super::image::MetadataImage;
use super::topics::{DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, PartitionImage, Topics};
use crate::types::{NodeId, ShardId, TopicId, TopicPartition, Uuid};

/// The log directories of this broker in the order of `log.dirs`.
///
/// With `D` directories, the one at index `d` belongs to the shards `d`, `d + D`, `d + 2D` and so
/// on. A slow or failed disk therefore affects only its own shards. The metadata log is in the
/// first directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogDirs {
    node_id: NodeId,
    /// The ids of the directories; `None` for one that failed at start-up. An empty list stands for
    /// a single directory with any id.
    ids: Arc<[Option<Uuid>]>,
}

impl LogDirs {
    /// The log directories of the broker `node_id`.
    #[must_use]
    pub fn new(node_id: NodeId, ids: Vec<Option<Uuid>>) -> Self {
        Self { node_id, ids: Arc::from(ids) }
    }

    /// The number of log directories.
    #[must_use]
    pub fn count(&self) -> usize {
        self.ids.len().max(1)
    }

    /// The id of the directory at an index; `None` if it failed at start-up.
    #[must_use]
    pub fn id(&self, index: usize) -> Option<Uuid> {
        self.ids.get(index).copied().flatten()
    }

    /// The ids of the directories that did not fail at start-up.
    pub fn available(&self) -> impl Iterator<Item = Uuid> {
        self.ids.iter().copied().flatten()
    }

    /// The directories among `online` for new replicas: those whose indexes are not in `cordoned` (KIP-1066). The controllers choose this
    /// broker only if there is one, but it may have been cordoned since.
    #[must_use]
    pub fn uncordoned(&self, online: Vec<Uuid>, cordoned: &[usize]) -> Vec<Uuid> {
        let is_cordoned = |id: &Uuid| cordoned.iter().any(|index| self.id(*index) == Some(*id));
        if online.iter().all(is_cordoned) {
            return online;
        }
        online.into_iter().filter(|id| !is_cordoned(id)).collect()
    }

    /// Whether this broker has a directory with this id.
    #[must_use]
    pub fn contains(&self, id: Uuid) -> bool {
        self.available().any(|known| known == id)
    }

    /// The index of the directory that a shard writes to.
    #[must_use]
    pub fn index_for_shard(&self, shard: ShardId) -> usize {
        usize::from(shard) % self.count()
    }

    /// The first of the shards that write to the same directory as this one.
    #[must_use]
    pub fn first_shard_beside(&self, shard: ShardId) -> ShardId {
        ShardId::try_from(self.index_for_shard(shard)).unwrap_or(shard)
    }

    /// If this shard is the first of its directory, the others among `shards` that write to it.
    pub fn guests_of(&self, host: ShardId, shards: u16) -> impl Iterator<Item = ShardId> {
        (0..shards).filter(move |shard| *shard != host && self.first_shard_beside(*shard) == host)
    }

    /// Looks up the index of a directory by its id; `None` if it is missing or failed at start-up.
    ///
    /// Partitions without an assigned directory are in the first one. If any directory is
    /// unavailable they might be there, so the result is `None`.
    #[must_use]
    pub fn index_of(&self, id: Uuid) -> Option<usize> {
        let known = self.ids.iter().position(|known| *known == Some(id));
        let is_unassigned = id == DIRECTORY_MIGRATING || id == DIRECTORY_UNASSIGNED;
        let is_first =
            self.ids.is_empty() || (is_unassigned && self.ids.iter().all(Option::is_some));
        known.or_else(|| is_first.then_some(0))
    }

    /// Looks up the index of the directory with this broker's replica of a partition, like
    /// [`index_of`](Self::index_of).
    #[must_use]
    pub fn index_for_partition(&self, partition: &PartitionImage) -> Option<usize> {
        self.index_of(partition.directory_on(self.node_id).unwrap_or(DIRECTORY_UNASSIGNED))
    }

    /// The shard that owns the partition `at`, out of `shards`. Partitions whose directory is
    /// unavailable belong to the shards of the first one.
    #[must_use]
    pub fn shard_for(&self, image: &MetadataImage, at: TopicPartition, shards: u16) -> ShardId {
        if self.ids.len() < 2 || at.topic_id == TopicId::METADATA_TOPIC {
            return shard_of(at, shards);
        }
        let index =
            image.topics.partition(at).and_then(|partition| self.index_for_partition(partition));
        self.shard_in_dir(index.unwrap_or(0), at, shards)
    }

    /// The shard that owns the partition `at` among those of the directory at `index`.
    #[must_use]
    pub fn shard_in_dir(&self, index: usize, at: TopicPartition, shards: u16) -> ShardId {
        let count = u16::try_from(self.count()).unwrap_or(u16::MAX);
        let index = u16::try_from(index).unwrap_or(u16::MAX).min(count - 1);
        let own = shards.saturating_sub(index).div_ceil(count);
        index + count * shard_of(at, own)
    }
}

/// The number of replicas in each log directory, including those just assigned.
pub(super) struct LogDirLoads<'a> {
    topics: &'a Topics,
    assigned: BTreeMap<Uuid, usize>,
}

impl<'a> LogDirLoads<'a> {
    pub(super) const fn new(topics: &'a Topics) -> Self {
        Self { topics, assigned: BTreeMap::new() }
    }

    /// Counts a replica that the metadata do not have in this directory yet.
    pub(super) fn add(&mut self, dir: Uuid) {
        *self.assigned.entry(dir).or_default() += 1;
    }

    /// Chooses the directory with the fewest replicas for a new one, as a Kafka broker does. The first of several such directories
    /// wins. Returns `None` if there are no directories.
    pub(super) fn choose(&mut self, dirs: impl Iterator<Item = Uuid>) -> Option<Uuid> {
        let load = |dir: &Uuid| {
            let assigned = self.assigned.get(dir).copied().unwrap_or_default();
            self.topics.replicas_in_dir(*dir) + assigned
        };
        let chosen = dirs.min_by_key(load)?;
        self.add(chosen);
        Some(chosen)
    }
}

/// The shard that owns the partition `at`, out of `shards`, with a single log directory.
///
/// The result depends only on the arguments, so partitions stay on their shards as long as the
/// number of shards does not change. Consecutive partitions of a topic are on consecutive shards.
/// The first shard of a topic is a hash of the topic id, which spreads topics with few partitions.
/// The metadata log is on shard 0, like the controller.
#[must_use]
pub fn shard_of(at: TopicPartition, shards: u16) -> ShardId {
    let shards = u64::from(shards.max(1));
    if at.topic_id == TopicId::METADATA_TOPIC {
        return 0;
    }
    let index = u64::from(at.partition.unsigned_abs());
    let shard = (hash_topic_id(at.topic_id) % shards + index % shards) % shards;
    // This fits, because it is less than `shards`.
    shard as ShardId
}

/// Hashes both halves of an id with the finalizer of SplitMix64.
const fn hash_topic_id(id: TopicId) -> u64 {
    splitmix::mix((id.0 >> 64) as u64 ^ (id.0 as u64).rotate_left(32))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::Uuid;

    proptest! {
        #[test]
        fn consecutive_partitions_are_spread_evenly(
            id: u128, first in 0..100_000_i32, shards in 1..64_u16,
        ) {
            let at = |partition| shard_of(TopicPartition { topic_id: Uuid(id), partition }, shards);
            if Uuid(id) != Uuid::METADATA_TOPIC {
                let mut counts = vec![0; usize::from(shards)];
                for i in 0..i32::from(shards) {
                    counts[usize::from(at(first + i))] += 1;
                }
                prop_assert!(counts.iter().all(|&count| count == 1));
            }
            prop_assert!(at(i32::MIN) < shards);
        }
    }

    #[test]
    fn each_log_dir_has_its_own_shards() {
        for (count, shards) in [(1, 1), (1, 4), (2, 2), (2, 3), (3, 8), (5, 5)] {
            let ids = (0..).take(count).map(|index| Some(Uuid(1_000 + index))).collect();
            let log_dirs = LogDirs::new(1, ids);
            for (index, n) in (0..count).flat_map(|index| (0..100_u16).map(move |n| (index, n))) {
                let topic_id = Uuid(u128::from(n) << 64 | 7);
                let at = TopicPartition { topic_id, partition: i32::from(n % 3) };
                let shard = log_dirs.shard_in_dir(index, at, shards);
                assert!(shard < shards, "{shard} of {shards}");
                assert_eq!(log_dirs.index_for_shard(shard), index);
                if count == 1 {
                    assert_eq!(shard, shard_of(at, shards));
                }
            }
        }
    }

    #[test]
    fn unavailable_log_dirs_have_no_index() {
        let both = LogDirs::new(1, vec![Some(Uuid(500)), Some(Uuid(501))]);
        let one = LogDirs::new(1, vec![Some(Uuid(500)), None]);
        for (id, of_both, of_one) in [
            (Uuid(500), Some(0), Some(0)),
            (Uuid(501), Some(1), None),
            (Uuid(502), None, None),
            (DIRECTORY_UNASSIGNED, Some(0), None),
            (DIRECTORY_MIGRATING, Some(0), None),
            (crate::metadata::topics::DIRECTORY_LOST, None, None),
        ] {
            assert_eq!((both.index_of(id), one.index_of(id)), (of_both, of_one), "{id}");
            assert_eq!(LogDirs::default().index_of(id), Some(0));
        }
    }

    #[test]
    fn single_partition_topics_are_spread() {
        for shards in [2, 3, 8] {
            let mut counts = vec![0; usize::from(shards)];
            for i in 0..10_000_u128 {
                let random = i.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c834);
                if let Some(topic_id) = Uuid::from_random(random) {
                    let at = TopicPartition { topic_id, partition: 0 };
                    counts[usize::from(shard_of(at, shards))] += 1;
                }
            }
            let mean = 10_000 / usize::from(shards);
            assert!(counts.iter().all(|&count| count > mean * 9 / 10), "{counts:?}");
        }
    }

    #[test]
    fn placement_does_not_change_between_releases() {
        // After a change, WAL entries would be replayed on shards that do not own their partitions.
        let at = |id, partition| TopicPartition { topic_id: Uuid(id), partition };
        let shards: Vec<_> = (0..4).map(|p| shard_of(at(0x1234_5678 << 64 | 99, p), 4)).collect();
        assert_eq!(shards, [3, 0, 1, 2]);
        assert_eq!(shard_of(at(1, 0), 8), 0);
        assert_eq!(shard_of(at(7, 5), 1), 0);
        assert_eq!(shard_of(at(7, 5), 0), 0);
    }
}
