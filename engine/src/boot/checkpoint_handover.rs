//! Copies checkpointed offsets to the files of the shards that own their partitions now.
//!
//! A shard replaces its checkpoint files with the offsets of its own partitions. Without this step, it would erase those of partitions that
//! it had in the previous run, possibly long before their new shards write anything. The step only adds entries, so a crash loses none.

use std::path::{Path, PathBuf};

use millrace_formats::types::TopicPartition;
use millrace_io::Env;
use millrace_metadata::MetadataImage;
use millrace_metadata::owners::Owners;

use super::error::BootError;
use super::files::write_file;
use super::settings::EngineSettings;
use super::shard_tasks::run_on_shards;
use crate::log::offset_checkpoint::LogOffsets;
use crate::rpc::ShardClient;
use crate::shard::event::CheckpointFile;
use crate::storage::write::checkpoint_files::{
    format_checkpoint, offsets_file_name, parse_checkpoint, read_text_file,
};

/// Returns whether all offsets are in the files of their owners. A full or failing disk prevents that, but not the start.
pub(super) async fn hand_over_checkpoints(
    client: &ShardClient,
    settings: &EngineSettings,
    image: &MetadataImage,
    owners: &Owners,
) -> Result<bool, BootError> {
    use CheckpointFile::{CleanOffsets, HighWatermarks, LogStarts, RecoveryPoints};
    let log_dirs = client.log_dirs();
    let owner = |at| {
        let has_replica = image.topics.partition(at)?.replicas.contains(&settings.node_id);
        has_replica.then(|| usize::from(owners.shard_of(at)))
    };
    let mut is_complete = true;
    for file in [LogStarts, RecoveryPoints, HighWatermarks, CleanOffsets] {
        let paths = (0..settings.shards).map(|shard| {
            let available = log_dirs.id(log_dirs.index_for_shard(shard));
            available.map(|_| settings.log_dir_of(shard).join(offsets_file_name(file, shard)))
        });
        if let Some(error) = hand_over(client, paths.collect(), owner).await?.first() {
            tracing::warn!(%error, "cannot copy checkpoints to the shards that have their partitions now");
            is_complete = false;
        }
    }
    Ok(is_complete)
}

/// `paths` has one kind of file for each shard whose directory is available. Returns the errors of the files that were skipped.
async fn hand_over(
    client: &ShardClient,
    paths: Vec<Option<PathBuf>>,
    owner: impl Fn(TopicPartition) -> Option<usize>,
) -> Result<Vec<BootError>, BootError> {
    let reads = paths.iter().cloned();
    let reads = reads.map(|path| async move |env: Env| read(&env, path.as_deref()).await);
    let stored = run_on_shards(client, reads.collect()).await?;
    let mut extended: Vec<Option<LogOffsets>> = vec![None; stored.len()];
    for (log, offset) in stored.iter().flatten().flatten() {
        if let Some(shard) = owner(log.partition)
            && let (Some(Ok(own)), Some(extended)) = (stored.get(shard), extended.get_mut(shard))
            && extended.as_ref().unwrap_or(own).get(log) < Some(offset)
        {
            extended.get_or_insert_with(|| own.clone()).insert(*log, *offset);
        }
    }
    let writes = paths.into_iter().zip(extended).map(|(path, offsets)| {
        async move |env: Env| write_file(&env, &path?, format_checkpoint(&offsets?)).await.err()
    });
    let failed_writes = run_on_shards(client, writes.collect()).await?.into_iter().flatten();
    Ok(stored.into_iter().filter_map(Result::err).chain(failed_writes).collect())
}

async fn read(env: &Env, path: Option<&Path>) -> Result<LogOffsets, BootError> {
    let Some(path) = path else { return Ok(LogOffsets::new()) };
    match read_text_file(env, path, parse_checkpoint).await {
        // Recovery has reported it.
        Err(failure) if failure.is_corruption => Ok(LogOffsets::new()),
        read => Ok(read?.unwrap_or_default()),
    }
}
