//! Writes and reads the checkpoint files of a log directory: log start offsets, recovery points and the progress of the log
//! cleaner; and the leader epochs of a partition.
//!
//! Kafka keeps the offsets of all partitions in one file. Here each shard has its own files, because several shards
//! cannot replace the same file.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::types::{Offset, ShardId};
use millrace_io::Env;
use millrace_io::write_progress::WriteKind;

use crate::log::offset_checkpoint::{
    LogOffsets, PartitionOffset, format_log_offsets, merge_offsets, parse_log_offsets,
    parse_offsets,
};
use crate::log::text_file::{TextFileError, verify_checksum, with_checksum};
use crate::partition::epochs;
use crate::shard::event::{CheckpointFile, Event, StorageError};
use crate::storage::Storage;
use crate::storage::corruption_error;
use crate::storage::limits::SMALL_FILE_BYTES_MAX;
use crate::storage::none_if_missing;
use crate::storage::scheduler::latest_wins_queue::LatestWinsQueue;
use crate::storage::scheduler::latest_wins_queue::QueuedWrite;
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::storage_error;
use crate::storage::write::seal::replace_file;

/// The file of recovery points that a clean shutdown writes.
pub const CLEAN_SHUTDOWN_RECOVERY_POINTS: &str = "millrace-recovery-points";

/// A shard id that no broker has. Its files contain no offsets of logs.
pub const NO_SHARD: ShardId = ShardId::MAX;

/// Offsets by topic name and partition, as in Kafka's files.
pub type OffsetsByName = BTreeMap<(Arc<str>, i32), Offset>;

/// Formats a file of this broker.
#[must_use]
pub fn format_checkpoint(offsets: &LogOffsets) -> String {
    with_checksum(format_log_offsets(offsets))
}

/// Parses a file of this broker.
///
/// # Errors
/// If it is malformed, or its checksum is wrong.
pub fn parse_checkpoint(text: &str) -> Result<LogOffsets, TextFileError> {
    verify_checksum(text).and_then(parse_log_offsets)
}

/// Writes the leader epochs of a partition unless a newer write is queued. It waits while the disk is full, because the shard requests
/// the file only when an epoch begins.
pub(crate) async fn write_epochs(
    storage: &Storage,
    dir: &DirGuard,
    mut queued: QueuedWrite,
    text: Bytes,
    emit: &dyn Fn(Event),
) -> Result<(), StorageError> {
    let (path, sequence) = (dir.path.join(epochs::FILE_NAME), queued.sequence);
    let mut is_reported = false;
    while let Some(permit) = dir.epoch_writer.acquire(queued).await.filter(|_| !dir.is_removed()) {
        dir.wait_for_previous().await;
        match storage.in_turn(replace_file(storage, &path, text.clone())).await {
            Err(failure) if failure.is_full && !storage.is_stopping() => {
                if !std::mem::replace(&mut is_reported, true) {
                    emit(Event::JobFailed(failure));
                }
            }
            written => return written,
        }
        drop(permit);
        storage.wait_for_space().await;
        queued = dir.epoch_writer.repeat(sequence);
    }
    Ok(())
}

/// Orders the writes to each of a shard's checkpoint files.
#[derive(Debug, Default)]
pub struct CheckpointWriters {
    log_start_offsets: LatestWinsQueue,
    recovery_points: LatestWinsQueue,
    clean_offsets: LatestWinsQueue,
    high_watermarks: LatestWinsQueue,
    /// For the file of segment checkpoints.
    pub segment_checkpoints: LatestWinsQueue,
}

impl CheckpointWriters {
    /// The queue for one of the files with offsets.
    pub fn for_file(&self, file: CheckpointFile) -> &LatestWinsQueue {
        match file {
            CheckpointFile::LogStarts => &self.log_start_offsets,
            CheckpointFile::RecoveryPoints => &self.recovery_points,
            CheckpointFile::CleanOffsets => &self.clean_offsets,
            CheckpointFile::HighWatermarks => &self.high_watermarks,
        }
    }
}

