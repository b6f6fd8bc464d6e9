//! Deals with moves between log directories that had not ended when the broker stopped.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_formats::types::{TopicPartition, Uuid};
use millrace_io::Env;
use millrace_metadata::MetadataImage;
use millrace_metadata::placement::LogDirs;

use super::partition_dirs::read_topic_id;
use super::strays::Strays;
use super::{BootError, EngineSettings};
use crate::log::file_names::{
    DirectoryKind, PartitionDirectoryName, directory_name, renamed_directory_name,
};
use crate::partition::epochs;
use crate::rpc::ShardClient;
use crate::shard::log_dir_moves::MovePartition;
use crate::storage::is_full;

/// Completes the moves whose commit point is in the metadata log: the partition's previous log directory accepted no records after
/// the copy was complete. Also uses a complete copy if the partition is nowhere else, because a power failure can undo the commit
/// point after the previous directory is gone. All other copies are given up. Returns the moves to start again, as Kafka does.
///
/// # Errors
/// If a log directory cannot be read or changed.
pub(super) async fn complete_moves(strays: &Strays<'_>) -> Result<Vec<MovePartition>, BootError> {
    let Strays { env, settings, image, broker } = *strays;
    let log_dirs = &broker.identity.log_dirs;
    let mut unfinished = Vec::new();
    let count = settings.log_dirs.len();
    let are_all_readable = (0..count).all(|index| log_dirs.id(index).is_some());
    for index in (0..count).filter(|index| log_dirs.id(*index).is_some()) {
        let dir = settings.log_dir(index);
        let failed = |source| BootError::Io { path: dir.to_owned(), source };
        let entries = env.list_dir(dir).await.map_err(failed)?;
        for entry in entries.into_iter().filter(|entry| entry.is_dir) {
            let name = PartitionDirectoryName::parse(&entry.name);
            let Some(name) = name.filter(|name| name.kind == DirectoryKind::Future) else {
                continue;
            };
            let topic_id = read_topic_id(env, &entry.path).await?;
            let at =
                topic_id.map(|topic_id| TopicPartition { topic_id, partition: name.partition });
            let Some((at, partition)) = at.and_then(|at| Some((at, image.topics.partition(at)?)))
            else {
                discard_copy(strays, &entry.path, &name).await?;
                continue;
            };
            let is_assigned = partition.directory_on(settings.node_id) == log_dirs.id(index);
            let others = find_directories(env, settings, log_dirs, (image, at)).await?;
            let is_used = match is_assigned {
                true => others.iter().all(|(other, _)| *other != index),
                false => others.is_empty() && are_all_readable,
            };
            if is_used && is_complete(env, &entry.path).await? {
                let topic = image.topics.by_id(at.topic_id).map(|topic| Arc::clone(&topic.name));
                let target = dir.join(directory_name(&topic.unwrap_or_default(), at.partition));
                tracing::info!(directory = %target.display(),
                    "completing the move of a partition to this log directory");
                if env.list_dir(&target).await.is_ok() {
                    // It belonged to an earlier topic of the same name.
                    strays.dispose(&target, &name).await?;
                }
                rename(env, &entry.path, &target).await?;
                for (_, previous) in others {
                    remove_dir(env, &previous, &name).await?;
                }
                continue;
            }
            match others.is_empty() {
                true => discard_copy(strays, &entry.path, &name).await?,
                false => remove_dir(env, &entry.path, &name).await?,
            }
            let path = Arc::from(dir);
            unfinished.push(MovePartition { partition: at, log_dir: index, path });
        }
    }
    Ok(unfinished)
}

/// Gives up a copy whose original was not found. A complete one may have the last records of its partition.
async fn discard_copy(
    strays: &Strays<'_>,
    copy: &Path,
    name: &PartitionDirectoryName,
) -> Result<(), BootError> {
    match is_complete(strays.env, copy).await? {
        true => strays.dispose(copy, name).await,
        false => remove_dir(strays.env, copy, name).await,
    }
}

/// Whether a copy has the file that is written last.
async fn is_complete(env: &Env, copy: &Path) -> Result<bool, BootError> {
    let entries = env.list_dir(copy).await;
    let entries = entries.map_err(|source| BootError::Io { path: copy.to_owned(), source })?;
    Ok(entries.iter().any(|entry| entry.name == epochs::FILE_NAME))
}

/// The directories of a partition, with the indexes of their log directories.
pub(super) async fn find_directories(
    env: &Env,
    settings: &EngineSettings,
    log_dirs: &LogDirs,
    (image, at): (&MetadataImage, TopicPartition),
) -> Result<Vec<(usize, PathBuf)>, BootError> {
    let mut found = Vec::new();
    let Some(topic) = image.topics.by_id(at.topic_id) else { return Ok(found) };
    let name = directory_name(&topic.name, at.partition);
    for index in (0..settings.log_dirs.len()).filter(|index| log_dirs.id(*index).is_some()) {
        let path = settings.log_dir(index).join(&name);
        if read_topic_id(env, &path).await? == Some(at.topic_id) {
            found.push((index, path));
        }
    }
    Ok(found)
}

/// Removes a directory whose records are not needed.
pub(super) async fn remove_dir(
    env: &Env,
    path: &Path,
    name: &PartitionDirectoryName,
) -> Result<(), BootError> {
    let unique = Uuid(u128::from(env.random()) << 64 | u128::from(env.random()));
    let deleted =
        renamed_directory_name(&name.topic, name.partition, DirectoryKind::Delete, unique);
    let target = path.with_file_name(deleted);
    // A directory without some of its files must not look like a complete one.
    match rename(env, path, &target).await {
        Err(BootError::Io { source, .. }) if is_full(&source) => {
            // The new name may need another block. Removing files does not.
            let failed = |source| BootError::Io { path: path.to_owned(), source };
            env.remove_dir(path).await.map_err(failed)?;
            return env.sync_dir(path.parent().unwrap_or(path)).await.map_err(failed);
        }
        renamed => renamed?,
    }
    let owned = env.clone();
    env.spawn(async move {
        if let Err(error) = owned.remove_dir(&target).await {
            tracing::warn!(path = %target.display(), %error, "cannot remove the directory of a moved or deleted partition");
        }
    });
    Ok(())
}

pub(super) async fn rename(env: &Env, from: &Path, to: &Path) -> Result<(), BootError> {
    let failed = |source| BootError::Io { path: from.to_owned(), source };
    env.rename(from, to).await.map_err(failed)?;
    env.sync_dir(to.parent().unwrap_or(to)).await.map_err(failed)
}

/// Starts moves again. They wait until their partitions are open.
pub(super) async fn restart_moves(client: &ShardClient, unfinished: Vec<MovePartition>) {
    for call in unfinished {
        let partition = call.partition;
        if let Err(error) = client.call(client.owner(partition), call).await {
            tracing::warn!(%error, topic_id = %partition.topic_id, partition = partition.partition,
                "cannot continue to move a partition to another log directory");
        }
    }
}
