//! Deletes segments and partitions. Files are renamed at once and removed after a delay (`file.delete.delay.ms`), because
//! jobs may still read them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_lite::future;
use millrace_base::limits::{FULL_DISK_RETRY_MS, REMOVAL_STEP_BYTES};
use millrace_formats::types::{Nanos, Offset, Uuid};
use millrace_io::taken_names::wait_for_removals;

use crate::log::file_names::renamed_directory_name;
use crate::log::file_names::{
    DirectoryKind, FileKind, FileState, LogFileName, PartitionDirectoryName,
};
use crate::log::segment::SealedSegment;
use crate::partition::producer_snapshot;
use crate::shard::event::{Event, StorageError};
use crate::storage::Storage;
use crate::storage::is_full;
use crate::storage::largest_timestamp::LargestTimestamp;
use crate::storage::limits::REMOVAL_WAIT_MS_MAX;
use crate::storage::none_if_missing;
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::scheduler::partition_dirs::{DirRemoval, PartitionDir};
use crate::storage::scheduler::run_jobs::RunningJobGuard;
use crate::storage::scheduler::semaphore::Acquire;
use crate::storage::storage_error;
use crate::storage::write::seal::write_producer_snapshot;
use crate::storage::write::shared_flush::Flushes;

/// How long a deletion waits for space for a snapshot. Without a reserve, only the deletion may be able to free any.
const SNAPSHOT_WAIT_MS_MAX: u64 = 30_000;
/// How long it then waits for the space of the deleted segment, which some file systems free late.
const FREED_SPACE_WAIT_MS_MAX: u64 = 5_000;

/// Segments that have left their log.
#[derive(Debug)]
pub struct DelayedRemoval {
    /// Their base offsets.
    segments: Vec<Offset>,
    /// Their files.
    renamed: Vec<PathBuf>,
    at: Nanos,
    recycle_ms: u64,
}

/// Deletes segments from the start of a log.
pub(crate) async fn delete_segments(
    storage: &Storage,
    (dir, turn): (DirGuard, Acquire),
    segments: &[SealedSegment],
    (at, recycle_ms): (Nanos, u64),
    running: RunningJobGuard,
) -> Result<(), StorageError> {
    let permit = turn.await;
    // If an earlier deletion failed halfway, deleting newer segments would leave a hole in the log.
    if dir.is_deleting_segments.replace(true) {
        return Ok(());
    }
    // Their seals write the snapshots that preserve their producers, and earlier reads need their indexes.
    wait_for_earlier_jobs(storage, &dir).await;
    let renamed = match rename_segments(storage, &dir, segments).await {
        Ok(Some(renamed)) => renamed,
        Err(failure) if !dir.is_removed() => return Err(failure),
        _ => return Ok(()),
    };
    dir.is_deleting_segments.set(false);
    drop(permit);
    // While it only waits, the job must not delay a shutdown or the removal of the directory.
    drop(running);
    let segments = Vec::from_iter(segments.iter().map(|segment| segment.base_offset));
    let Some(&first) = segments.first() else { return Ok(()) };
    dir.delayed_removals
        .borrow_mut()
        .insert(first, DelayedRemoval { segments, renamed, at, recycle_ms });
    remove_when_due(storage, dir, first).await
}

