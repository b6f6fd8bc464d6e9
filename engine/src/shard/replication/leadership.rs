//! Changes of a partition's leader, leader epoch or in-sync replicas.

use std::sync::Arc;

use crate::metadata::delta::PartitionOfTopic;
use crate::metadata::topics::PartitionImage;
use crate::partition::AppendError;
use crate::partition::append::Clock;
use crate::partition::role::{Leadership, RoleChange};
use crate::shard::Shard;
use crate::shard::event::{Effect, Job};

/// The replicas of a partition, as the state of a partition needs them.
pub(in crate::shard) fn leadership(partition: &PartitionImage) -> Leadership<'_> {
    Leadership {
        leader: partition.leader,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        replicas: &partition.replicas,
        in_sync: &partition.isr,
    }
}

impl Shard {
    pub(in crate::shard) fn apply_leadership(
        &mut self,
        now: Clock,
        changed: PartitionOfTopic<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let id = changed.id();
        let node_id = self.settings.node_id;
        self.replication.leader_changed(id);
        let Some(partition) = self.partition_mut(id) else { return };
        let (image, epochs_before) = (changed.partition, partition.epochs.latest());
        let earlier = partition.offsets.high_watermark();
        let change = partition.apply_leadership(node_id, now.monotonic, &leadership(image));
        if partition.epochs.latest() != epochs_before {
            let dir = Arc::clone(&partition.dir);
            let text = partition.epochs.to_text().into();
            effects.push(Effect::Run(Job::WriteEpochs { dir, text }));
        }
        if partition.followers().is_some() {
            self.watch_followers(now.monotonic);
        }
        self.complete_deletions(id, effects);
        match change {
            RoleChange::BecameFollower => {
                let waiters = self.partition_mut(id).map(|partition| partition.acks.release_all());
                for waiter in waiters.into_iter().flatten().collect::<Vec<_>>() {
                    self.complete_append(now, id, waiter, Err(AppendError::NotLeader), effects);
                }
                self.unload_coordinator(now, id, effects);
                self.complete_all_delayed_fetches(id, effects);
            }
            RoleChange::BecameLeader => {
                self.load_coordinator(now, id, effects);
                self.announce_to_followers(id, effects);
            }
            // Without a follower that was behind, the high watermark may have advanced.
            RoleChange::None | RoleChange::NewEpoch => {
                self.apply_in_sync_replicas(now, id, earlier, effects);
            }
        }
    }
}
