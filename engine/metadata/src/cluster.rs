//! The brokers and controllers of an image.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::codec::Str;
use millrace_formats::types::{NodeId, Uuid};

use super::record::{self, Endpoint, FeatureRange};
use super::topics::{DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED};

/// A registered broker.
#[derive(Debug, Clone, PartialEq)]
pub struct BrokerImage {
    /// `node.id`.
    pub id: NodeId,
    /// The broker epoch, which identifies the registration.
    pub epoch: i64,
    /// A random id of the broker process.
    pub incarnation_id: Uuid,
    /// Its listeners.
    pub endpoints: Vec<Endpoint>,
    /// The feature levels that it supports.
    pub features: Vec<FeatureRange>,
    /// `broker.rack`.
    pub rack: Option<Str>,
    /// Whether the broker is fenced, so that it cannot lead partitions.
    pub fenced: bool,
    /// Whether the broker is shutting down and hands over its partitions.
    pub in_controlled_shutdown: bool,
    /// Whether the broker is migrating from ZooKeeper.
    pub is_migrating_zk_broker: bool,
    /// The ids of its log directories.
    pub log_dirs: Vec<Uuid>,
    /// The log directories that get no new partitions (KIP-1066); `None` if the broker has not
    /// reported any.
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
    /// Whether the controller has updated the broker's unverified replicas with this registration. Those of Kafka and of release 0.4 do not.
    pub is_compared: bool,
    /// The latest broker epoch that all of its log directories are known to have recorded, or -1. One with an earlier epoch is a snapshot.
    pub recorded_epoch: i64,
    /// Whether the process accepts short sessions.
    pub accepts_short_session: bool,
}

impl BrokerImage {
    /// Converts the record of a registration.
    #[must_use]
    pub fn from_record(record: record::RegisterBroker) -> Self {
        Self {
            id: record.broker_id,
            epoch: record.broker_epoch,
            incarnation_id: record.incarnation_id,
            endpoints: record.end_points.into_iter().map(detached_endpoint).collect(),
            features: record.features.into_iter().map(detached_feature).collect(),
            rack: record.rack.map(|rack| rack.detached()),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            is_migrating_zk_broker: record.is_migrating_zk_broker,
            log_dirs: record.log_dirs,
            cordoned_log_dirs: record.cordoned_log_dirs,
            is_compared: record.is_compared,
            recorded_epoch: record.recorded_epoch,
            accepts_short_session: record.accepts_short_session,
        }
    }

    /// Returns the record that registers this broker as it is now, for a snapshot.
    #[must_use]
    pub fn to_record(&self) -> record::RegisterBroker {
        record::RegisterBroker {
            broker_id: self.id,
            is_migrating_zk_broker: self.is_migrating_zk_broker,
            incarnation_id: self.incarnation_id,
            broker_epoch: self.epoch,
            end_points: self.endpoints.clone(),
            features: self.features.clone(),
            rack: self.rack.clone(),
            fenced: self.fenced,
            in_controlled_shutdown: self.in_controlled_shutdown,
            log_dirs: self.log_dirs.clone(),
            cordoned_log_dirs: self.cordoned_log_dirs.clone(),
            is_compared: self.is_compared,
            recorded_epoch: self.recorded_epoch,
            accepts_short_session: self.accepts_short_session,
        }
    }

    /// Whether the broker can lead partitions.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// Whether a replica in this log directory is available, as far as the controllers know. They also allow directories whose id they
    /// have not learned yet.
    #[must_use]
    pub fn is_online(&self, log_dir: Uuid) -> bool {
        match log_dir {
            DIRECTORY_MIGRATING | DIRECTORY_UNASSIGNED => true,
            DIRECTORY_LOST => false,
            _ => self.log_dirs.is_empty() || self.log_dirs.contains(&log_dir),
        }
    }

    /// The log directory that the controller of a cluster records for a new replica. A broker with several chooses one itself.
    #[must_use]
    pub fn default_dir(&self) -> Uuid {
        match self.log_dirs[..] {
            [] => DIRECTORY_MIGRATING,
            [only] => only,
            _ => DIRECTORY_UNASSIGNED,
        }
    }

    /// Looks up a listener by name.
    #[must_use]
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name == *listener)
    }

    /// Whether the broker has a log directory for new partitions.
    #[must_use]
    pub fn has_uncordoned_dir(&self) -> bool {
        self.log_dirs.is_empty() || self.uncordoned_dirs().next().is_some()
    }

    /// The log directories for new partitions.
    pub fn uncordoned_dirs(&self) -> impl Iterator<Item = Uuid> {
        let cordoned = self.cordoned_log_dirs.as_deref().unwrap_or_default();
        self.log_dirs.iter().copied().filter(|dir| !cordoned.contains(dir))
    }

    pub(super) fn apply_change(&mut self, change: record::BrokerRegistrationChange) {
        match change.fenced {
            1 => self.fenced = true,
            -1 => self.fenced = false,
            _ => {}
        }
        self.in_controlled_shutdown |= change.in_controlled_shutdown == 1;
        self.accepts_short_session |= change.accepts_short_session;
        if change.has_recorded_epoch {
            self.recorded_epoch = self.epoch;
        }
        if !change.log_dirs.is_empty() {
            self.log_dirs = change.log_dirs;
        }
        if change.cordoned_log_dirs.is_some() {
            self.cordoned_log_dirs = change.cordoned_log_dirs;
        }
    }
}

/// Copies the texts, so that the image does not keep the buffer that they were decoded from.
fn detached_endpoint(endpoint: Endpoint) -> Endpoint {
    Endpoint { name: endpoint.name.detached(), host: endpoint.host.detached(), ..endpoint }
}

fn detached_feature(feature: FeatureRange) -> FeatureRange {
    FeatureRange { name: feature.name.detached(), ..feature }
}

/// All brokers and controllers.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Cluster {
    /// The brokers by `node.id`.
    pub brokers: BTreeMap<NodeId, Arc<BrokerImage>>,
    /// The controllers by `node.id`.
    pub controllers: BTreeMap<NodeId, Arc<record::RegisterController>>,
}

impl Cluster {
    /// Looks up a broker.
    #[must_use]
    pub fn broker(&self, id: NodeId) -> Option<&BrokerImage> {
        self.brokers.get(&id).map(Arc::as_ref)
    }

    /// Whether a broker is registered and can lead partitions.
    #[must_use]
    pub fn is_active(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(BrokerImage::is_active)
    }

    /// The brokers that can lead partitions.
    pub fn active_brokers(&self) -> impl Iterator<Item = &BrokerImage> {
        self.brokers.values().map(Arc::as_ref).filter(|broker| broker.is_active())
    }

    pub(super) fn put_controller(&mut self, record: record::RegisterController) {
        let end_points = record.end_points.into_iter().map(detached_endpoint).collect();
        let features = record.features.into_iter().map(detached_feature).collect();
        let controller = record::RegisterController { end_points, features, ..record };
        self.controllers.insert(controller.controller_id, Arc::new(controller));
    }
}
