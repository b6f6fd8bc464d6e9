//! Returns partitions to the shards whose checkpoint files have them, and copies the offsets of the others to the files of their new shards.
//!
//! A shard replaces its checkpoint files with the offsets of its own partitions. Without this step, it would erase those of partitions that
//! it had in the previous run, possibly long before their new shards write anything. The step only adds entries, so a crash loses none.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use millrace_formats::types::{ShardId, TopicPartition, Uuid};
use millrace_io::Env;
use millrace_metadata::MetadataImage;
use millrace_metadata::owners::Owners;
use millrace_metadata::shard_assignments::ShardAssignments;

use super::error::BootError;
use super::files::write_file;
use super::settings::EngineSettings;
use super::shard_tasks::run_on_shards;
use crate::balancer::ActiveShards;
use crate::log::offset_checkpoint::LogOffsets;
use crate::rpc::ShardClient;
use crate::shard::event::CheckpointFile;
use crate::storage::write::checkpoint_files::{
    format_checkpoint, offsets_file_name, parse_checkpoint, read_text_file,
};

/// Chooses the shard of each replica. `moved` are those that were found in another directory than recorded.
pub(super) async fn assign_shards(
    client: &ShardClient,
    settings: &EngineSettings,
    image: &MetadataImage,
    moved: &BTreeMap<TopicPartition, Uuid>,
) -> Result<ShardAssignments, BootError> {
    let (log_dirs, shards) = (client.log_dirs(), settings.shards);
    let fixed = match settings.active_shards {
        ActiveShards::ByLoad(_) if usize::from(shards) > log_dirs.count() => None,
        ActiveShards::Fixed(count) | ActiveShards::Shuffled { count, .. } => {
            Some(count.min(shards))
        }
        ActiveShards::ByLoad(_) => Some(shards),
    };
    if let Some(active) = fixed {
        return Ok(ShardAssignments::new(log_dirs, active, image, moved));
    }
    let stored =
        read_all(client, &paths_of(client, settings, CheckpointFile::RecoveryPoints)).await?;
    let mut newest = BTreeMap::new();
    for (shard, points) in (0..).zip(stored) {
        for (log, point) in points.unwrap_or_default() {
            let found = (log.generation, point, Reverse::<ShardId>(shard));
            let known = newest.entry(log.partition).or_insert(found);
            *known = found.max(*known);
        }
    }
    let previous = newest.into_iter().map(|(id, (.., shard))| (id, shard.0)).collect();
    Ok(ShardAssignments::elastic(log_dirs, shards, image, moved, &previous))
}

/// One kind of file for each shard whose directory is available.
fn paths_of(
    client: &ShardClient,
    settings: &EngineSettings,
    file: CheckpointFile,
) -> Vec<Option<PathBuf>> {
    let log_dirs = client.log_dirs();
    let paths = (0..settings.shards).map(|shard| {
        let available = log_dirs.id(log_dirs.index_for_shard(shard));
        available.map(|_| settings.log_dir_of(shard).join(offsets_file_name(file, shard)))
    });
    paths.collect()
}

async fn read_all(
    client: &ShardClient,
    paths: &[Option<PathBuf>],
) -> Result<Vec<Result<LogOffsets, BootError>>, BootError> {
    let reads = paths.iter().cloned();
    let reads = reads.map(|path| async move |env: Env| read(&env, path.as_deref()).await);
    run_on_shards(client, reads.collect()).await
}

/// Returns whether all offsets are in the files of their owners. A full or failing disk prevents that, but not the start.
pub(super) async fn hand_over_checkpoints(
    client: &ShardClient,
    settings: &EngineSettings,
    image: &MetadataImage,
    owners: &Owners,
) -> Result<bool, BootError> {
    use CheckpointFile::{CleanOffsets, HighWatermarks, LogStarts, RecoveryPoints};
    let owner = |at| {
        let has_replica = image.topics.partition(at)?.replicas.contains(&settings.node_id);
        has_replica.then(|| usize::from(owners.shard_of(at)))
    };
    let mut is_complete = true;
    for file in [LogStarts, RecoveryPoints, HighWatermarks, CleanOffsets] {
        if let Some(error) =
            hand_over(client, paths_of(client, settings, file), owner).await?.first()
        {
            tracing::warn!(%error, "cannot copy checkpoints to the shards that have their partitions now");
            is_complete = false;
        }
    }
    Ok(is_complete)
}

/// Returns the errors of the files that were skipped.
async fn hand_over(
    client: &ShardClient,
    paths: Vec<Option<PathBuf>>,
    owner: impl Fn(TopicPartition) -> Option<usize>,
) -> Result<Vec<BootError>, BootError> {
    let stored = read_all(client, &paths).await?;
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
