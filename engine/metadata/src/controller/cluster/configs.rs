//! Validates the settings of the brokers of a cluster.

use millrace_formats::types::NodeId;

use super::topic_rules::UNCLEAN_ELECTION;
use crate::MetadataImage;
use crate::broker_config::ConfigUpdates;
use crate::configs::ConfigResource;
use crate::controller::ControllerError;
use crate::controller::min_isr::MIN_ISR;
use crate::controller::topic_name::REMOTE_LOG_METADATA;
use crate::record::LEVEL_CORDONED;
use crate::support;
use crate::topic_config;

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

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
    image.topics.id_of(REMOTE_LOG_METADATA).is_some() || support::is_tiered(&image.configs, topic)
}
