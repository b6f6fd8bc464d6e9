//! Reads the file with the leader epochs of a partition, and makes it agree with the recovered log.

use std::ops::Range;

use bytes::Bytes;
use millrace_formats::types::Offset;

use crate::partition::epochs::{self, LeaderEpochs};
use crate::shard::event::StorageError;
use crate::storage::limits::SMALL_FILE_BYTES_MAX;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::write::seal::replace_file;
use crate::storage::write::shared_flush::Flushes;
use crate::storage::{Storage, none_if_missing, read_error};

/// Removes the epochs that a log with these offsets does not have.
pub(super) fn trim_epochs(epochs: &mut LeaderEpochs, offsets: Range<Offset>, is_follower: bool) {
    if is_follower {
        epochs.remove_unused(offsets.start, offsets.end);
    } else {
        epochs.truncate_end(offsets.end);
    }
    epochs.truncate_start(offsets.start);
}

/// Writes the epochs of a log that ends at `end`, unless they are stored.
pub(super) async fn update_epochs(
    storage: &Storage,
    dir: &PartitionDir,
    stored: Option<LeaderEpochs>,
    (current, end): (&LeaderEpochs, Offset),
    deferred: Option<&Flushes>,
) -> Result<(), StorageError> {
    if stored.as_ref() == Some(current) {
        return Ok(());
    }
    let is_optional = stored.is_some_and(|it| lacks_empty_epoch(it, current, end));
    let written = write_epochs(storage, dir, current, deferred).await;
    written.or_else(|failure| (failure.is_full && is_optional).then_some(()).ok_or(failure))
}

/// Whether `stored` only lacks an epoch that has no records yet. The log can then be read although the disk has no space for a new file,
/// and the next recovery finds the epoch in its batches.
fn lacks_empty_epoch(mut stored: LeaderEpochs, current: &LeaderEpochs, end: Offset) -> bool {
    let Some((old, new)) = stored.latest().zip(current.latest()) else { return false };
    stored.assign(new.epoch, end);
    old.epoch < new.epoch && old.start_offset <= end && stored == *current
}

pub(super) async fn write_epochs(
    storage: &Storage,
    dir: &PartitionDir,
    current: &LeaderEpochs,
    deferred: Option<&Flushes>,
) -> Result<(), StorageError> {
    let (path, text) = (dir.path.join(epochs::FILE_NAME), Bytes::from(current.to_text()));
    match deferred {
        Some(flushes) => flushes.replace_file(storage, &path, text).await,
        None => replace_file(storage, &path, text).await,
    }
}

/// Reads the leader epochs. None if there is no file, or it cannot be parsed.
pub(crate) async fn read_epochs(
    storage: &Storage,
    dir: &PartitionDir,
) -> Result<Option<LeaderEpochs>, StorageError> {
    let path = dir.path.join(epochs::FILE_NAME);
    let read = none_if_missing(storage.env().read_file(&path, SMALL_FILE_BYTES_MAX).await);
    let Some(content) = read.map_err(|error| read_error("read", &path, error))? else {
        return Ok(None);
    };
    match LeaderEpochs::from_text(&String::from_utf8_lossy(&content)) {
        Ok(epochs) => Ok(Some(epochs)),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error,
                "the file of leader epochs is malformed: rebuilding it from the log");
            Ok(None)
        }
    }
}
