//! Applies the records of the metadata log to an image.

use std::sync::Arc;

use millrace_formats::types::{NodeId, TopicId, Uuid};

use super::cluster::BrokerImage;
use super::configs::{ConfigResource, ResourceKind};
use super::delta::{ChangedKeys, MetadataDelta, MetadataUpdate};
use super::features::{
    KRAFT_VERSION, METADATA_VERSION, METADATA_VERSION_MAX, METADATA_VERSION_MIN,
};
use super::image::{MetadataImage, Provenance};
use super::record::{self, MetadataRecord};
use super::topics::PartitionImage;

/// A record contradicts the image that it is applied to: the log is corrupt or was not read from
/// its start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The name or the id of a created topic is taken.
    #[error("topic {name} with id {id} already exists")]
    TopicExists {
        /// The name of the created topic.
        name: String,
        /// The id of the created topic.
        id: TopicId,
    },
    /// The topic does not exist.
    #[error("unknown topic id {0}")]
    UnknownTopic(TopicId),
    /// The partition does not exist.
    #[error("topic {topic_id} has no partition {partition}")]
    UnknownPartition {
        /// The id of the topic.
        topic_id: TopicId,
        /// The index of the partition.
        partition: i32,
    },
    /// The index of the partition is negative, or it has more or fewer directories than replicas.
    #[error("partition {partition} of topic {topic_id} is malformed")]
    MalformedPartition {
        /// The id of the topic.
        topic_id: TopicId,
        /// The index of the partition.
        partition: i32,
    },
    /// The broker is not registered, or has registered again.
    #[error("broker {id} is not registered with epoch {epoch}")]
    UnknownBroker {
        /// The id of the broker.
        id: NodeId,
        /// The broker epoch in the record.
        epoch: i64,
    },
    /// The access control entry to remove does not exist.
    #[error("unknown access control entry {0}")]
    UnknownAcl(Uuid),
    /// The log was written for a release that is too old or too new.
    #[error(
        "unsupported metadata.version {0} (supported: {METADATA_VERSION_MIN} to {METADATA_VERSION_MAX})"
    )]
    UnsupportedMetadataVersion(i16),
    /// A metadata transaction starts inside another one, or ends without a start.
    #[error("unexpected start or end of a metadata transaction")]
    Transaction,
}

/// Folds records into an image and keeps track of what they change.
#[derive(Debug, Clone)]
pub struct ImageBuilder {
    base: MetadataImage,
    image: MetadataImage,
    changed: ChangedKeys,
    /// The state to return to if the open metadata transaction is aborted.
    before_transaction: Option<Box<(MetadataImage, ChangedKeys)>>,
}

impl ImageBuilder {
    /// Starts with the records after those of `base`.
    #[must_use]
    pub fn new(base: &MetadataImage) -> Self {
        Self {
            base: base.clone(),
            image: base.clone(),
            changed: ChangedKeys::default(),
            before_transaction: None,
        }
    }

    /// The image after the records so far, including those of an open metadata transaction.
    #[must_use]
    pub const fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Whether a metadata transaction is open. Its records must not be published yet.
    #[must_use]
    pub const fn in_transaction(&self) -> bool {
        self.before_transaction.is_some()
    }

    pub(super) fn set_kraft_version(&mut self, level: i16) {
        if self.image.features.kraft_version != level {
            Arc::make_mut(&mut self.image.features).kraft_version = level;
        }
    }

    /// Discards the records of the open metadata transaction, if there is one.
    pub(super) fn abort_transaction(&mut self) {
        if let Some(before) = self.before_transaction.take() {
            (self.image, self.changed) = *before;
        }
    }

    /// Returns the new image and how it differs from the base. `provenance` describes the last
    /// record.
    #[must_use]
    pub fn finish(self, provenance: Provenance) -> MetadataUpdate {
        let Self { base, mut image, changed, before_transaction } = self;
        debug_assert!(before_transaction.is_none(), "an open transaction is not published");
        image.provenance = provenance;
        let delta = Arc::new(MetadataDelta { is_replayed: true, ..changed.delta(&base, &image) });
        MetadataUpdate { image: Arc::new(image), delta }
    }

