//! Applies metadata updates to a shard: opens partitions that were created, removes those that were
//! deleted, and passes on new leader epochs and topic configurations.

use std::path::Path;
use std::sync::Arc;

use millrace_formats::types::{LogId, TopicPartition};
use millrace_metadata::broker_config::{BrokerOverrides, RETENTION_SUSPENDED};
use millrace_metadata::controller::topic_name::{REMOTE_LOG_METADATA, SHARE_GROUP_STATE, can_tier};
use millrace_metadata::delta::{MetadataDelta, MetadataUpdate, PartitionOfTopic};
use millrace_metadata::mirrors::is_read_only;
use millrace_metadata::support::topic_refusal;
use millrace_metadata::topic_config::{CleanupPolicy, TopicConfig};
use millrace_metadata::topics::{PartitionImage, TopicImage};

use super::removal::suspend_retention;
use crate::log::file_names::{directory_name, is_internal_topic};
use crate::log::offset_checkpoint::{LogOffsets, merge_offsets};
use crate::partition::append::Clock;
use crate::partition::{Partition, RecoveredLog};
use crate::shard::call::{ApplyMetadata, ReplyTo};
use crate::shard::event::{Effect, Job, Open, StorageError};
use crate::shard::replication::write_epochs;
use crate::shard::tiering::{TieredLogs, records_uploads};
use crate::shard::{PartitionState, Shard};

impl Shard {
    pub(in crate::shard) fn on_apply_metadata(
        &mut self,
        now: Clock,
        reply_to: ReplyTo<ApplyMetadata>,
        call: ApplyMetadata,
        effects: &mut Vec<Effect>,
    ) {
        self.apply_metadata(now, call.0, effects);
        self.reply_when_applied(reply_to, effects);
    }