/// Removes or recycles the files of one of the delayed removals of a directory.
pub(crate) async fn remove_when_due(
    storage: &Storage,
    dir: DirGuard,
    first: Offset,
) -> Result<(), StorageError> {
    let Some(at) = dir.delayed_removals.borrow().get(&first).map(|it| it.at) else { return Ok(()) };
    let delay = storage.0.disk_pressure.delay_deletion(storage.env(), at);
    // Otherwise the next shard of the partition removes the files, or opening the directory again does.
    let Some(dir) = dir.release_during(delay).await else { return Ok(()) };
    let removal = dir.delayed_removals.borrow_mut().remove(&first);
    let Some(DelayedRemoval { segments, mut renamed, recycle_ms, .. }) = removal else {
        return Ok(());
    };
    for base in &segments {
        storage.0.open_files.evict_segment(&dir, *base);
    }
    // What was read from a truncated file would look corrupt.
    let is_unused = wait_for_earlier_jobs(storage, &dir).await;
    let is_read = !is_unused || segments.iter().any(|base| dir.may_be_read(*base));
    for base in segments.into_iter().filter(|_| is_unused) {
        if let Some(spare) = storage.keep_as_spare(&dir, base, recycle_ms).await {
            renamed.retain(|path| *path != spare);
        }
    }
    let expiry = storage.expire_old_bytes(dir.clone());
    let removal = async move {
        for path in renamed {
            storage.remove_deleted_file(&path, || is_read || dir.is_removed()).await;
        }
        Ok(())
    };
    future::try_zip(removal, expiry).await.map(drop)
}

/// Waits for the jobs that use sealed segments. Gives up and returns false on a full disk, because they may be waiting for this space.
async fn wait_for_earlier_jobs(storage: &Storage, dir: &DirGuard) -> bool {
    let ended = async {
        drop(dir.sealed_files.lock().await);
        true
    };
    let overdue = async {
        loop {
            storage.env().sleep_until(storage.env().now().plus_ms(FULL_DISK_RETRY_MS)).await;
            if storage.must_free_space() {
                return false;
            }
        }
    };
    future::or(ended, overdue).await
}

/// Takes segments out of their log. Returns the paths to remove, or none if the broker stops or the log is closed while the disk is full.
async fn rename_segments(
    storage: &Storage,
    dir: &DirGuard,
    segments: &[SealedSegment],
) -> Result<Option<Vec<PathBuf>>, StorageError> {
    let mut renamed: Vec<PathBuf> = Vec::new();
    if let Some(last) = segments.last() {
        storage.advance_first_segment(dir, last.next_offset).await?;
    }
    let delete_at = storage.env().now().plus_ms(SNAPSHOT_WAIT_MS_MAX);
    for segment in segments {
        let mut is_renamed = false;
        while let Err(failure) = save_producers(storage, dir, segment.next_offset).await {
            if !failure.is_full {
                return Err(failure);
            }
            if storage.is_stopping() || dir.is_removed() {
                return Ok(None);
            }
            let now = storage.env().now();
            if !is_renamed && renamed.is_empty() && now >= delete_at {
                renamed = rename_segment(storage, dir, segment).await?;
                is_renamed = true;
            } else if is_renamed && now >= delete_at.plus_ms(FREED_SPACE_WAIT_MS_MAX) {
                tracing::warn!(directory = %dir.path.display(), "a deleted segment has no snapshot of its producers, because the disk stays full");
                break;
            }
            for path in renamed.drain(..) {
                storage.remove_deleted_file(&path, || true).await;
            }
            let first_kept = if is_renamed { segment.next_offset } else { segment.base_offset };
            storage.0.open_files.evict_segments_before(dir, first_kept);
            storage.wait_for_space().await;
        }
        if !is_renamed {
            renamed.extend(rename_segment(storage, dir, segment).await?);
        }
    }
    Ok(Some(renamed))
}

/// Writes the producer snapshot at the end of a segment if its seal has not. Without it, a restart would forget the producers of the
/// deleted records, and store their retries again.
async fn save_producers(
    storage: &Storage,
    dir: &DirGuard,
    end: Offset,
) -> Result<(), StorageError> {
    let unwritten = dir.unwritten_snapshots.borrow().get(&end).cloned();
    let has_producers = |it: &Bytes| producer_snapshot::decode(it).is_ok_and(|it| !it.is_empty());
    if let Some(content) = unwritten.filter(has_producers) {
        let write = async || {
            let (snapshot, flushes) = (Some((end, content.clone())), Flushes::default());
            storage.in_turn(write_producer_snapshot(storage, dir, snapshot, &flushes)).await
        };
        storage.write_with_reserve(content.len() as u64, write).await?;
    }
    dir.unwritten_snapshots.borrow_mut().retain(|offset, _| *offset > end);
    Ok(())
}

