//! Validates the settings of the brokers of a cluster, and those of topics that only Kafka's brokers implement.

use super::topic_rules::UNCLEAN_ELECTION;
use crate::metadata::MetadataImage;
use crate::metadata::broker_config::ConfigUpdates;
use crate::metadata::configs::ConfigResource;
use crate::metadata::controller::ControllerError;
use crate::metadata::controller::min_isr::MIN_ISR;
use crate::metadata::record::LEVEL_CORDONED;
use crate::metadata::support;
use crate::topic_config::{self, TopicConfig};
use crate::types::NodeId;

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
/// Kafka's brokers create this topic when they start with tiered storage.
const REMOTE_LOG_METADATA: &str = "__remote_log_metadata";
/// The value of a local retention limit that means the limit of the whole log.
const SAME_AS_TOTAL: i64 = -2;

/// A broker validates its settings before it forwards them, and may know others than this release does. So this checks only the settings
/// that controllers depend on.
pub fn check_broker_changes(
    image: &MetadataImage,
    voters: &[NodeId],
    resource: &ConfigResource,
    changes: &ConfigUpdates,
) -> Result<(), ControllerError> {
    if changes.contains_key(CORDONED_LOG_DIRS) && image.features.metadata_version() < LEVEL_CORDONED
    {
        let message = format!("Setting {CORDONED_LOG_DIRS} requires metadata.version >= 4.3-IV0.");
        return Err(ControllerError::InvalidConfig(message));
    }
    for definition in [MIN_ISR, UNCLEAN_ELECTION].into_iter().filter_map(topic_config::definition) {
        if let Some(Some(text)) = changes.get(definition.name) {
            let value = definition.parse(text);
            value.map_err(|error| ControllerError::InvalidConfig(error.to_string()))?;
        }
    }
    let is_known = |id: &NodeId| {
        let cluster = &image.cluster;
        cluster.broker(*id).is_some() || cluster.controllers.contains_key(id) || voters.contains(id)
    };
    match resource.name.parse().ok().filter(|id| !is_known(id)) {
        Some(id) => {
            Err(ControllerError::BrokerNotRegistered(format!("No node with id {id} found.")))
        }
        None => Ok(()),
    }
}

/// Whether the metadata show that the brokers of the cluster can tier this topic.
pub fn has_tiered_storage(image: &MetadataImage, topic: &str) -> bool {
    image.topics.id_of(REMOTE_LOG_METADATA).is_some()
        || support::tiering_refusal(&image.configs, topic).is_some()
}

/// Checks the new configuration of a topic against the rules of tiered storage (KIP-405, KIP-950).
pub fn check_tiering(image: &MetadataImage, topic: &str, new: &TopicConfig) -> Result<(), String> {
    if !new.remote_storage_enable {
        let was_tiered = support::tiering_refusal(&image.configs, topic).is_some();
        if was_tiered && !new.remote_log_delete_on_disable {
            return Err("Disabling remote storage deletes the remote records, which needs \
                remote.log.delete.on.disable=true. To keep them, set remote.log.copy.disable=true \
                instead."
                .to_owned());
        }
        return Ok(());
    }
    if new.cleanup_policy.compact {
        return Err("A compacted topic cannot use remote storage.".to_owned());
    }
    for (unit, total, local, lag) in [
        ("bytes", new.retention_bytes, new.local_retention_bytes, new.remote_copy_lag_bytes),
        ("ms", new.retention_ms, new.local_retention_ms, new.remote_copy_lag_ms),
    ] {
        let local = if local == SAME_AS_TOTAL { total } else { local };
        if total >= 0 && !(0..=total).contains(&local) {
            return Err(format!("local.retention.{unit} must not exceed retention.{unit}."));
        }
        if local >= 0 && lag > local {
            return Err(format!("remote.copy.lag.{unit} must not exceed local.retention.{unit}."));
        }
        if new.remote_log_copy_disable && local != total {
            return Err(format!(
                "With remote.log.copy.disable=true, local.retention.{unit} must equal retention.{unit}."
            ));
        }
    }
    Ok(())
}
