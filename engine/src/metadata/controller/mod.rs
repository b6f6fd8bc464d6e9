//! The embedded controller of a node that is the only voter of its metadata quorum. It validates
//! changes of the metadata and produces the records for them.
//!
//! The controller does no I/O. Each call returns the records of a batch, the metadata after them,
//! and a reply. The host appends the batch to `__cluster_metadata-0`, publishes the update when the
//! batch is durable, and then sends the reply.
//!
//! Calls do not wait for earlier ones to become durable: each is validated against the state after
//! all of them. A reply may therefore depend on earlier records even if the call writes none, so
//! replies are sent in order. If a write fails, the controller is ahead of its log and must be
//! dropped.

pub mod acls;
mod alter_configs;
mod assignment;
pub mod call;
pub mod client_quotas;
mod create_partitions;
mod create_topics;
mod delete_topics;
mod elect_leaders;
pub mod error;
pub mod internal_topics;
mod min_isr;
pub mod offsets_topic;
mod producer_ids;
mod reassign_partitions;
mod register_broker;
pub mod scram;
pub mod topic_name;
mod unregister_controller;
mod update_features;
mod write_batch;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use call::{ControllerCall, ControllerReply};
pub use error::ControllerError;

use self::write_batch::WriteBatch;
use super::broker_config::{BrokerOverrides, DynamicBrokerConfig};
use super::delta::MetadataUpdate;
use super::image::{MetadataImage, Provenance};
use crate::coordinator::CoordinatorRecord;
use crate::topic_config::TopicConfig;
use crate::types::{LeaderEpoch, NodeId, Offset, TimestampMs};

/// The number of partitions that one call can create, as in Kafka.
pub const CALL_PARTITIONS_MAX: i64 = 10_000;
/// The number of records that one call of a client can write, as in Kafka.
pub const CALL_RECORDS_MAX: usize = 10_000;
/// The size of the record values in bytes that one call of a client can write, because they form
/// one batch.
pub const CALL_BYTES_MAX: usize = 7 * 1024 * 1024;

/// The static configuration of the controller.
#[derive(Debug, Clone, PartialEq)]
pub struct ControllerSettings {
    /// `node.id`.
    pub node_id: NodeId,
    /// `num.partitions`.
    pub partitions_default: i32,
    /// `default.replication.factor`.
    pub replication_factor_default: i16,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// The supported features: name, lowest and highest level.
    pub supported_features: Vec<(&'static str, i16, i16)>,
}

/// Returns 128 random bits.
pub type Random<'a> = &'a mut dyn FnMut() -> u128;

/// The embedded controller.
pub struct Controller {
    settings: ControllerSettings,
    broker_config: Arc<dyn DynamicBrokerConfig>,
    /// The default configuration of topics, as of `image`.
    topic_defaults: Arc<TopicConfig>,
    /// The metadata after all calls, including those that are not durable yet.
    image: Arc<MetadataImage>,
    next_offset: Offset,
    epoch: LeaderEpoch,
    /// Topic names by [`collision_key`](topic_name::collision_key).
    names_by_collision_key: BTreeMap<String, BTreeSet<Arc<str>>>,
}

/// The result of a call, to be handled by the host.
#[derive(Debug, Clone, PartialEq)]
pub struct ControllerResult {
    /// The offset of the first record.
    pub base_offset: Offset,
    /// The records to append as one batch; empty if nothing changes.
    pub records: Vec<CoordinatorRecord>,
    /// The update to publish when the batch is durable; `None` without records.
    pub update: Option<MetadataUpdate>,
    /// The reply, to be sent when this update and all earlier ones are published.
    pub reply: ControllerReply,
}

impl Controller {
    /// Creates the controller that leads `epoch`. `image` and `next_offset` are the state after the
    /// first batches of the epoch, see [`bootstrap`](super::bootstrap).
    #[must_use]
    pub fn new(
        settings: ControllerSettings,
        broker_config: Arc<dyn DynamicBrokerConfig>,
        image: Arc<MetadataImage>,
        next_offset: Offset,
        epoch: LeaderEpoch,
    ) -> Self {
        let overrides = BrokerOverrides::of(&image.configs, settings.node_id);
        let topic_defaults = broker_config.settings(&overrides).topic_defaults;
        let mut controller = Self {
            settings,
            broker_config,
            topic_defaults,
            image,
            next_offset,
            epoch,
            names_by_collision_key: BTreeMap::new(),
        };
        for topic in controller.image.clone().topics.iter() {
            controller.add_collision_key(&topic.name);
        }
        controller
    }

    /// The metadata after all calls, including those that are not durable yet.
    #[must_use]
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// The offset of the next record.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Processes a call. `random` provides the ids of new topics.
    #[must_use]
    pub fn call(
        &mut self,
        now_ms: TimestampMs,
        call: ControllerCall,
        random: Random<'_>,
    ) -> ControllerResult {
        let mut batch = WriteBatch::new(&self.image, self.next_offset);
        let (reply, validate_only) = self.decide(&mut batch, call, random);
        if validate_only {
            batch = WriteBatch::new(&self.image, self.next_offset);
        }
        self.apply_batch(batch, now_ms, reply)
    }

