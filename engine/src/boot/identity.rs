//! `meta.properties`: the node and cluster that the log directories belong to, and the id of each directory.

use millrace_base::inject_fault;
use millrace_formats::types::Uuid;
use millrace_io::Env;
use millrace_metadata::loader::DeletedTopics;
use millrace_metadata::{MetadataImage, bootstrap};

use super::error::BootError;
use super::files::{read_topic_id, write_file};
use super::settings::{EngineSettings, METADATA_DIR};
use super::state::LogDirContents;
use crate::log::file_names::{DirectoryKind, PartitionDirectoryName};
use crate::log::meta_properties::{META_PROPERTIES, MetaProperties};

/// The cluster id of the log directories. If all directories are new, it is the configured one, if there is one.
///
/// # Errors
/// If a directory belongs to another node or cluster than configured, or two belong to different clusters.
pub(super) fn find_cluster_id(
    settings: &EngineSettings,
    seen: &[LogDirContents],
    in_cluster: bool,
) -> Result<Option<String>, BootError> {
    let used = || seen.iter().filter_map(|directory| Some((directory, directory.meta.as_ref()?)));
    let path = |directory: &LogDirContents| settings.log_dir(directory.index).to_owned();
    let first = settings.log_dir(0).to_owned();
    for (directory, meta) in used() {
        if let Some(found) = meta.node_id.filter(|id| *id != settings.node_id) {
            let (path, configured) = (path(directory), settings.node_id);
            return Err(BootError::NodeIdMismatch { path, found, configured });
        }
        if let Some((found, configured)) = meta.cluster_id.clone().zip(settings.cluster_id.clone())
            && found != configured
        {
            return Err(BootError::OtherCluster { path: path(directory), found, configured });
        }
    }
    let misplaced = seen.iter().find(|d| d.index > 0 && d.contains(METADATA_DIR));
    if let Some(found) = misplaced.filter(|_| !settings.has_controller) {
        return Err(BootError::MetadataLogNotInFirstDirectory { found: path(found), first });
    }
    let of_first = seen.first().filter(|directory| directory.index == 0);
    let mut expected = of_first.and_then(|directory| directory.meta.as_ref()?.cluster_id.clone());
    if in_cluster && expected.is_none() {
        // The quorum has the metadata that a new first directory lacks.
        expected = used().find_map(|(_, meta)| meta.cluster_id.clone());
    }
    for (directory, meta) in used() {
        let Some(found) = meta.cluster_id.clone() else { continue };
        match &expected {
            None => {
                let used = path(directory);
                return Err(BootError::FirstDirectoryUnused { first, used, cluster_id: found });
            }
            Some(expected) if *expected != found => {
                let (path, expected) = (path(directory), expected.clone());
                return Err(BootError::ClusterIdMismatch { path, found, first, expected });
            }
            Some(_) => {}
        }
        let is_same = |other: &&(&LogDirContents, &MetaProperties)| {
            other.0.index < directory.index
                && meta.directory_id.is_some()
                && other.1.directory_id == meta.directory_id
        };
        if let Some((other, _)) = used().find(|other| is_same(&other)) {
            let (first, second) = (path(other), path(directory));
            return Err(BootError::DuplicateDirectoryId { first, second });
        }
    }
    Ok(expected.or_else(|| settings.cluster_id.clone()))
}

/// Refuses the metadata of a second cluster with the same id, which controllers found if they start without their disks.
///
/// The cluster of a broker with partitions knows its registration or one of its topics, if only as deleted, unless a recovery of the quorum has lost both.
pub(super) async fn check_history(
    env: &Env,
    settings: &EngineSettings,
    seen: &[LogDirContents],
    (image, deleted): (&MetadataImage, &DeletedTopics),
) -> Result<(), BootError> {
    let is_registered = image.cluster.broker(settings.node_id).is_some_and(|broker| {
        broker.log_dirs.is_empty() || seen.iter().any(|it| broker.log_dirs.contains(&it.id))
    });
    if is_registered || image.recovery() != 0 || inject_fault!(JoinSecondCluster) {
        return Ok(());
    }
    let mut unknown = None;
    for entry in seen.iter().flat_map(|directory| &directory.entries) {
        let name = PartitionDirectoryName::parse(&entry.name);
        if name.is_some_and(|it| it.kind == DirectoryKind::Current)
            && entry.name != METADATA_DIR
            && let Ok(Some(id)) = read_topic_id(env, &entry.path).await
        {
            if image.topics.by_id(id).is_some() || deleted.contains_key(&id) {
                return Ok(());
            }
            unknown = Some(entry.path.clone());
        }
    }
    unknown.map_or(Ok(()), |path| Err(BootError::OtherHistory { path }))
}

pub(super) fn new_id(env: &Env) -> Uuid {
    bootstrap::random_uuid(&mut || u128::from(env.random()) << 64 | u128::from(env.random()))
}

/// Writes `meta.properties` of a log directory unless it is complete, and returns it. This drops the link to a WAL directory that is
/// no longer configured.
pub(super) async fn write_meta_properties(
    env: &Env,
    settings: &EngineSettings,
    directory: &LogDirContents,
    cluster_id: &str,
) -> Result<MetaProperties, BootError> {
    let complete = MetaProperties {
        version: 1,
        cluster_id: Some(cluster_id.to_owned()),
        node_id: Some(settings.node_id),
        directory_id: Some(directory.id),
        wal: directory.wal_link.clone(),
    };
    if directory.meta.as_ref() != Some(&complete) {
        let path = settings.log_dir(directory.index).join(META_PROPERTIES);
        write_file(env, &path, complete.to_text()).await?;
    }
    let before = directory.meta.as_ref().and_then(|meta| meta.wal.as_ref());
    if let Some(link) = before.filter(|_| complete.wal.is_none()) {
        tracing::info!(wal_dir = %link.path.display(), "the WAL directory is no longer used, and can be emptied");
    }
    Ok(complete)
}
