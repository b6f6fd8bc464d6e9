//! Deals with moves between log directories that had not ended when the broker stopped.

use std::path::Path;
use std::sync::Arc;

use millrace_formats::types::TopicPartition;
use millrace_io::Env;

use super::error::BootError;
use super::files::{find_directories, list_partitions, read_topic_id, remove_dir, rename};
use super::strays::Strays;
use crate::log::file_names::{DirectoryKind, PartitionDirectoryName, directory_name};
use crate::partition::epochs;
use crate::rpc::ShardClient;
use crate::shard::log_dir_moves::MovePartition;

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
        for (copy, name) in list_partitions(env, dir).await? {
            if name.kind != DirectoryKind::Future {
                continue;
            }
            let topic_id = read_topic_id(env, &copy).await?;
            let at =
                topic_id.map(|topic_id| TopicPartition { topic_id, partition: name.partition });
            let Some((at, partition)) = at.and_then(|at| Some((at, image.topics.partition(at)?)))
            else {
                discard_copy(strays, &copy, &name).await?;
                continue;
            };
            let is_assigned = partition.directory_on(settings.node_id) == log_dirs.id(index);
            let others = find_directories(env, settings, log_dirs, (image, at)).await?;
            let is_used = match is_assigned {
                true => others.iter().all(|(other, _)| *other != index),
                false => others.is_empty() && are_all_readable,
            };
            if is_used && is_complete(env, &copy).await? {
                let topic = image.topics.by_id(at.topic_id).map(|topic| Arc::clone(&topic.name));
                let target = dir.join(directory_name(&topic.unwrap_or_default(), at.partition));
                tracing::info!(directory = %target.display(),
                    "completing the move of a partition to this log directory");
                if env.list_dir(&target).await.is_ok() {
                    // It belonged to an earlier topic of the same name.
                    strays.dispose(&target, &name).await?;
                }
                rename(env, &copy, &target).await?;
                for (_, previous) in others {
                    remove_dir(env, &previous, &name).await?;
                }
                continue;
            }
            match others.is_empty() {
                true => discard_copy(strays, &copy, &name).await?,
                false => remove_dir(env, &copy, &name).await?,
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
