//! Gives a log a new generation when recovery has cut it, so that nothing which described the lost part applies to the records that
//! take its place.

use millrace_base::inject_fault;
use millrace_formats::types::{LogId, Offset};
use millrace_io::File;

use crate::log::partition_metadata::PartitionMetadata;
use crate::partition::RecoveredLog;
use crate::shard::event::{Open, StorageError};
use crate::storage::open_files::log_path;
use crate::storage::recovery::open_partition::{sync_dir, write_metadata};
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::{Storage, storage_error};

/// The log start offset that is recorded for a log.
pub(crate) fn log_start(metadata: &PartitionMetadata, open: &Open) -> Option<Offset> {
    let log = LogId { partition: open.partition, generation: metadata.recorded_generation() };
    open.log_start_offsets.get(&log).copied().max(metadata.log_start)
}

/// How far a log reaches according to files other than its segments.
pub(super) struct StatedLog {
    /// The segment and the position at which its redo records end.
    redo_end: Option<(Offset, u64)>,
    /// The highest of its log start offset, its high watermark, and the offset up to which it is compacted.
    offset: Option<Offset>,
}

impl StatedLog {
    pub(super) fn new(metadata: &PartitionMetadata, open: &Open) -> Self {
        let redo = open.redo.iter().filter(|it| metadata.is_redo_valid(it.generation, it.segment));
        let redo_end = redo.map(|redo| (redo.segment, redo.end())).max();
        let log = LogId { partition: open.partition, generation: metadata.recorded_generation() };
        let reached = open.reached_offsets.get(&log).copied();
        Self { redo_end, offset: log_start(metadata, open).max(reached) }
    }

    /// Whether the recovered log ends earlier, as it may if its records were not flushed.
    pub(super) fn exceeds(&self, log: &RecoveredLog) -> bool {
        (self.redo_end > Some((log.active.base_offset, log.active.bytes()))
            || self.offset > Some(log.active.next_offset))
            && !inject_fault!(KeepGeneration)
    }
}

/// Records that the log continues in its next generation.
pub(super) async fn begin_generation(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: PartitionMetadata,
    log: &mut RecoveredLog,
) -> Result<(), StorageError> {
    // The redo records that were applied are about to be void. Only a truncation never leaves them to a shared flush.
    let base = log.active.base_offset;
    if metadata.pending_change.is_none()
        && let Some(file) = storage.0.open_files.segment(dir, base).await?
    {
        let flushed = file.sync_data().await;
        flushed.map_err(|error| storage_error("flush", &log_path(dir, base), error))?;
    }
    // Otherwise removed files could come back.
    sync_dir(storage, dir).await?;
    log.ended_generation = Some(metadata.recorded_generation());
    let metadata = metadata.begin_generation(log.log_start_offset);
    log.generation = metadata.generation;
    write_metadata(storage, dir, &metadata).await
}
