//! Refuses to start, or to continue, with metadata that the broker cannot honour. [`millrace_metadata::support`] has the rules.

use millrace_io::Env;
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::delta::MetadataUpdate;
use millrace_metadata::support::{self, Refusal};
use millrace_metadata::topics::DIRECTORY_LOST;

use super::error::BootError;
use super::files::read_topic_id;
use super::settings::EngineSettings;
use crate::log::file_names::directory_name;
use crate::signals::Suspension;

/// Checks the metadata that the broker starts with, before any partition is opened or moved.
pub(super) async fn check_first_metadata(
    env: &Env,
    settings: &EngineSettings,
    image: &MetadataImage,
) -> Result<(), BootError> {
    let refusal = support::broker_refusal(image, settings.node_id, &*settings.broker_config);
    if let Some(refusal) = refusal.or_else(|| access_refusal(settings, image)) {
        return Err(refusal.into());
    }
    check_tiered_replicas(env, settings, image).await
}

/// Kafka ignores ACLs without an authorizer. That would give every client full access.
fn access_refusal(settings: &EngineSettings, image: &MetadataImage) -> Option<Refusal> {
    support::access_refusal(image).filter(|_| !settings.broker_config.has_authorizer())
}

/// Without a store, refuses a replica whose first records may be in the remote tier only. Opening it would advance its log start offset,
/// and a later leader deletes the remote segments before that offset.
///
/// A replica that is recorded as lost was refused while millrace ran, and has all of its records. Kafka would have reported its directory.
async fn check_tiered_replicas(
    env: &Env,
    settings: &EngineSettings,
    image: &MetadataImage,
) -> Result<(), BootError> {
    if settings.broker_config.settings(&BrokerOverrides::default()).topic_defaults.has_store {
        return Ok(());
    }
    for topic in image.topics.iter().filter(|it| support::is_tiered(&image.configs, &it.name)) {
        let replicas = topic.partitions.iter().filter(|partition| {
            partition.directory_on(settings.node_id).is_some_and(|dir| dir != DIRECTORY_LOST)
        });
        for name in replicas.map(|partition| directory_name(&topic.name, partition.index)) {
            for log_dir in (0..settings.log_dirs.len()).map(|index| settings.log_dir(index)) {
                // A log directory that cannot be read is taken offline, with its partitions.
                if read_topic_id(env, &log_dir.join(&name))
                    .await
                    .is_ok_and(|id| id == Some(topic.id))
                {
                    return Err(Refusal::TieredStorage { topic: topic.name.to_string() }.into());
                }
            }
        }
    }
    Ok(())
}

/// Checks new metadata of a cluster before the shards get them, and suspends or resumes the service.
///
/// # Errors
/// If the broker has to stop.
pub(super) fn check_update(
    settings: &EngineSettings,
    suspension: &Suspension,
    MetadataUpdate { image, delta }: &MetadataUpdate,
) -> Result<(), Refusal> {
    if delta.features.is_some() || delta.has_broker_configs() {
        support::broker_refusal(image, settings.node_id, &*settings.broker_config)
            .map_or(Ok(()), Err)?;
    }
    let refusal = access_refusal(settings, image);
    match (suspension.replace(refusal.is_some()), refusal) {
        (false, Some(refusal)) => {
            tracing::error!("THE BROKER SERVES NO CLIENTS, because {refusal}")
        }
        (true, None) => tracing::info!("the cluster has no ACLs any more: serving clients again"),
        _ => {}
    }
    Ok(())
}
