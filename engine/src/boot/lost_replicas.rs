//! Finds the replicas of a broker in a cluster that may have had records, although no log directory has them now.
//!
//! Usually the metadata show that: they name a directory that the broker does not have. But they name none before `metadata.version`
//! 3.7-IV2, nor for a new replica until the broker has reported it. Such a replica looks like one that was never created. Only the first
//! start after a disk was replaced can tell the difference, so it lists them in a file before it changes anything else.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::PathBuf;

use bytes::Bytes;
use millrace_formats::types::{LogId, TopicPartition, Uuid};
use millrace_io::Env;
use millrace_metadata::MetadataImage;
use millrace_metadata::placement::LogDirs;
use millrace_metadata::topics::{DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED};

use super::error::BootError;
use super::files::{LOST_REPLICAS, find_directories, read_topic_id};
use super::settings::EngineSettings;
use super::state::LogDirContents;
use crate::log::file_names::{DirectoryKind, PartitionDirectoryName};
use crate::storage::write::checkpoint_files::{format_checkpoint, parse_checkpoint};

/// Maximum size of [`LOST_REPLICAS`]. Bytes.
const FILE_BYTES_MAX: usize = 64 * 1024 * 1024;

fn file_path(settings: &EngineSettings) -> PathBuf {
    settings.log_dir(0).join(LOST_REPLICAS)
}

/// If a log directory is new or gone, lists the replicas that it may have had although the metadata do not say so. This has to precede
/// `meta.properties` and the registration, which both erase the evidence.
pub(super) async fn record_unplaced_replicas(
    env: &Env,
    settings: &EngineSettings,
    seen: &[LogDirContents],
    image: &MetadataImage,
) -> Result<(), BootError> {
    let registered = image.cluster.broker(settings.node_id).map(|broker| &broker.log_dirs);
    let is_gone = |id: &Uuid| seen.iter().all(|directory| directory.id != *id);
    if seen.iter().all(|directory| directory.meta.is_some())
        && !registered.is_some_and(|ids| ids.iter().any(is_gone))
    {
        return Ok(());
    }
    let mut replicas = read_list(env, settings).await?;
    let known = replicas.len();
    for topic in image.topics.iter_by_id() {
        let unplaced = topic.partitions.iter().filter(|partition| {
            let recorded = partition.directory_on(settings.node_id);
            matches!(recorded, Some(DIRECTORY_MIGRATING | DIRECTORY_UNASSIGNED))
        });
        replicas
            .extend(unplaced.map(|of| TopicPartition { topic_id: topic.id, partition: of.index }));
    }
    if replicas.len() == known { Ok(()) } else { write_list(env, settings, &replicas).await }
}

/// Adds the lost replicas to `moved`, with [`DIRECTORY_LOST`]: those in the list, and those that were quarantined because outdated metadata
/// did not have them.
pub(super) async fn mark_lost_replicas(
    env: &Env,
    settings: &EngineSettings,
    log_dirs: &LogDirs,
    image: &MetadataImage,
    moved: &mut BTreeMap<TopicPartition, Uuid>,
) -> Result<(), BootError> {
    let listed = read_list(env, settings).await?;
    let mut still_lost = BTreeSet::new();
    for at in listed.union(&quarantined_replicas(env, settings, log_dirs).await?) {
        if find_directories(env, settings, log_dirs, (image, *at)).await?.is_empty() {
            moved.entry(*at).or_insert(DIRECTORY_LOST);
            let partition = image.topics.partition(*at).filter(|_| listed.contains(at));
            still_lost
                .extend(partition.and_then(|of| of.directory_on(settings.node_id)).map(|_| *at));
        }
    }
    if still_lost == listed { Ok(()) } else { write_list(env, settings, &still_lost).await }
}

async fn quarantined_replicas(
    env: &Env,
    settings: &EngineSettings,
    log_dirs: &LogDirs,
) -> Result<BTreeSet<TopicPartition>, BootError> {
    let mut replicas = BTreeSet::new();
    for index in (0..settings.log_dirs.len()).filter(|index| log_dirs.id(*index).is_some()) {
        let dir = settings.log_dir(index);
        let failed = |source| BootError::Io { path: dir.to_owned(), source };
        for entry in env.list_dir(dir).await.map_err(failed)? {
            // An unreadable directory that nothing uses does not prevent the start.
            if let Some(name) = PartitionDirectoryName::parse(&entry.name)
                && name.kind == DirectoryKind::Stray
                && let Ok(Some(topic_id)) = read_topic_id(env, &entry.path).await
            {
                replicas.insert(TopicPartition { topic_id, partition: name.partition });
            }
        }
    }
    Ok(replicas)
}

async fn read_list(
    env: &Env,
    settings: &EngineSettings,
) -> Result<BTreeSet<TopicPartition>, BootError> {
    let path = file_path(settings);
    match env.read_file(&path, FILE_BYTES_MAX).await {
        Ok(bytes) => match parse_checkpoint(&String::from_utf8_lossy(&bytes)) {
            Ok(logs) => Ok(logs.keys().map(|log| log.partition).collect()),
            Err(error) => Err(BootError::Malformed { path, reason: error.to_string() }),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(source) => Err(BootError::Io { path, source }),
    }
}

async fn write_list(
    env: &Env,
    settings: &EngineSettings,
    replicas: &BTreeSet<TopicPartition>,
) -> Result<(), BootError> {
    let path = file_path(settings);
    let written = if replicas.is_empty() {
        env.remove_file(&path).await
    } else {
        let logs = replicas.iter().map(|&partition| (LogId { partition, generation: 0 }, 0));
        env.write_file_atomically(&path, Bytes::from(format_checkpoint(&logs.collect()))).await
    };
    written.map_err(|source| BootError::Io { path, source })
}
