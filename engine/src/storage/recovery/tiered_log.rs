//! Opens a log whose first records may be in the remote tier only.
//!
//! A log start that is too high deletes remote segments, and one that is too low only fails reads. In doubt, recovery chooses the lower one,
//! and the list of remote segments corrects it later.

use millrace_base::inject_fault;
use millrace_base::limits::CATALOG_RESERVED_BYTES;
use millrace_formats::types::Offset;
use millrace_io::File;
use millrace_io::memory::align_up;

use crate::log::partition_metadata::{LogChange, PartitionMetadata};
use crate::partition::RecoveredLog;
use crate::partition::epochs::LeaderEpochs;
use crate::partition::remote_producers::MissingSnapshot;
use crate::partition::tier::Tier;
use crate::shard::event::StorageError;
use crate::shard::tiering::Rebuild;
use crate::storage::Storage;
use crate::storage::recovery::epoch_file::write_epochs;
use crate::storage::recovery::open_partition::{sync_dir, write_metadata};
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::write::seal::write_producer_snapshot;
use crate::storage::write::shared_flush::Flushes;

/// Finds the start of a tiered log, before recovery changes its files. `recorded` comes from checkpoint files. The result may exceed the first
/// segment, which then counts instead.
pub(super) async fn find_remote_start(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: &mut PartitionMetadata,
    recorded: Option<Offset>,
    epochs: Option<&LeaderEpochs>,
) -> Result<Offset, StorageError> {
    let is_restart = matches!(metadata.pending_change, Some(LogChange::Restart { .. }));
    if is_restart || inject_fault!(ForgetRemoteStart) {
        return Ok(Offset::MAX);
    }
    if !metadata.is_tiered {
        // Kafka records the start of each tiered log. Both brokers drop the epochs before it, although not at once.
        let is_exact = recorded.is_some() && metadata.is_new_from_kafka() && !metadata.is_compacted;
        if let Some(first) = epochs.and_then(|it| it.starts().first()).filter(|_| !is_exact) {
            return Ok(first.start_offset);
        }
        // Epochs that are rebuilt from the local batches must not pass for the log start next time.
        let marked = PartitionMetadata { is_tiered: true, log_start: recorded, ..*metadata };
        write_metadata(storage, dir, &marked).await?;
        *metadata = marked;
    }
    Ok(recorded.unwrap_or(0).max(0))
}

/// What is known of the remote part of a recovered log.
pub(super) async fn recovered_tier(
    storage: &Storage,
    dir: &PartitionDir,
    is_on: bool,
    metadata: &PartitionMetadata,
    log: &RecoveredLog,
) -> Result<Tier, StorageError> {
    // If the epochs begin later, Kafka may have raised the log start since it was stored.
    let is_certain = metadata.is_tiered && log.epochs.epoch_of(log.log_start_offset).is_some();
    let mut tier = Tier::recovered(is_on, metadata, log.log_start_offset, is_on && !is_certain);
    let first = log.sealed.first().map_or(log.active.base_offset, |it| it.base_offset);
    let needs_snapshot = is_on && !inject_fault!(ForgetRemoteProducers);
    if needs_snapshot
        && log.log_start_offset < first
        && !inject_fault!(RebuildWithoutProducers)
        && storage.read_producer_snapshot(dir, first).await?.is_none()
    {
        tier.missing_snapshot = Some(MissingSnapshot::at(first));
    }
    Ok(tier)
}

/// Makes a log continue after a remote segment. Its files have been removed under a pending restart, which a crash would complete. The commit
/// point replaces that by a truncation, whose completion creates the empty segment.
pub(super) async fn rebuild_log(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: &mut PartitionMetadata,
    rebuild: &Rebuild,
) -> Result<(), StorageError> {
    sync_dir(storage, dir).await?;
    if !inject_fault!(RebuildWithoutProducers) {
        let snapshot = Some((rebuild.offset, rebuild.producer_snapshot.clone()));
        write_producer_snapshot(storage, dir, snapshot, &Flushes::default()).await?;
    }
    write_epochs(storage, dir, &rebuild.epochs, None).await?;
    *metadata = PartitionMetadata {
        is_tiered: true,
        log_start: Some(rebuild.log_start),
        redo_start: Offset::MAX,
        pending_change: Some(LogChange::Truncate { end_offset: rebuild.offset }),
        ..*metadata
    };
    write_metadata(storage, dir, metadata).await
}

/// Reserves space after a log of `__remote_log_metadata` before its first append, which may come only when the disk is full.
pub(super) async fn reserve_for_uploads(
    storage: &Storage,
    dir: &PartitionDir,
    mut log: RecoveredLog,
) -> Result<RecoveredLog, StorageError> {
    let _permit = storage.0.write_permits.acquire().await;
    let (base, len) =
        (log.active.base_offset, align_up(log.active.bytes()) + CATALOG_RESERVED_BYTES.get());
    let opened = async {
        let file = storage.0.open_files.segment_or_create(dir, base).await?;
        storage.writable_segment(dir, base, file).await
    };
    let file = match opened.await {
        Err(failure) if failure.is_full => return Ok(log),
        opened => opened?,
    };
    log.active.has_file = true;
    // Otherwise the next write tries again, and reports a failure.
    if file.allocate(len).await.is_ok() {
        log.active.allocated_bytes = log.active.allocated_bytes.max(len);
    }
    Ok(log)
}
