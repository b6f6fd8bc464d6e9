//! Writes a snapshot of the metadata log, and deletes the old ones that are no longer needed.

use millrace_formats::types::{Offset, TimestampMs};
use millrace_io::{File, OpenMode};
use millrace_metadata::snapshot::{self, SnapshotId};
use millrace_metadata::snapshot_schedule::SnapshotFile;

use crate::shard::event::{MetadataSnapshot, StorageError};
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::write::seal::replace_file;
use crate::storage::{Storage, corruption_error, storage_error};

/// Returns the end offset of the oldest snapshot that is left. The log is not needed before it.
pub(crate) async fn write(
    storage: &Storage,
    dir: &PartitionDir,
    request: MetadataSnapshot,
) -> Result<Offset, StorageError> {
    let MetadataSnapshot { image, quorum, settings, sealed, active_bytes, now_ms, .. } = request;
    let id = SnapshotId::from_image(&image);
    let path = dir.path.join(id.file_name());
    let invalid = |reason: String| corruption_error("write", &path, reason);
    let encoded = storage
        .env()
        .compute_in_background(move || snapshot::write(&image, &quorum, now_ms))
        .await
        .map_err(|error| invalid(error.to_string()))?
        .map_err(|error| invalid(error.to_string()))?;
    let bytes = encoded.len();
    if let Err(error) = replace_file(storage, &path, encoded).await {
        // What was written of it could keep a full disk full.
        let temporary = dir.path.join(format!("{}.tmp", id.file_name()));
        drop(storage.env().remove_file(&temporary).await);
        return Err(error);
    }
    let snapshots = list_snapshots(storage, dir).await?;
    let log_bytes = |start: Offset| {
        let needed = sealed.iter().filter(|segment| segment.next_offset > start);
        active_bytes + needed.map(|segment| segment.bytes).sum::<u64>()
    };
    let expired = settings.count_expired(&snapshots, log_bytes, now_ms);
    let (expired, kept) = snapshots.split_at(expired);
    for old in expired {
        let path = dir.path.join(old.id.file_name());
        let removed = storage.env().remove_file(&path).await;
        removed.map_err(|error| storage_error("delete", &path, error))?;
    }
    tracing::info!(
        end_offset = id.end_offset,
        bytes,
        deleted = expired.len(),
        "metadata snapshot written"
    );
    Ok(kept.first().map_or(0, |oldest| oldest.id.end_offset))
}

/// The snapshots in the directory, oldest first.
async fn list_snapshots(
    storage: &Storage,
    dir: &PartitionDir,
) -> Result<Vec<SnapshotFile>, StorageError> {
    let entries = storage.env().list_dir(&dir.path).await;
    let entries = entries.map_err(|error| storage_error("list", &dir.path, error))?;
    let mut snapshots = Vec::new();
    for entry in entries {
        let Some(id) = SnapshotId::from_file_name(&entry.name) else { continue };
        let found: std::io::Result<(u64, TimestampMs)> = async {
            let file = storage.env().open(&entry.path, OpenMode::ReadOnly).await?;
            Ok((file.size().await?, file.modified_ms().await?))
        }
        .await;
        let (bytes, written_ms) =
            found.map_err(|error| storage_error("open", &entry.path, error))?;
        snapshots.push(SnapshotFile { id, bytes, written_ms });
    }
    Ok(snapshots)
}