    /// Adds the records of a call to `batch`. Returns the reply, and whether the call only validates.
    fn decide(
        &self,
        batch: &mut WriteBatch,
        call: ControllerCall,
        random: Random<'_>,
    ) -> (ControllerReply, bool) {
        match call {
            ControllerCall::CreateTopics(call::CreateTopics { topics, validate_only }) => {
                let results = self.create_topics(batch, topics, random);
                (ControllerReply::CreateTopics(results), validate_only)
            }
            ControllerCall::DeleteTopics(call::DeleteTopics { topics }) => {
                let results = self.delete_topics(batch, topics);
                (ControllerReply::DeleteTopics(results), false)
            }
            ControllerCall::CreatePartitions(call::CreatePartitions { topics, validate_only }) => {
                let results = create_partitions::create(batch, topics);
                (ControllerReply::CreatePartitions(results), validate_only)
            }
            ControllerCall::IncrementalAlterConfigs(call::IncrementalAlterConfigs {
                resources,
                validate_only,
            }) => {
                let results = self.incremental_alter_configs(batch, resources);
                (ControllerReply::IncrementalAlterConfigs(results), validate_only)
            }
            ControllerCall::AlterConfigs(call::AlterConfigs { resources, validate_only }) => {
                let results = self.alter_configs(batch, resources);
                (ControllerReply::AlterConfigs(results), validate_only)
            }
            ControllerCall::AlterClientQuotas(call) => {
                let results = client_quotas::alter(batch, call.changes);
                (ControllerReply::AlterClientQuotas(results), call.validate_only)
            }
            ControllerCall::AllocateProducerIds(call::AllocateProducerIds {
                broker_id,
                broker_epoch,
            }) => {
                let result = producer_ids::allocate(batch, broker_id, broker_epoch);
                (ControllerReply::AllocateProducerIds(result), false)
            }
            ControllerCall::RegisterBroker(registration) => {
                let result = register_broker::register(batch, *registration);
                (ControllerReply::RegisterBroker(result), false)
            }
            ControllerCall::ReportOfflineLogDirs(call::ReportOfflineLogDirs {
                broker_id,
                log_dirs,
            }) => {
                register_broker::remove_offline_log_dirs(batch, broker_id, &log_dirs);
                (ControllerReply::ReportOfflineLogDirs(()), false)
            }
            ControllerCall::AssignLogDir(call::AssignLogDir { partition, log_dir }) => {
                let id = self.settings.node_id;
                register_broker::assign_log_dir(batch, partition, id, log_dir);
                (ControllerReply::AssignLogDir(()), false)
            }
            ControllerCall::UpdateFeatures(call::UpdateFeatures { updates, validate_only }) => {
                let result = self.update_features(batch, &updates);
                (ControllerReply::UpdateFeatures(result), validate_only)
            }
            ControllerCall::StoreFeature(call::StoreFeature { name }) => {
                self.store_feature(batch, name);
                (ControllerReply::StoreFeature(()), false)
            }
            ControllerCall::ElectLeaders(call::ElectLeaders { election_type, partitions }) => {
                let result = elect_leaders::elect(batch, election_type, partitions);
                (ControllerReply::ElectLeaders(result), false)
            }
            ControllerCall::ReassignPartitions(call::ReassignPartitions(partitions)) => {
                let partitions = partitions.iter();
                let results = partitions.map(|at| reassign_partitions::reassign(&self.image, at));
                (ControllerReply::ReassignPartitions(results.collect()), false)
            }
            ControllerCall::UnregisterController(call::UnregisterController { controller_id }) => {
                let own_id = self.settings.node_id;
                let result = unregister_controller::unregister(batch, controller_id, own_id);
                (ControllerReply::UnregisterController(result), false)
            }
            ControllerCall::AlterScramCredentials(call) => {
                (ControllerReply::AlterScramCredentials(scram::alter(batch, call)), false)
            }
            ControllerCall::CreateAcls(call) => {
                (ControllerReply::CreateAcls(acls::create(batch, &call, random)), false)
            }
            ControllerCall::DeleteAcls(call) => {
                (ControllerReply::DeleteAcls(acls::delete(batch, &call)), false)
            }
            ControllerCall::UnregisterBroker(call::UnregisterBroker { broker_id }) => {
                let result = register_broker::unregister(batch, broker_id, self.settings.node_id);
                (ControllerReply::UnregisterBroker(result), false)
            }
        }
    }

    fn apply_batch(
        &mut self,
        batch: WriteBatch,
        timestamp_ms: TimestampMs,
        reply: ControllerReply,
    ) -> ControllerResult {
        let base_offset = self.next_offset;
        let (state, values) = batch.into_parts();
        if values.is_empty() {
            return ControllerResult { base_offset, records: Vec::new(), update: None, reply };
        }
        let record = |value| CoordinatorRecord { timestamp_ms, key: None, value: Some(value) };
        let records: Vec<_> = values.into_iter().map(record).collect();
        self.next_offset = base_offset.saturating_add_unsigned(records.len() as u64);
        let provenance =
            Provenance { offset: self.next_offset - 1, epoch: self.epoch, timestamp_ms };
        let update = state.finish(provenance);
        for topic in update.delta.topics_deleted() {
            self.remove_collision_key(&topic.name);
        }
        for topic in update.delta.topics_created() {
            self.add_collision_key(&topic.name);
        }
        self.image = Arc::clone(&update.image);
        if update.delta.has_broker_configs() {
            let overrides = BrokerOverrides::of(&self.image.configs, self.settings.node_id);
            self.topic_defaults = self.broker_config.settings(&overrides).topic_defaults;
        }
        ControllerResult { base_offset, records, update: Some(update), reply }
    }

    fn add_collision_key(&mut self, name: &Arc<str>) {
        if let Some(key) = topic_name::collision_key(name) {
            self.names_by_collision_key.entry(key).or_default().insert(Arc::clone(name));
        }
    }

    fn remove_collision_key(&mut self, name: &Arc<str>) {
        let Some(key) = topic_name::collision_key(name) else { return };
        if let Some(names) = self.names_by_collision_key.get_mut(&key) {
            names.remove(name);
            if names.is_empty() {
                self.names_by_collision_key.remove(&key);
            }
        }
    }
}