/// Renames the files of a segment, durably. Segments are renamed one by one, oldest first, and the log before its other
/// files, so that a crash leaves a log without holes. Returns the paths to remove.
async fn rename_segment(
    storage: &Storage,
    dir: &DirGuard,
    segment: &SealedSegment,
) -> Result<Vec<PathBuf>, StorageError> {
    let env = storage.env();
    let mut renamed = Vec::new();
    dir.transaction_indexes.delete_before(segment.next_offset);
    let turn = dir.segment_names.acquire().await;
    for kind in FileKind::ALL {
        let live = LogFileName::live(segment.base_offset, kind);
        let deleted = LogFileName { state: FileState::Deleted, ..live };
        let from = dir.path.join(live.to_string());
        let to = dir.path.join(deleted.to_string());
        match none_if_missing(env.rename(&from, &to).await) {
            Ok(Some(())) => renamed.push(to),
            // A job that is still running may create it.
            Ok(None) if matches!(kind, FileKind::OffsetIndex | FileKind::TimeIndex) => {
                renamed.push(from)
            }
            Ok(None) => {}
            // The longer name may need another block for the directory.
            Err(error) if is_full(&error) => {
                let removed = storage.retry_while_full(async || env.remove_file(&from).await).await;
                none_if_missing(removed).map_err(|error| storage_error("remove", &from, error))?;
            }
            Err(error) => return Err(storage_error("rename", &from, error)),
        }
    }
    drop(turn);
    storage.0.index_cache.evict_segment(dir, segment.base_offset);
    storage.0.read_cache.evict_segment(dir, segment.base_offset);
    storage.0.corrupt_ranges.clear_segment(dir, segment.base_offset);
    dir.sealed_files.deleted(segment.base_offset);
    storage.remove_largest_timestamp(dir, LargestTimestamp::of(segment)).await;
    let mut synced = storage.in_turn(env.sync_dir(&dir.path)).await;
    if synced.as_ref().is_err_and(is_full) {
        // These files may be all that can be freed.
        for path in renamed.drain(..) {
            drop(env.remove_file(&path).await);
        }
        storage.0.open_files.evict_segment(dir, segment.base_offset);
        synced =
            storage.retry_while_full(async || storage.in_turn(env.sync_dir(&dir.path)).await).await;
    }
    synced.map_err(|error| storage_error("flush directory", &dir.path, error))?;
    Ok(renamed)
}

/// Runs the removal of a partition's directory, and reports its end. The metadata of all shards wait for the report, so it comes earlier
/// if the disk hangs or is full. Returns `None` after a failure.
pub(super) async fn report_removal<T>(
    storage: &Storage,
    emit: &dyn Fn(Event),
    removal: impl Future<Output = Result<T, StorageError>>,
) -> Option<T> {
    let busy_since = storage.0.disk_queues.borrow().taken_names.busy_since();
    let mut is_reported = false;
    let overdue = async {
        storage.env().sleep_until(busy_since.plus_ms(REMOVAL_WAIT_MS_MAX)).await;
        is_reported = true;
        emit(Event::DirectoryRemoved(Ok(())));
        future::pending().await
    };
    let result = future::or(removal, overdue).await;
    match &result {
        _ if !is_reported => {
            emit(Event::DirectoryRemoved(result.as_ref().map(drop).map_err(Clone::clone)));
        }
        Err(failure) => emit(Event::JobFailed(failure.clone())),
        Ok(_) => {}
    }
    result.ok()
}

