//! The replicas that have left the ISR of a partition whose leader has not been heard since.
//!
//! When all brokers fail at once, the controller still removes them one after the other, and the first ones look like stale replicas. But no
//! leader has committed records without them. This is not in the log, so the next active controller takes them for stale.

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::{NodeId, Offset, TopicPartition};

use crate::MetadataImage;
use crate::delta::MetadataUpdate;
use crate::topics::{NO_LEADER, PartitionImage};

#[derive(Debug, Default)]
pub struct Departures {
    /// The replicas, each with the offset of the metadata in which it has left.
    by_partition: BTreeMap<TopicPartition, BTreeMap<NodeId, Offset>>,
    /// For each leader, the partitions that its next heartbeat may remove from here.
    by_leader: BTreeMap<NodeId, BTreeSet<TopicPartition>>,
    /// The offset of the last registration with which a broker may have lost records.
    losses: BTreeMap<NodeId, Offset>,
}

impl Departures {
    pub fn on_change(&mut self, before: &MetadataImage, update: &MetadataUpdate) {
        for changed in update.delta.partitions_changed() {
            let (id, partition) = (changed.id(), changed.partition);
            let was_in_sync = before.topics.partition(id).into_iter().flat_map(|it| &it.isr);
            for replica in was_in_sync.filter(|it| !partition.isr.contains(it)) {
                let replicas = self.by_partition.entry(id).or_default();
                replicas.insert(*replica, update.image.provenance.offset);
            }
            if may_commit(partition) && self.by_partition.contains_key(&id) {
                self.by_leader.entry(partition.leader).or_default().insert(id);
            }
        }
        for deleted in update.delta.partitions_deleted() {
            self.by_partition.remove(&deleted.id());
        }
        // A broker that registers again counts as one that has lost records.
        if let Some(cluster) = &update.delta.cluster {
            self.by_leader.retain(|id, _| cluster.brokers.contains_key(id));
            self.losses.retain(|id, _| cluster.brokers.contains_key(id));
        }
    }

    pub(super) fn on_heartbeat(&mut self, image: &MetadataImage, broker: NodeId) {
        for id in self.by_leader.remove(&broker).unwrap_or_default() {
            if image.topics.partition(id).is_some_and(|it| it.leader == broker && may_commit(it)) {
                self.by_partition.remove(&id);
            }
        }
    }

    #[cfg(test)]
    pub fn knows(&self, broker: NodeId) -> bool {
        self.by_leader.contains_key(&broker) || self.losses.contains_key(&broker)
    }

    /// A broker registers at this offset without a claim to have all of its records.
    pub(super) fn on_loss(&mut self, broker: NodeId, offset: Offset) {
        self.losses.insert(broker, offset);
    }

    /// Whether the replica has kept what it had when the partition was last known to commit records.
    pub(super) fn is_recent(&self, partition: TopicPartition, broker: NodeId) -> bool {
        let left_at = self.by_partition.get(&partition).and_then(|replicas| replicas.get(&broker));
        left_at > self.losses.get(&broker)
    }
}

/// A partition has other electable replicas only while its high watermark cannot advance.
fn may_commit(partition: &PartitionImage) -> bool {
    partition.leader != NO_LEADER
        && partition.elr.is_empty()
        && partition.unverified_replicas.is_empty()
}