    pub(super) fn apply_metadata(
        &mut self,
        now: Clock,
        MetadataUpdate { image, delta }: MetadataUpdate,
        effects: &mut Vec<Effect>,
    ) {
        let before = std::mem::replace(&mut self.image, Arc::clone(&image));
        effects.push(Effect::ApplyImage(image));
        self.recovery.has_metadata = true;
        let mut reconfigured = Vec::new();
        if delta.has_broker_configs() {
            self.apply_broker_configs(&mut reconfigured);
        }
        let node_id = self.settings.node_id;
        let had_replica = |of: &PartitionOfTopic<'_>| {
            before.topics.partition(of.id()).is_some_and(|old| old.replicas.contains(&node_id))
        };
        let has_replica = |of: &PartitionOfTopic<'_>| of.partition.replicas.contains(&node_id);
        let changed = || delta.partitions_changed();
        let unassigned = changed().filter(|of| had_replica(of) && !has_replica(of));
        for removed in delta.partitions_deleted().chain(unassigned) {
            self.remove_partition(now, removed, self.evidence_in(&delta, removed.id()), effects);
            self.forget_departed(removed.id());
            self.log_starts.forget(removed.id());
        }
        let assigned = changed().filter(|of| !had_replica(of) && has_replica(of));
        let added = delta.partitions_created().chain(assigned);
        let offline: Vec<_> = added.filter(|added| !self.open_partition(*added, effects)).collect();
        // From now on, the directories can change.
        self.recovery.found_files.clear();
        if let Some(first) = offline.first() {
            tracing::error!(
                partitions = offline.len(),
                first = format!("{}-{}", first.topic.name, first.partition.index),
                "PARTITIONS ARE OFFLINE: their log directory failed or is missing from log.dirs; restart \
                the broker with the directory to get them back"
            );
        }
        if delta.cluster.is_some() {
            self.apply_cluster_to_followers(now, effects);
        }
        for changed in changed().filter(|of| had_replica(of) && has_replica(of)) {
            let old = before.topics.partition(changed.id());
            let has_dir = |of: &PartitionImage| self.log_dirs.index_for_partition(of).is_some();
            if old.is_some_and(|old| !has_dir(old)) && has_dir(changed.partition) {
                // Its disk was lost, and it begins again in another directory.
                self.partitions.remove(&changed.id());
                self.unserved.forget(changed.id());
                self.open_partition(changed, effects);
            } else {
                self.apply_log_dir(now, changed, effects);
            }
            self.apply_leadership(now, changed, effects);
        }
        self.apply_configs(&delta, &mut reconfigured);
        self.apply_topic_refusals(now, &before.configs, &delta, effects);
        // After the changes of leaders: with a lower `min.insync.replicas`, appends that wait may be complete.
        for id in reconfigured {
            TieredLogs::of(self, now, effects).configure(id);
            self.configure_coordinator(id);
            let replicated = self.partition(id).filter(|partition| partition.followers().is_some());
            if let Some(earlier) = replicated.map(|partition| partition.offsets.high_watermark()) {
                self.apply_in_sync_replicas(now, id, earlier, effects);
            }
        }
        self.load_coordinators_if_registered(now, effects);
        self.update_coordinator_metadata(now, &delta, effects);
    }

    /// Whether this shard has a replica of the partition.
    fn is_local(&self, of: PartitionOfTopic<'_>) -> bool {
        self.image.owners.shard_of(of.id()) == self.settings.shard
            && of.partition.replicas.contains(&self.settings.node_id)
    }

    /// Opens a partition that was created or assigned to this broker, if it belongs to this shard. Returns false if it
    /// does, but its log directory is not available and no other broker has its records.
    fn open_partition(&mut self, added: PartitionOfTopic<'_>, effects: &mut Vec<Effect>) -> bool {
        let id = added.id();
        if !self.is_local(added) || self.partitions.contains_key(&id) {
            return true;
        }
        if self.unserved.is_missing(id) {
            self.partitions.insert(id, PartitionState::Failed);
            self.unserved.set_served(id, false);
            return true;
        }
        if self.log_dirs.index_for_partition(added.partition).is_none() {
            self.partitions.insert(id, PartitionState::Offline);
            return added.partition.is_in_sync_elsewhere(self.settings.node_id);
        }
        self.begin_opening(id, &added.topic.name, added.partition, effects);
        true
    }

    /// Retries to open a partition after its disk was full.
    pub(super) fn reopen_partition(&mut self, id: TopicPartition, effects: &mut Vec<Effect>) {
        let Some(topic) = self.image.topics.by_id(id.topic_id).cloned() else { return };
        let Some(partition) = topic.partition(id.partition) else { return };
        self.begin_opening(id, &topic.name, partition, effects);
    }

    pub(in crate::shard) fn begin_opening(
        &mut self,
        id: TopicPartition,
        topic: &Arc<str>,
        partition: &PartitionImage,
        effects: &mut Vec<Effect>,
    ) {
        self.recovery.opens.begin(id);
        self.partitions.insert(id, PartitionState::Opening(Vec::new()));
        let of_partition = |offsets: &LogOffsets| -> LogOffsets {
            offsets.range(LogId::generations_of(id)).map(|(log, offset)| (*log, *offset)).collect()
        };
        let mut reached_offsets = of_partition(self.replication.saved_high_watermarks());
        merge_offsets(&mut reached_offsets, of_partition(self.cleaner.clean_offsets()));
        let open = Open {
            partition: id,
            dir: self.dir_of(topic, id),
            config: self.config_of(topic),
            leader_epoch: partition.leader_epoch,
            is_leader: partition.leader == self.settings.node_id,
            // Kept until the partition is open, because opening is retried if the disk is full.
            redo: self.recovery.redo.get(&id).cloned().unwrap_or_default(),
            log_start_offsets: of_partition(self.log_starts.offsets()),
            reached_offsets,
            segment_checkpoint: self.recovery.segment_checkpoints.get(&id).cloned(),
            truncation: self.pending_truncation(id),
            copy: self.moves.copy_to_open(id),
            found: self.recovery.found_files.remove(&id),
            topic: Arc::clone(topic),
        };
        effects.push(Effect::Run(Job::Open(Box::new(open))));
    }

    pub(super) fn dir_of(&self, topic: &str, id: TopicPartition) -> Arc<Path> {
        Arc::from(self.settings.log_dir.join(directory_name(topic, id.partition)))
    }

    fn config_of(&self, topic: &str) -> Arc<TopicConfig> {
        let defaults = &self.dynamic_settings.topic_defaults;
        let recovery = if defaults.has_store { self.image.recovery() } else { 0 };
        let is_mirrored = is_read_only(&self.image.configs, topic);
        let empty =
            (recovery != 0 || is_mirrored || self.is_retention_suspended).then(Arc::default);
        let Some(overrides) = self.image.configs.get_topic(topic).or(empty.as_ref()) else {
            return Arc::clone(defaults);
        };
        let (mut config, errors) = TopicConfig::parse_lenient(overrides, defaults);
        config.quorum_recovery = recovery;
        config.is_mirrored = is_mirrored;
        config.remote_storage_enable &= can_tier(topic);
        // The default policy of the broker may have changed since tiering was turned on.
        config.cleanup_policy.compact &= !config.is_tiered();
        if let Some(refusal) = topic_refusal(&self.image.configs, topic, config.has_store) {
            tracing::error!("A TOPIC IS OFFLINE on this broker, because {refusal}");
            config.cleanup_policy = CleanupPolicy { compact: false, delete: false };
            return Arc::new(config);
        }
        // The broker's `log.retention.bytes` would delete the only snapshots of idle groups, and the list of remote segments.
        if [SHARE_GROUP_STATE, REMOTE_LOG_METADATA].contains(&topic)
            && !overrides.contains_key("retention.bytes")
        {
            config.retention_bytes = -1;
        }
        // A new segment would have no reserved space.
        if records_uploads(topic, &config) && !overrides.contains_key("segment.ms") {
            config.segment_ms = i64::MAX;
        }
        if self.is_retention_suspended && !is_internal_topic(topic) && topic != REMOTE_LOG_METADATA
        {
            suspend_retention(&mut config);
            config.min_compaction_lag_ms = i64::MAX;
        } else if is_mirrored {
            // The log start follows the source. While that is unreachable, this may be the only copy.
            suspend_retention(&mut config);
        }
        for error in errors.iter().filter(|error| !config.applies_despite(error)) {
            tracing::warn!(topic, %error, "ignoring a setting of a topic; its other settings apply");
        }
        Arc::new(config)
    }

    /// Applies the dynamic configuration of the broker, which can change the defaults of all topics.
    fn apply_broker_configs(&mut self, reconfigured: &mut Vec<TopicPartition>) {
        let overrides = BrokerOverrides::of(&self.image.configs, self.settings.node_id);
        let settings = self.settings.broker_config.settings(&overrides);
        let is_suspended = overrides.suspends_retention();
        let was_suspended = std::mem::replace(&mut self.is_retention_suspended, is_suspended);
        if self.dynamic_settings == settings && was_suspended == is_suspended {
            return;
        }
        if is_suspended && !was_suspended && self.settings.shard == 0 {
            tracing::warn!(
                "retention and compaction are suspended, so the disks will fill: check the settings of all topics, and then run \
                 millrace-tools configs --alter --broker-defaults --delete-config {RETENTION_SUSPENDED}"
            );
        }
        if self.dynamic_settings.cleaner != settings.cleaner {
            self.cleaner.reschedule();
        }
        self.dynamic_settings = settings;
        for topic in Arc::clone(&self.image).topics.iter() {
            self.apply_topic_config(topic, reconfigured);
        }
    }

    fn apply_configs(&mut self, delta: &MetadataDelta, reconfigured: &mut Vec<TopicPartition>) {
        let topics = delta.configs.keys().filter(|resource| resource.kind.is_of_topic());
        for resource in topics {
            if let Some(topic) = self.image.topics.by_name(&resource.name).cloned() {
                self.apply_topic_config(&topic, reconfigured);
            }
        }
    }

    /// Adds the open partitions of the topic to `reconfigured`.
    fn apply_topic_config(&mut self, topic: &TopicImage, reconfigured: &mut Vec<TopicPartition>) {
        let ids = topic.partitions.iter().map(|partition| partition.index);
        let ids = ids.map(|partition| TopicPartition { topic_id: topic.id, partition });
        // Partitions that are being opened read the configuration when they are open.
        let open: Vec<_> = ids.filter(|id| self.partition(*id).is_some()).collect();
        if open.is_empty() {
            return;
        }
        let config = self.config_of(&topic.name);
        for id in open {
            if let Some(partition) = self.partition_mut(id) {
                partition.config = Arc::clone(&config);
                reconfigured.push(id);
            }
        }
    }

    pub(in crate::shard) fn on_opened(
        &mut self,
        now: Clock,
        id: TopicPartition,
        result: Result<Box<RecoveredLog>, StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        if self.recovery.opens.end(id) {
            self.finish_opening(now, id, result, effects);
        }
        self.reply_if_recovered(effects);
    }

    fn finish_opening(
        &mut self,
        now: Clock,
        id: TopicPartition,
        result: Result<Box<RecoveredLog>, StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(PartitionState::Opening(waiting)) = self.partitions.remove(&id) else {
            unreachable!("{id:?} has stopped opening, but its job was not cancelled");
        };
        let topic = self.image.topics.by_id(id.topic_id).cloned();
        let partition = topic.as_ref().and_then(|topic| topic.partition(id.partition));
        let state = match (result, topic.as_ref(), partition) {
            (Ok(recovered), Some(topic), Some(partition)) => {
                self.full_disk.unblock(id);
                if let Some(checkpoint) = self.recovery.forget(id) {
                    let end = recovered.active.bytes();
                    self.checkpointing.replayed(end.saturating_sub(checkpoint.position));
                }
                let name = Arc::clone(&topic.name);
                let dir = self.dir_of(&name, id);
                let config = self.config_of(&name);
                let generation = recovered.ended_generation.unwrap_or(recovered.generation);
                let high_watermark = self.recovered_high_watermark(id, partition, generation);
                let epochs = recovered.epochs.latest();
                let mut opened =
                    Partition::replica(id, name, dir, config, high_watermark, *recovered);
                let expiration_ms = self.dynamic_settings.producer_expiration_ms;
                opened.expire_producers(now.wall_ms, expiration_ms);
                opened.apply_leadership(
                    self.settings.node_id,
                    now.monotonic,
                    &self.leadership(&topic.name, partition),
                );
                if opened.followers().is_some() {
                    self.watch_followers(now.monotonic);
                }
                if opened.epochs.latest() != epochs {
                    // It became the leader while it was being opened.
                    effects.push(write_epochs(&opened));
                }
                // Clients are about to return, so do not release the reserved space at once.
                opened.last_append = now.monotonic;
                self.limit_indexes();
                self.memory.add(&opened);
                self.commits.release_wal(id);
                self.finish_move(id);
                self.log_starts.opened(&opened);
                if self.pending_truncation(id).is_none() {
                    self.checkpointing.opened(opened.log_id());
                }
                PartitionState::Open(Box::new(opened))
            }
            (Err(failure), Some(topic), _) if failure.is_full => {
                if self.full_disk.block(now.monotonic, id) {
                    tracing::warn!(%failure, topic = %topic.name, partition = id.partition,
                        "disk full: the partition stays closed until there is space");
                }
                self.on_failure(&failure, effects);
                PartitionState::Failed
            }
            (Err(failure), _, _) => {
                self.full_disk.unblock(id);
                self.recovery.forget(id);
                tracing::error!(%failure, "cannot open partition: it stays offline until the broker restarts");
                if partition.is_some_and(|partition| partition.leader == self.settings.node_id) {
                    self.hand_over_unreadable(&failure, effects);
                }
                PartitionState::Failed
            }
            _ => return self.resume_queued(now, waiting, effects),
        };
        self.partitions.insert(id, state);
        let is_served = self.partition(id).is_some_and(|open| open.unrecoverable_tail.is_none());
        self.unserved.set_served(id, is_served);
        self.replication.leader_changed(id);
        self.finish_truncation(now, id, effects);
        TieredLogs::of(self, now, effects).configure(id);
        self.load_coordinator(now, id, effects);
        self.resume_queued(now, waiting, effects);
    }
}
