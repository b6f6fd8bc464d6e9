//! Changes of a partition's leader, leader epoch or in-sync replicas.

use std::sync::Arc;

use millrace_metadata::configs::{Configs, ResourceKind};
use millrace_metadata::delta::{MetadataDelta, PartitionOfTopic};
use millrace_metadata::support::topic_refusal;
use millrace_metadata::topics::{NO_LEADER, PartitionImage};

use super::write_epochs;
use crate::partition::AppendError;
use crate::partition::append::Clock;
use crate::partition::role::{Leadership, RoleChange};
use crate::shard::Shard;
use crate::shard::event::Effect;

impl Shard {
    /// The replicas of a partition, as the state of a partition needs them. A refused topic has no leader for this broker, so its
    /// replicas neither lead nor follow.
    pub(in crate::shard) fn leadership<'a>(
        &self,
        topic: &str,
        partition: &'a PartitionImage,
    ) -> Leadership<'a> {
        let has_store = self.dynamic_settings.topic_defaults.has_store;
        let is_refused = topic_refusal(&self.image.configs, topic, has_store).is_some();
        Leadership {
            leader: if is_refused { NO_LEADER } else { partition.leader },
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            replicas: &partition.replicas,
            in_sync: &partition.isr,
        }
    }

    /// Changes the roles of the replicas of topics that are refused now and were not with the configurations `before`, or the other way round.
    pub(in crate::shard) fn apply_topic_refusals(
        &mut self,
        now: Clock,
        before: &Configs,
        delta: &MetadataDelta,
        effects: &mut Vec<Effect>,
    ) {
        let image = Arc::clone(&self.image);
        let topics = delta.configs.keys().filter(|resource| resource.kind == ResourceKind::TOPIC);
        for topic in topics.filter_map(|resource| image.topics.by_name(&resource.name)) {
            let has_store = self.dynamic_settings.topic_defaults.has_store;
            let is_refused = |configs| topic_refusal(configs, &topic.name, has_store).is_some();
            if is_refused(before) == is_refused(&image.configs) {
                continue;
            }
            for partition in &topic.partitions {
                self.apply_leadership(now, PartitionOfTopic { topic, partition }, effects);
            }
        }
    }

    pub(in crate::shard) fn apply_leadership(
        &mut self,
        now: Clock,
        changed: PartitionOfTopic<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let id = changed.id();
        let node_id = self.settings.node_id;
        self.replication.leader_changed(id);
        let leadership = self.leadership(&changed.topic.name, changed.partition);
        let Some(partition) = self.partition_mut(id) else { return };
        let epochs_before = partition.epochs.latest();
        let earlier = partition.offsets.high_watermark();
        let change = partition.apply_leadership(node_id, now.monotonic, &leadership);
        if partition.epochs.latest() != epochs_before {
            effects.push(write_epochs(partition));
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
            }
            RoleChange::BecameLeader => {
                self.load_coordinator(now, id, effects);
            }
            // Without a follower that was behind, the high watermark may have advanced.
            RoleChange::None | RoleChange::NewEpoch => {
                self.continue_joining(id, effects);
                self.apply_in_sync_replicas(now, id, earlier, effects);
            }
        }
    }
}
