//! What must hold between two iterations of a shard. Builds with debug assertions check it after each one.

use super::{PartitionState, PendingAppend, Shard};
use crate::partition::Partition;

impl Shard {
    /// # Panics
    /// If the parts of the shard's state contradict each other.
    pub(super) fn assert_invariants(&self) {
        let producer_bytes: usize =
            self.open_partitions().map(|it| it.producers.memory_bytes()).sum();
        assert_eq!(
            self.memory.producers.bytes(),
            producer_bytes,
            "all producers are accounted for"
        );
        let (mut tail_bytes, mut dirty) = (0, self.commits.dirty().peekable());
        for (id, state) in self.partitions.iter() {
            let is_to_commit = dirty.next_if_eq(id).is_some();
            let PartitionState::Open(partition) = state else {
                assert!(!is_to_commit, "{id:?} is to be committed, but not open");
                continue;
            };
            assert_eq!(partition.id, *id);
            tail_bytes += partition.memory_bytes();
            self.assert_partition(partition, is_to_commit);
        }
        assert_eq!(dirty.next(), None, "a partition that is to be committed exists");
        assert_eq!(self.memory.bytes(), tail_bytes, "all memory of tails is accounted for");
        for id in self.commits.pinning_wal().chain(self.full_disk.blocked()) {
            let is_kept = || self.directory_removals.quarantining().contains(&id);
            assert!(
                self.partitions.contains_key(&id) || is_kept(),
                "{id:?} is gone, but not forgotten"
            );
        }
        for id in self.coordinators.partitions() {
            let is_led = self.partition(id).is_some_and(Partition::is_leader);
            assert!(is_led, "{id:?} has a coordinator, but is not led here");
        }
        for id in self.truncations.partitions() {
            assert!(self.is_opening(id), "{id:?} is being truncated, but not closed");
        }
    }

    fn assert_partition(&self, partition: &Partition<PendingAppend>, is_to_commit: bool) {
        let id = partition.id;
        // A blocked partition is added again when its retried write ends.
        let is_stuck = self.is_offline || self.full_disk.blocks(id) || !partition.can_write();
        assert!(
            !partition.is_dirty() || is_to_commit || is_stuck,
            "appends to {id:?} are never committed"
        );
        assert!(
            !partition.acks.has_ready(&partition.offsets) || self.is_offline,
            "{id:?} withholds an acknowledgement"
        );
        if let Some(image) = self.image.topics.partition(id) {
            assert_eq!(partition.leader_epoch, image.leader_epoch, "the leader epoch of {id:?}");
            let is_leader = image.leader == self.settings.node_id;
            assert!(is_leader || !partition.is_leader(), "{id:?} has another leader");
        }
    }
}
