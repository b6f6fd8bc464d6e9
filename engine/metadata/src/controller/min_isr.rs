//! Keeps `min.insync.replicas` the same on all nodes while eligible leader replicas are enabled (KIP-966).
//!
//! A controller concludes from this value which replicas have all committed records, so it must not differ from the leader's.

use super::Controller;
use super::error::ControllerError;
use crate::MetadataImage;
use crate::broker_config::{BrokerOverrides, ConfigUpdates};
use crate::configs::{ConfigResource, ResourceKind};
use crate::features::ELR_VERSION;
use crate::record::{self, MetadataRecord};

pub(super) const MIN_ISR: &str = "min.insync.replicas";

impl Controller {
    /// The records that give the cluster a value, and remove those of single brokers.
    pub(super) fn unify_min_isr(&self, image: &MetadataImage) -> Vec<MetadataRecord> {
        let record = |broker: &str, value: Option<String>| record::Config {
            resource_type: ResourceKind::BROKER.0,
            resource_name: broker.into(),
            name: MIN_ISR.into(),
            value: value.map(Into::into),
        };
        let configured = image.configs.iter().filter(|(resource, values)| {
            resource.kind == ResourceKind::BROKER && values.contains_key(MIN_ISR)
        });
        let (cluster, brokers): (Vec<_>, Vec<_>) =
            configured.map(|(resource, _)| &*resource.name).partition(|name| name.is_empty());
        let fixed = self.broker_config.settings(&BrokerOverrides::default()).topic_defaults;
        let value = fixed.min_insync_replicas.to_string();
        let added = cluster.is_empty().then(|| record("", Some(value)));
        let removed = brokers.into_iter().map(|broker| record(broker, None));
        added.into_iter().chain(removed).map(Into::into).collect()
    }
}

/// The record that has to follow a change of the value for `resource`: with a lower one, the high watermark can pass the eligible leader
/// replicas.
pub(super) fn clear_elr(
    image: &MetadataImage,
    resource: &ConfigResource,
) -> Option<MetadataRecord> {
    let topic = match resource.kind {
        ResourceKind::TOPIC => &*resource.name,
        ResourceKind::BROKER => "",
        _ => return None,
    };
    let has_elr = image.features.has_eligible_leader_replicas();
    has_elr.then(|| record::ClearElr { topic_name: topic.into() }.into())
}

/// Validates changes to the configuration of a broker, or of all brokers.
pub(super) fn check_changes(
    image: &MetadataImage,
    resource: &ConfigResource,
    changes: &ConfigUpdates,
) -> Result<(), ControllerError> {
    let problem = match changes.get(MIN_ISR).filter(|_| image.features.level(ELR_VERSION) > 0) {
        Some(_) if !resource.name.is_empty() => format!("Broker-level {MIN_ISR} cannot be altered"),
        Some(None) => format!("Cluster-level {MIN_ISR} cannot be removed"),
        _ => return Ok(()),
    };
    Err(ControllerError::InvalidConfig(format!("{problem} while ELR is enabled.")))
}