/// Deletes a partition's directory.
pub(crate) async fn delete_partition(
    storage: &Storage,
    removal: DirRemoval,
    at: Nanos,
    running: RunningJobGuard,
    emit: &dyn Fn(Event),
) {
    let target = report_removal(storage, emit, rename_dir(storage, &removal)).await;
    drop(removal);
    drop(running);
    let Some(target) = target.flatten() else { return };
    storage.0.disk_pressure.delay_deletion(storage.env(), at).await;
    let remove = async { storage.env().remove_small_dir(&target, REMOVAL_STEP_BYTES.get()).await };
    // After an error, the second attempt reports it.
    if !storage.in_turn(remove).await.unwrap_or(false) {
        // Unlike the queue for files, this one does not wake its waiters periodically.
        let _permit = storage.0.large_dir_removals.acquire().await;
        Box::pin(remove_large_dir(storage, &target)).await;
    }
}

async fn remove_large_dir(storage: &Storage, target: &Path) {
    let files = storage.in_turn(storage.env().list_dir(target)).await.unwrap_or_default();
    // The other files are small.
    for file in files
        .iter()
        .filter(|it| LogFileName::parse(&it.name).is_some_and(|it| it.kind == FileKind::Log))
    {
        // If this fails, removing the directory does, too.
        drop(storage.remove_gradually(&file.path, || false).await);
    }
    if let Err(error) = none_if_missing(storage.in_turn(storage.env().remove_dir(target)).await) {
        tracing::warn!(path = %target.display(), %error,
            "cannot remove the directory of a deleted partition");
    }
}

/// Renames a directory, durably. Returns the new path, or none if there is no directory any more.
async fn rename_dir(
    storage: &Storage,
    removal: &DirRemoval,
) -> Result<Option<PathBuf>, StorageError> {
    storage.end_incarnation(removal).await;
    let path = &removal.dir().path;
    let target = deleted_path(storage, path);
    let mut renamed = none_if_missing(storage.env().rename(path, &target).await);
    let was_full = renamed.as_ref().is_err_and(is_full);
    if was_full {
        // The new name may need another block. Removing files does not.
        let removed = storage
            .retry_while_full(async || storage.in_turn(storage.env().remove_dir(path)).await);
        renamed = none_if_missing(removed.await).map(|_| None);
    }
    // Also after a failure: a new partition of this name will find out itself.
    removal.release_name();
    let renamed = renamed.map_err(|error| storage_error("rename", path, error))?;
    if renamed.is_none() && !was_full {
        return Ok(None);
    }
    let mut synced = storage.flush_log_dir().await;
    if synced.as_ref().is_err_and(is_full) {
        drop(storage.in_turn(storage.env().remove_dir(&target)).await);
        synced = storage.retry_while_full(async || storage.flush_log_dir().await).await;
    }
    synced.map_err(|error| storage_error("flush directory", storage.log_dir(), error))?;
    Ok(renamed.map(|()| target))
}

impl Storage {
    /// Waits for the removals of a directory that have begun.
    pub(crate) async fn wait_until_removed(&self, dir: &Arc<Path>) {
        let removals = self.0.disk_queues.borrow().taken_names.removals_of(dir);
        wait_for_removals(self.env(), removals).await;
    }

    /// Waits for the jobs of a directory that is being removed or reopened, and forgets what was cached of it.
    pub(crate) async fn end_incarnation(&self, removal: &DirRemoval) {
        removal.wait_for_guards().await;
        self.forget_dir(removal.dir());
    }

    /// Forgets what was cached of a directory that no job uses.
    pub(crate) fn forget_dir(&self, dir: &PartitionDir) {
        self.0.open_files.evict_dir(dir);
        self.0.index_cache.evict_dir(dir);
        self.0.corrupt_ranges.clear_dir(dir);
        self.0.read_ahead.evict_dir(dir);
        self.0.read_cache.evict_dir(dir);
    }
}

/// The name of a directory until it is removed.
pub(super) fn deleted_path(storage: &Storage, path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let random = || u128::from(storage.env().random());
    let unique = Uuid(random() << 64 | random());
    let (topic, partition) = PartitionDirectoryName::parse(&name)
        .map_or_else(|| (name.to_string(), 0), |parsed| (parsed.topic, parsed.partition));
    path.with_file_name(renamed_directory_name(&topic, partition, DirectoryKind::Delete, unique))
}