    /// Applies a record.
    ///
    /// # Errors
    /// [`ApplyError`]. The builder must not be used afterwards.
    pub fn apply(&mut self, record: MetadataRecord) -> Result<(), ApplyError> {
        use MetadataRecord as R;
        match record {
            R::RegisterBroker(record) => self.register_broker(record),
            R::UnregisterBroker(record) => self.unregister_broker(&record),
            R::FenceBroker(record) => self.fence(record.id, record.epoch, 1)?,
            R::UnfenceBroker(record) => self.fence(record.id, record.epoch, -1)?,
            R::BrokerRegistrationChange(record) => self.change_broker(record)?,
            R::RegisterController(record) => {
                Arc::make_mut(&mut self.image.cluster).put_controller(record);
            }
            R::UnregisterController(record) => {
                Arc::make_mut(&mut self.image.cluster).controllers.remove(&record.controller_id);
            }
            R::Topic(record) => self.create_topic(&record)?,
            R::RemoveTopic(record) => self.remove_topic(record.topic_id)?,
            R::Partition(record) => self.put_partition(record)?,
            R::PartitionChange(record) => self.change_partition(record)?,
            R::ClearElr(record) => self.clear_elr(&record.topic_name),
            R::Config(record) => self.set_config(&record),
            R::FeatureLevel(record) => self.set_feature(&record)?,
            R::ClientQuota(record) => Arc::make_mut(&mut self.image.quotas).apply(&record),
            R::ProducerIds(record) => self.image.next_producer_id = record.next_producer_id,
            R::BeginTransaction(_) | R::EndTransaction(_) | R::AbortTransaction(_) => {
                self.transaction(&record)?;
            }
            R::AccessControlEntry(_)
            | R::RemoveAccessControlEntry(_)
            | R::UserScramCredential(_)
            | R::RemoveUserScramCredential(_)
            | R::DelegationToken(_)
            | R::RemoveDelegationToken(_) => self.change_access(record)?,
            R::ZkMigrationState(it) => {
                Arc::make_mut(&mut self.image.features).zk_migration_state = it.zk_migration_state;
            }
            R::NoOp(_) => {}
        }
        Ok(())
    }

    fn register_broker(&mut self, record: record::RegisterBroker) {
        let broker = BrokerImage::from_record(record);
        Arc::make_mut(&mut self.image.cluster).brokers.insert(broker.id, Arc::new(broker));
    }

    fn unregister_broker(&mut self, record: &record::UnregisterBroker) {
        Arc::make_mut(&mut self.image.cluster).brokers.remove(&record.broker_id);
    }

    fn fence(
        &mut self,
        broker_id: NodeId,
        broker_epoch: i64,
        fenced: i8,
    ) -> Result<(), ApplyError> {
        let change = record::BrokerRegistrationChange {
            broker_id,
            broker_epoch,
            fenced,
            ..record::BrokerRegistrationChange::default()
        };
        self.change_broker(change)
    }

    fn change_broker(
        &mut self,
        change: record::BrokerRegistrationChange,
    ) -> Result<(), ApplyError> {
        let (id, epoch) = (change.broker_id, change.broker_epoch);
        let no_broker = ApplyError::UnknownBroker { id, epoch };
        if self.image.cluster.broker(id).is_none_or(|broker| broker.epoch != epoch) {
            return Err(no_broker);
        }
        let brokers = &mut Arc::make_mut(&mut self.image.cluster).brokers;
        Arc::make_mut(brokers.get_mut(&id).ok_or(no_broker)?).apply_change(change);
        Ok(())
    }

    fn create_topic(&mut self, record: &record::Topic) -> Result<(), ApplyError> {
        if !Arc::make_mut(&mut self.image.topics).create(&record.name, record.topic_id) {
            let name = record.name.to_string();
            return Err(ApplyError::TopicExists { name, id: record.topic_id });
        }
        self.changed.topics.insert(record.topic_id);
        Ok(())
    }

    fn remove_topic(&mut self, id: TopicId) -> Result<(), ApplyError> {
        let topics = Arc::make_mut(&mut self.image.topics);
        let topic = topics.remove(id).ok_or(ApplyError::UnknownTopic(id))?;
        self.changed.topics.insert(id);
        for kind in [ResourceKind::TOPIC, ResourceKind::MIRRORED_TOPIC] {
            let resource = ConfigResource { kind, name: Arc::clone(&topic.name) };
            if self.image.configs.get(&resource).is_some() {
                Arc::make_mut(&mut self.image.configs).remove(&resource);
                self.changed.configs.insert(resource);
            }
        }
        Ok(())
    }

