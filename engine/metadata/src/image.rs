//! The metadata of the cluster at one offset of the metadata log.

use std::sync::Arc;

use millrace_formats::types::{LeaderEpoch, Offset, ProducerId, TimestampMs};

use super::access::{AccessControl, Quotas};
use super::cluster::Cluster;
use super::configs::Configs;
use super::features::{Features, METADATA_VERSION};
use super::owners::Owners;
use super::record::{self, MetadataRecord};
use super::topics::Topics;

/// The position in the metadata log that an image reflects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Provenance {
    /// The offset of the last record, or -1.
    pub offset: Offset,
    /// The leader epoch of the last record, or -1.
    pub epoch: LeaderEpoch,
    /// The time at which the last record was appended, or -1.
    pub timestamp_ms: TimestampMs,
}

impl Provenance {
    /// The position before the first record.
    pub const NONE: Self = Self { offset: -1, epoch: -1, timestamp_ms: -1 };
    /// A recovery of the quorum adds this to the offset, and a multiple of it to the next producer id.
    pub const RECOVERY_MARGIN: Offset = 1_000_000_000;
    /// It adds this to the epoch of the quorum, and to both epochs of each partition.
    pub const RECOVERY_EPOCH_MARGIN: LeaderEpoch = 1_000_000;
}

impl Default for Provenance {
    fn default() -> Self {
        Self::NONE
    }
}

/// An immutable snapshot of the metadata, shared by all shards and the server. A clone is cheap,
/// and consecutive images share everything that did not change.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct MetadataImage {
    /// The position in the metadata log.
    pub provenance: Provenance,
    /// Finalized features.
    pub features: Arc<Features>,
    /// Brokers and controllers.
    pub cluster: Arc<Cluster>,
    /// Topics and partitions.
    pub topics: Arc<Topics>,
    /// Dynamic configurations.
    pub configs: Arc<Configs>,
    /// Client quotas.
    pub quotas: Arc<Quotas>,
    /// The first producer id that is not allocated yet.
    pub next_producer_id: ProducerId,
    /// Access control entries, credentials and tokens.
    pub access: Arc<AccessControl>,
    /// The shards of this broker's replicas. No record has them: they are added when the image is published.
    pub owners: Owners,
}

impl MetadataImage {
    /// Identifies the last recovery of the quorum, which may have lost records, or is 0. It differs even between two from the same copy.
    #[must_use]
    pub const fn recovery(&self) -> i64 {
        let margin = Provenance::RECOVERY_MARGIN;
        if self.provenance.offset < margin { 0 } else { self.next_producer_id / margin }
    }

    /// Whether there is no metadata, whatever the position.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        Self { provenance: Provenance::NONE, ..self.clone() } == Self::default()
    }

    /// Whether both images have the same metadata, whatever their positions and owners.
    #[must_use]
    pub fn is_same_state(&self, other: &Self) -> bool {
        let other =
            Self { provenance: self.provenance, owners: self.owners.clone(), ..other.clone() };
        *self == other
    }

    /// Returns records that produce this image when they are applied to an empty one, in the order
    /// of Kafka's snapshots.
    #[must_use]
    pub fn to_records(&self) -> Vec<MetadataRecord> {
        let mut records =
            Vec::with_capacity(self.topics.partition_count() + self.topics.len() + 16);
        self.push_features(&mut records);
        records.extend(self.cluster.brokers.values().map(|broker| broker.to_record().into()));
        let controllers = self.cluster.controllers.values();
        records.extend(controllers.map(|controller| (**controller).clone().into()));
        for topic in self.topics.iter() {
            let name = topic.name.as_ref().into();
            records.push(record::Topic { name, topic_id: topic.id }.into());
            let partitions = topic.partitions.iter();
            records.extend(partitions.map(|partition| partition.to_record(topic.id).into()));
        }
        for (resource, values) in self.configs.iter() {
            records.extend(values.iter().map(|(name, value)| {
                MetadataRecord::from(record::Config {
                    resource_type: resource.kind.0,
                    resource_name: (&*resource.name).into(),
                    name: name.as_str().into(),
                    value: Some(value.as_str().into()),
                })
            }));
        }
        records.extend(self.quotas.records().map(MetadataRecord::from));
        if self.next_producer_id > 0 {
            let next_producer_id = self.next_producer_id;
            let record = record::ProducerIds { broker_id: -1, broker_epoch: -1, next_producer_id };
            records.push(record.into());
        }
        records.extend(self.access.acls.values().map(|entry| (**entry).clone().into()));
        records.extend(self.access.credentials.values().map(|one| (**one).clone().into()));
        records.extend(self.access.tokens.values().map(|token| (**token).clone().into()));
        records
    }

    /// `metadata.version` has to come first.
    fn push_features(&self, records: &mut Vec<MetadataRecord>) {
        let record = |(name, level): (&str, i16)| {
            record::FeatureLevel { name: name.into(), feature_level: level }.into()
        };
        let is_first = |(name, _): &(&str, i16)| *name == METADATA_VERSION;
        records.extend(self.features.iter().filter(is_first).map(record));
        let stored = self.features.iter().filter(|(name, _)| !self.features.is_implied(name));
        records.extend(stored.filter(|feature| !is_first(feature)).map(record));
        // Without it, a controller of Kafka 3.9 that still has the settings of the migration would not become active.
        let zk_migration_state = self.features.zk_migration_state;
        if zk_migration_state != 0 {
            records.push(record::ZkMigrationState { zk_migration_state }.into());
        }
    }
}
