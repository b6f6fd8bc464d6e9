//! The log directories of a broker. Each has shards of its own.

use std::sync::Arc;

use millrace_formats::types::{NodeId, ShardId, Uuid};

use super::topics::{DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, PartitionImage};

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

    pub(super) const fn node_id(&self) -> NodeId {
        self.node_id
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
}

#[cfg(test)]
mod tests {
    use super::*;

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
            (crate::topics::DIRECTORY_LOST, None, None),
        ] {
            assert_eq!((both.index_of(id), one.index_of(id)), (of_both, of_one), "{id}");
            assert_eq!(LogDirs::default().index_of(id), Some(0));
        }
    }
}
