//! The controller, which validates changes of the metadata and produces the records for them. It is
//! either embedded in a single node or the active controller of a quorum, which also manages the
//! brokers of its cluster.
//!
//! The controller does no I/O. Each call returns the records of a batch, the metadata after them,
//! and a reply. The host appends the batch to `__cluster_metadata-0`, publishes the update when the
//! batch is durable, and then sends the reply.
//!
//! Calls do not wait for earlier ones to become durable: each is validated against the state after
//! all of them. A reply may therefore depend on earlier records even if the call writes none, so
//! replies are sent in order. If a write fails, the controller is ahead of its log and must be
//! dropped.

mod access_limit;
pub mod acls;
mod alter_configs;
mod assignment;
pub mod call;
pub mod client_quotas;
mod cluster;
pub mod cluster_calls;
mod create_partitions;
mod create_topics;
mod delete_topics;
mod elect_leaders;
pub mod error;
pub mod internal_topics;
mod min_isr;
pub mod mirror_acls;
pub mod mirror_change;
mod mirrors;
pub mod offsets_topic;
mod producer_ids;
mod racks;
mod reassign_partitions;
mod register_broker;
pub mod replica_limits;
pub mod scram;
pub mod start_epoch;
pub mod tiered_topics;
pub mod tokens;
pub mod topic_name;
mod unregister_controller;
mod update_features;
mod write_batch;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use call::{ControllerCall, ControllerReply};
pub use cluster::ClusterSettings;
pub use error::ControllerError;
use millrace_formats::coordinator_record::CoordinatorRecord;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs};

use self::cluster::{ClusterState, reassignment, registration};
use self::write_batch::WriteBatch;
use super::broker_config::{BrokerOverrides, DynamicBrokerConfig, TopicProperty};
use super::delta::MetadataUpdate;
use super::image::{MetadataImage, Provenance};
use super::preferred_dirs::PreferredDirs;
use super::record;
use crate::topic_config::TopicConfig;

/// The number of partitions that one call can create, as in Kafka.
pub const CALL_PARTITIONS_MAX: i64 = 10_000;
/// The number of records that one call of a client can write, as in Kafka.
pub const CALL_RECORDS_MAX: usize = 10_000;
/// The size of the record values in bytes that one call of a client can write, because they form
/// one batch.
pub const CALL_BYTES_MAX: usize = 7 * 1024 * 1024;
/// The size of a string in a record, in bytes. Kafka cannot read a log that has a longer one.
const STRING_BYTES_MAX: usize = 32_767;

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

/// The controller.
pub struct Controller {
    settings: ControllerSettings,
    broker_config: Arc<dyn DynamicBrokerConfig>,
    /// Whether this is the controller of a single node, whose broker needs no session.
    is_embedded: bool,
    has_started_on_full_disk: bool,
    is_restored: bool,
    cluster: ClusterState,
    /// Only a single node has any.
    preferred_dirs: PreferredDirs,
    /// The dynamic configuration of this node, as of `image`.
    overrides: BrokerOverrides,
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
    /// The records to append; empty if nothing changes. Those of a client's call fit into one batch.
    pub records: Vec<CoordinatorRecord>,
    /// The update to publish when the batch is durable; `None` without records.
    pub update: Option<MetadataUpdate>,
    /// The reply, to be sent when this update and all earlier ones are published.
    pub reply: ControllerReply,
}

impl Controller {
    /// Creates the embedded controller that leads `epoch`. `image` and `next_offset` are the state after the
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
            is_embedded: true,
            has_started_on_full_disk: false,
            is_restored: false,
            cluster: ClusterState::default(),
            preferred_dirs: PreferredDirs::default(),
            overrides,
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

    /// On a full disk, a registration takes no leader epochs from the clock, because the metadata log may lack the space for them.
    pub const fn set_started_on_full_disk(&mut self, is_full: bool) {
        self.has_started_on_full_disk = is_full;
    }

    /// After a restore, a registration takes leader epochs from the clock, even on a full disk. They exceed those of the lost records, so
    /// consumers detect that offsets are used again (KIP-320).
    pub const fn set_restored(&mut self, is_restored: bool) {
        self.is_restored = is_restored;
    }

    /// The offset of the next record.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Processes a call. `random` provides the ids of new topics, and varies their placement.
    #[must_use]
    pub fn call(
        &mut self,
        now_ms: TimestampMs,
        call: ControllerCall,
        random: Random<'_>,
    ) -> ControllerResult {
        let mut batch = WriteBatch::new(&self.image, self.next_offset);
        batch.access_entries_max = self.access_entries_max(&call);
        let validate_only = call.is_validate_only();
        let reply = self.decide(&mut batch, now_ms, call, random);
        if validate_only {
            batch = WriteBatch::new(&self.image, self.next_offset);
        }
        self.apply_batch(batch, now_ms, reply)
    }