    fn put_partition(&mut self, record: record::Partition) -> Result<(), ApplyError> {
        let (topic_id, partition) = (record.topic_id, record.partition_id);
        let directories = record.directories.len();
        if partition < 0 || (directories != 0 && directories != record.replicas.len()) {
            return Err(ApplyError::MalformedPartition { topic_id, partition });
        }
        let image = PartitionImage::from_record(record);
        if !Arc::make_mut(&mut self.image.topics).put_partition(topic_id, image) {
            return Err(ApplyError::UnknownTopic(topic_id));
        }
        self.changed.topics.insert(topic_id);
        Ok(())
    }

    fn change_partition(&mut self, change: record::PartitionChange) -> Result<(), ApplyError> {
        let (topic_id, partition) = (change.topic_id, change.partition_id);
        let topic = self.image.topics.by_id(topic_id).ok_or(ApplyError::UnknownTopic(topic_id))?;
        let old = topic
            .partition(partition)
            .ok_or(ApplyError::UnknownPartition { topic_id, partition })?;
        let new = old.with_change(change);
        if new.directories.len() != new.replicas.len() {
            return Err(ApplyError::MalformedPartition { topic_id, partition });
        }
        Arc::make_mut(&mut self.image.topics).put_partition(topic_id, new);
        self.changed.topics.insert(topic_id);
        Ok(())
    }

    fn clear_elr(&mut self, topic_name: &str) {
        let topics = &self.image.topics;
        let all = topics.iter().take_while(|_| topic_name.is_empty());
        let mut cleared = Vec::new();
        for topic in all.chain(topics.by_name(topic_name)) {
            for old in &topic.partitions {
                // Nodes that do not know the unverified replicas have to arrive at the same epoch.
                let changes_epoch = !old.elr.is_empty() || !old.last_known_elr.is_empty();
                if changes_epoch || !old.unverified_replicas.is_empty() {
                    let new = PartitionImage {
                        elr: Vec::new(),
                        last_known_elr: Vec::new(),
                        unverified_replicas: Vec::new(),
                        partition_epoch: old.partition_epoch.saturating_add(changes_epoch.into()),
                        ..(**old).clone()
                    };
                    cleared.push((topic.id, new));
                }
            }
        }
        for (id, partition) in cleared {
            self.changed.topics.insert(id);
            Arc::make_mut(&mut self.image.topics).put_partition(id, partition);
        }
    }

    fn set_config(&mut self, record: &record::Config) {
        let resource = ConfigResource {
            kind: ResourceKind(record.resource_type),
            name: Arc::from(record.resource_name.as_str()),
        };
        let configs = Arc::make_mut(&mut self.image.configs);
        configs.set(&resource, &record.name, record.value.as_deref());
        self.changed.configs.insert(resource);
    }

    fn set_feature(&mut self, record: &record::FeatureLevel) -> Result<(), ApplyError> {
        let (name, level) = (record.name.as_str(), record.feature_level);
        if name == KRAFT_VERSION {
            return Ok(());
        }
        let supported = METADATA_VERSION_MIN..=METADATA_VERSION_MAX;
        if name == METADATA_VERSION && !supported.contains(&level) {
            return Err(ApplyError::UnsupportedMetadataVersion(level));
        }
        Arc::make_mut(&mut self.image.features).set(name, level);
        Ok(())
    }

    fn transaction(&mut self, record: &MetadataRecord) -> Result<(), ApplyError> {
        match (record, self.in_transaction()) {
            (MetadataRecord::BeginTransaction(_), false) => {
                let before = (self.image.clone(), self.changed.clone());
                self.before_transaction = Some(Box::new(before));
            }
            (MetadataRecord::EndTransaction(_), true) => self.before_transaction = None,
            (MetadataRecord::AbortTransaction(_), true) => self.abort_transaction(),
            _ => return Err(ApplyError::Transaction),
        }
        Ok(())
    }

    fn change_access(&mut self, record: MetadataRecord) -> Result<(), ApplyError> {
        let access = Arc::make_mut(&mut self.image.access);
        match record {
            MetadataRecord::AccessControlEntry(entry) => access.acls.insert(entry),
            MetadataRecord::RemoveAccessControlEntry(record) => {
                access.acls.remove(record.id).ok_or(ApplyError::UnknownAcl(record.id))?;
            }
            MetadataRecord::UserScramCredential(record) => access.set_credential(record),
            MetadataRecord::RemoveUserScramCredential(record) => {
                access.remove_credential(record.mechanism, record.name.as_str());
            }
            MetadataRecord::DelegationToken(record) => access.set_token(record),
            MetadataRecord::RemoveDelegationToken(record) => access.remove_token(&record.token_id),
            _ => {}
        }
        Ok(())
    }
}