/// Writes one of the shard's files of offsets unless a newer write is queued. Returns whether it did.
pub(crate) async fn write_offsets(
    storage: &Storage,
    file: CheckpointFile,
    queued: QueuedWrite,
    entries: &LogOffsets,
) -> Result<bool, StorageError> {
    let (queue, sequence) = (storage.0.checkpoint_writers.for_file(file), queued.sequence);
    let Some(_permit) = queue.acquire(queued).await else { return Ok(false) };
    let _running = storage.begin_write(WriteKind::Background);
    let settings = storage.settings();
    let path = settings.log_dir.join(offsets_file_name(file, settings.shard));
    let is_points = file == CheckpointFile::RecoveryPoints;
    if let Some(progress) = is_points.then(|| storage.advance_data_progress()).flatten() {
        let all = entries.iter().chain(&progress).map(|(log, offset)| (*log, *offset)).collect();
        replace_file(storage, &path, Bytes::from(format_checkpoint(&all))).await?;
        storage.record_data_progress(&progress).await;
    } else if file == CheckpointFile::LogStarts {
        // The shard requests this file only when an offset changes, and without it a restart brings deleted records back.
        let content = Bytes::from(format_checkpoint(entries));
        let write = async || storage.env().write_file_atomically(&path, content.clone()).await;
        let written = storage.retry_while_full(write).await;
        written.map_err(|error| storage_error("write", &path, error))?;
    } else {
        replace_file(storage, &path, Bytes::from(format_checkpoint(entries))).await?;
    }
    queue.note_written(sequence);
    Ok(true)
}

const fn file_name_prefix(file: CheckpointFile) -> &'static str {
    match file {
        CheckpointFile::LogStarts => "millrace-log-start-offsets-",
        CheckpointFile::RecoveryPoints => "millrace-recovery-points-",
        CheckpointFile::CleanOffsets => "millrace-clean-offsets-",
        CheckpointFile::HighWatermarks => "millrace-high-watermarks-",
    }
}

/// Name of a shard's file of offsets.
#[must_use]
pub fn offsets_file_name(file: CheckpointFile, shard: ShardId) -> String {
    format!("{}{shard}", file_name_prefix(file))
}

/// Whether this is the name of a shard's file of offsets.
#[must_use]
pub fn is_offsets_file_name(file: CheckpointFile, name: &str) -> bool {
    let shard = name.strip_prefix(file_name_prefix(file)).and_then(|shard| shard.parse().ok());
    shard.is_some_and(|shard: ShardId| shard != NO_SHARD)
}

/// Reads the offsets that all shards wrote to their files. A partition may appear in several of them if it has been on
/// other shards before; the largest offset wins, because the offsets of one log only grow. None if there is no such file:
/// then Kafka's files count.
///
/// # Errors
/// If a file cannot be read or parsed.
pub async fn read_offsets(
    env: &Env,
    log_dir: &Path,
    file: CheckpointFile,
) -> Result<Option<LogOffsets>, StorageError> {
    let mut offsets = None;
    let entries = env.list_dir(log_dir).await;
    for entry in entries.map_err(|error| storage_error("list", log_dir, error))? {
        let is_from_shutdown =
            file == CheckpointFile::RecoveryPoints && entry.name == CLEAN_SHUTDOWN_RECOVERY_POINTS;
        if !is_from_shutdown && !is_offsets_file_name(file, &entry.name) {
            continue;
        }
        let offsets = offsets.get_or_insert_with(LogOffsets::new);
        match read_text_file(env, &entry.path, parse_checkpoint).await {
            Ok(read) => merge_offsets(offsets, read.unwrap_or_default()),
            // As in Kafka: the broker can do without, relying on what it finds in the logs.
            Err(failure) if failure.is_corruption => {
                tracing::error!(%failure, "ignoring a corrupt checkpoint file");
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(offsets)
}

/// Reads one of Kafka's files of offsets. None if it does not exist.
///
/// # Errors
/// If it cannot be read or parsed.
pub async fn read_offsets_by_name(
    env: &Env,
    log_dir: &Path,
    name: &str,
) -> Result<Option<OffsetsByName>, StorageError> {
    let offsets = read_text_file(env, &log_dir.join(name), parse_offsets).await?;
    let by_name =
        |entry: PartitionOffset| ((Arc::from(entry.topic), entry.partition), entry.offset);
    Ok(offsets.map(|offsets| offsets.into_iter().map(by_name).collect()))
}

pub(crate) async fn read_text_file<T>(
    env: &Env,
    path: &Path,
    parse: impl Fn(&str) -> Result<T, TextFileError>,
) -> Result<Option<T>, StorageError> {
    let read = none_if_missing(env.read_file(path, SMALL_FILE_BYTES_MAX).await);
    let Some(content) = read.map_err(|error| storage_error("read", path, error))? else {
        return Ok(None);
    };
    let parsed = parse(&String::from_utf8_lossy(&content));
    parsed.map(Some).map_err(|error| corruption_error("read", path, error.to_string()))
}
