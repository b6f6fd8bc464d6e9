//! Records on a WAL volume how far the data volume has come, so that a start recognizes a snapshot of the data volume from earlier in the
//! same run. The write-ahead log cannot complete such a snapshot, because its files have been recycled.

use std::path::Path;

use millrace_formats::types::{ShardId, Uuid};
use millrace_io::{DirEntry, Env};

use crate::log::offset_checkpoint::LogOffsets;
use crate::log::wal_identity::data_progress_key;
use crate::shard::event::{CheckpointFile, StorageError};
use crate::storage::Storage;
use crate::storage::write::checkpoint_files::{
    format_checkpoint, offsets_file_name, parse_checkpoint, read_text_file,
};
use crate::storage::write::seal::replace_file;

const FILE_PREFIX: &str = "millrace-data-progress-";

impl Storage {
    /// Makes the recovery points count their writes, in the log directory and in the WAL directory with this id.
    pub fn link_wal_volume(&self, wal_id: Uuid) {
        self.0.data_progress.set(Some((data_progress_key(wal_id, self.settings().shard), 0)));
    }

    /// Counts a write of the recovery points. Returns the entry to add to them, if there is a WAL volume.
    pub(super) fn advance_data_progress(&self) -> Option<LogOffsets> {
        let (key, count) = self.0.data_progress.get()?;
        self.0.data_progress.set(Some((key, count + 1)));
        Some(LogOffsets::from([(key, count + 1)]))
    }

    /// Repeats the entry in the WAL directory, once it is durable in the log directory.
    pub(super) async fn record_data_progress(&self, entry: &LogOffsets) {
        let settings = self.settings();
        let Some(dir) = &settings.wal_dir else { return };
        let path = dir.join(format!("{FILE_PREFIX}{}", settings.shard));
        // No record depends on the file, and commits report a full or failed WAL volume.
        if let Err(failure) = replace_file(self, &path, format_checkpoint(entry).into()).await {
            tracing::debug!(%failure, "cannot record the progress of the data volume");
        }
    }
}

/// Whether a log directory is older than the WAL directory with these entries says. A corrupt file proves nothing.
pub(crate) async fn is_log_dir_behind(
    env: &Env,
    log_dir: &Path,
    wal_id: Uuid,
    wal_entries: &[DirEntry],
) -> Result<bool, StorageError> {
    for entry in wal_entries {
        let shard = entry.name.strip_prefix(FILE_PREFIX).map(str::parse::<ShardId>);
        let Some(Ok(shard)) = shard else { continue };
        let count_in = async |path: &Path| match read_text_file(env, path, parse_checkpoint).await {
            Err(failure) if failure.is_corruption => Ok(None),
            read => read.map(|offsets| {
                let count = offsets.unwrap_or_default().remove(&data_progress_key(wal_id, shard));
                Some(count.unwrap_or(0))
            }),
        };
        let points = log_dir.join(offsets_file_name(CheckpointFile::RecoveryPoints, shard));
        let counts = count_in(&points).await?.zip(count_in(&entry.path).await?);
        if counts.is_some_and(|(found, reached)| found < reached) {
            return Ok(true);
        }
    }
    Ok(false)
}
