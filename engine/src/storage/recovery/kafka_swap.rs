//! Completes a replacement of segments in which Apache Kafka was interrupted.
//!
//! Kafka writes the new segments of a compaction as `.cleaned` files, renames them to `.swap` in descending order of their
//! offsets, deletes the old segments, and removes the suffix. If there are `.swap` files and no `.cleaned` ones with a
//! smaller offset, the new segments are complete and take the place of all segments in their range (`LogLoader` and
//! `LocalLog.replaceSegments` in Kafka).

use millrace_base::limits::INDEX_INTERVAL_BYTES_MIN;
use millrace_formats::types::Offset;
use millrace_io::OpenMode;

use crate::log::file_names::{FileKind, FileState, LogFileName};
use crate::log::index::IndexRules;
use crate::log::partition_metadata::PartitionMetadata;
use crate::shard::event::StorageError;
use crate::storage::Storage;
use crate::storage::limits::REBUILT_INDEX_BYTES_MAX;
use crate::storage::none_if_missing;
use crate::storage::recovery::log_state::LogState;
use crate::storage::recovery::open_partition::write_metadata;
use crate::storage::recovery::segment_scan::ScannedSegment;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::storage_error;

/// Completes the replacement if there is one. Returns the partition's metadata afterwards.
pub(crate) async fn complete_kafka_swap(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: PartitionMetadata,
) -> Result<PartitionMetadata, StorageError> {
    let entries = storage.env().list_dir(&dir.path).await;
    let entries = entries.map_err(|error| storage_error("list", &dir.path, error))?;
    let files: Vec<_> =
        entries.iter().filter_map(|entry| LogFileName::parse(&entry.name)).collect();
    let in_state = |state| files.iter().copied().filter(move |file| file.state == state);
    let cleaned_min = in_state(FileState::Cleaned).map(|file| file.offset).min();
    let is_complete = |file: &LogFileName| cleaned_min.is_none_or(|min| file.offset < min);
    let swaps: Vec<_> = in_state(FileState::Swap).filter(is_complete).collect();
    let logs = || swaps.iter().filter(|file| file.kind == FileKind::Log);
    // The transaction index is renamed last, so an interruption may leave a new segment without it.
    let is_transactional = |file: &LogFileName| file.kind == FileKind::TransactionIndex;
    let Some(first) = logs().map(|file| file.offset).min() else {
        rename_swaps(storage, dir, swaps.iter().copied().filter(is_transactional)).await?;
        return Ok(metadata);
    };
    let mut end = first;
    for swap in logs() {
        end = end.max(next_offset(storage, dir, *swap).await?);
    }
    tracing::info!(dir = %dir.path.display(), first, end,
        "completing a compaction in which Apache Kafka was interrupted");
    // Segments in the range are no longer what the write-ahead log describes.
    let metadata = PartitionMetadata { redo_start: metadata.redo_start.max(end), ..metadata };
    write_metadata(storage, dir, &metadata).await?;
    let is_replaced = |file: &LogFileName| {
        (first..end).contains(&file.offset) && file.kind != FileKind::ProducerSnapshot
    };
    for old in in_state(FileState::Live).filter(is_replaced) {
        let path = dir.path.join(old.to_string());
        let removed = none_if_missing(storage.env().remove_file(&path).await);
        removed.map_err(|error| storage_error("remove", &path, error))?;
    }
    rename_swaps(storage, dir, swaps.into_iter()).await?;
    Ok(metadata)
}

/// Gives files their final names, one after the other.
async fn rename_swaps(
    storage: &Storage,
    dir: &PartitionDir,
    swaps: impl Iterator<Item = LogFileName>,
) -> Result<(), StorageError> {
    for swap in swaps {
        let path = dir.path.join(swap.to_string());
        let live = dir.path.join(LogFileName::live(swap.offset, swap.kind).to_string());
        let renamed = storage.env().rename(&path, &live).await;
        renamed.map_err(|error| storage_error("rename", &path, error))?;
        let synced = storage.env().sync_dir(&dir.path).await;
        synced.map_err(|error| storage_error("flush directory", &dir.path, error))?;
    }
    Ok(())
}

/// The offset after the last batch of a segment.
async fn next_offset(
    storage: &Storage,
    dir: &PartitionDir,
    name: LogFileName,
) -> Result<Offset, StorageError> {
    let path = dir.path.join(name.to_string());
    let opened = storage.env().open(&path, OpenMode::ReadOnly).await;
    let file = opened.map_err(|error| storage_error("open", &path, error))?;
    let rules = IndexRules {
        interval_bytes: INDEX_INTERVAL_BYTES_MIN.get(),
        file_bytes_max: REBUILT_INDEX_BYTES_MAX,
    };
    let mut segment =
        ScannedSegment::new(name.offset, rules, Offset::MAX, path, Some(file)).await?;
    segment.scan(&mut LogState::offsets_only(name.offset)).await?;
    Ok(segment.next_offset)
}