    /// Adds the records of a call to `batch`.
    fn decide(
        &mut self,
        batch: &mut WriteBatch,
        now_ms: TimestampMs,
        call: ControllerCall,
        random: Random<'_>,
    ) -> ControllerReply {
        use {ControllerCall as C, ControllerReply as R};
        match call {
            C::CreateTopics(call) => {
                R::CreateTopics(self.create_topics(batch, call.topics, random))
            }
            C::DeleteTopics(call) => R::DeleteTopics(self.delete_topics(batch, call.topics)),
            C::CreatePartitions(call) => {
                R::CreatePartitions(self.create_partitions(batch, call.topics, random))
            }
            C::IncrementalAlterConfigs(call) => {
                R::IncrementalAlterConfigs(self.incremental_alter_configs(batch, call.resources))
            }
            C::AlterConfigs(call) => R::AlterConfigs(self.alter_configs(batch, call.resources)),
            C::AlterClientQuotas(call) => {
                R::AlterClientQuotas(client_quotas::alter(batch, call.changes))
            }
            C::AllocateProducerIds(call) => {
                R::AllocateProducerIds(producer_ids::allocate(batch, &call))
            }
            C::RegisterBroker(call) => {
                let uses_clock = self.is_restored
                    || (self.topic_defaults.has_store && !self.has_started_on_full_disk);
                R::RegisterBroker(register_broker::register(batch, *call, uses_clock, now_ms))
            }
            C::ReportOfflineLogDirs(call) => {
                register_broker::remove_offline_log_dirs(batch, call.broker_id, &call.log_dirs);
                R::ReportOfflineLogDirs(())
            }
            C::AssignLogDir(call::AssignLogDir { partition, log_dir }) => {
                register_broker::assign_log_dir(batch, partition, self.settings.node_id, log_dir);
                R::AssignLogDir(())
            }
            C::UpdateFeatures(it) => R::UpdateFeatures(self.update_features(batch, &it.updates)),
            C::StoreFeature(call) => {
                self.store_feature(batch, call.name);
                R::StoreFeature(())
            }
            C::ElectLeaders(call) => R::ElectLeaders(self.elect_leaders(batch, call)),
            C::ReassignPartitions(call) => {
                R::ReassignPartitions(call.0.iter().map(|it| self.reassign(batch, it)).collect())
            }
            C::UnregisterController(call) => {
                R::UnregisterController(self.unregister_controller(batch, call.controller_id))
            }
            C::AlterScramCredentials(call) => R::AlterScramCredentials(scram::alter(batch, call)),
            C::CreateToken(it) => R::CreateToken(tokens::create(batch, *it, now_ms, random)),
            C::ChangeToken(call) => R::ChangeToken(tokens::change(batch, *call, now_ms)),
            C::RemoveExpiredTokens(_) => {
                R::RemoveExpiredTokens(tokens::remove_expired(batch, now_ms))
            }
            C::ChangeMirror(it) => R::ChangeMirror(self.change_mirror(batch, &it, now_ms, random)),
            C::CreateAcls(call) => R::CreateAcls(acls::create(batch, &call, random)),
            C::DeleteAcls(call) => R::DeleteAcls(mirrors::delete_acls(batch, &call)),
            C::UnregisterBroker(call) => {
                R::UnregisterBroker(self.unregister_broker(batch, call.broker_id))
            }
            C::Activate(call) => {
                self.activate(batch, call.bootstrap);
                R::Activate(())
            }
            C::Tick(_) => {
                self.tick(batch);
                R::Tick(())
            }
            C::WriteNoOp(_) => {
                batch.push_unbounded(vec![record::NoOp::default().into()]);
                R::WriteNoOp(())
            }
            C::RegisterController(record) => {
                registration::register_controller(batch, *record);
                R::RegisterController(())
            }
            C::JoinBroker(call) => R::JoinBroker(self.join_broker(batch, *call)),
            C::BrokerHeartbeat(call) => R::BrokerHeartbeat(self.heartbeat(batch, call)),
            C::EndSession(call) => {
                self.end_session(batch, call);
                R::EndSession(())
            }
            C::AlterPartitions(call) => R::AlterPartitions(self.alter_partitions(batch, &call)),
            C::AssignReplicasToDirs(call) => {
                R::AssignReplicasToDirs(self.assign_replicas_to_dirs(batch, &call))
            }
            C::ListReassignments(it) => R::ListReassignments(reassignment::list(&self.image, &it)),
        }
    }

    fn apply_batch(
        &mut self,
        batch: WriteBatch,
        timestamp_ms: TimestampMs,
        reply: ControllerReply,
    ) -> ControllerResult {
        let base_offset = self.next_offset;
        batch.log_unclean_elections();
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
        self.preferred_dirs.remove_placed(&update.delta, self.settings.node_id);
        self.cluster.schedule.on_change(&self.image, &update.delta);
        self.cluster.logs.on_change(&update.delta);
        self.cluster.departures.on_change(&self.image, &update);
        self.image = Arc::clone(&update.image);
        if update.delta.has_broker_configs() {
            self.overrides = BrokerOverrides::of(&self.image.configs, self.settings.node_id);
            self.topic_defaults = self.broker_config.settings(&self.overrides).topic_defaults;
        }
        ControllerResult { base_offset, records, update: Some(update), reply }
    }

    /// The broker's own topics are exempt from the policy.
    fn check_policy<'a>(
        &self,
        topic: &str,
        properties: impl IntoIterator<Item = TopicProperty<'a>>,
    ) -> Result<(), ControllerError> {
        let mut checked = properties.into_iter().filter(|_| !topic_name::is_of_broker(topic));
        checked
            .try_for_each(|property| self.broker_config.check_policy(topic, property))
            .map_err(ControllerError::PolicyViolation)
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
