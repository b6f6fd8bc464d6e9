//! Completes the files of a sealed segment: exact length, indexes, aborted transactions, producer snapshot.

use std::path::Path;

use bytes::Bytes;

use crate::io::{Env, File};
use crate::log::file_names::FileKind;
use crate::partition::commit::Seal;
use crate::partition::producer_snapshot;
use crate::shard::event::StorageError;
use crate::storage::Storage;
use crate::storage::open_files::log_path;
use crate::storage::open_files::segment_file_path;
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::storage_error;

/// Seals a segment whose content is on disk.
pub(crate) async fn seal<E: Env>(
    storage: &Storage<E>,
    dir: &DirGuard,
    seal: Seal,
) -> Result<(), StorageError> {
    let _permit = storage.0.write_permits.acquire().await;
    let Some(file) = storage.0.open_files.segment(dir, seal.segment).await? else {
        // An empty segment may have no file. Then it needs no index either.
        return write_producer_snapshot(storage, dir, seal.snapshot).await;
    };
    let path = log_path(dir, seal.segment);
    let size = file.size().await;
    if size.map_err(|error| storage_error("get the size of", &path, error))? == seal.bytes {
        // During a shortage, its descriptor is needed for the other files.
        drop(file);
    } else if let Some(file) = storage.unshared_segment(dir, seal.segment, file).await? {
        let truncated = file.truncate(seal.bytes).await;
        truncated.map_err(|error| storage_error("truncate", &path, error))?;
        file.sync_data().await.map_err(|error| storage_error("flush", &path, error))?;
    }
    write_auxiliary_files(storage, dir, seal).await
}

/// Writes the files that belong to a segment's `.log` file. The time index comes last: recovery trusts a segment only if
/// it has both indexes. The transaction index comes first: recovery trusts it if there is a snapshot at the segment's end.
pub(crate) async fn write_auxiliary_files<E: Env>(
    storage: &Storage<E>,
    dir: &PartitionDir,
    seal: Seal,
) -> Result<(), StorageError> {
    let producers = seal.snapshot.as_ref().map(|(_, bytes)| producer_snapshot::decode(bytes));
    let is_expected =
        producer_snapshot::has_transactions(&producers.and_then(Result::ok).unwrap_or_default());
    storage.write_transaction_index(dir, seal.segment, &seal.aborted, is_expected).await?;
    write_producer_snapshot(storage, dir, seal.snapshot).await?;
    let path = segment_file_path(dir, seal.segment, FileKind::OffsetIndex);
    replace_file(storage, &path, seal.offset_index).await?;
    let path = segment_file_path(dir, seal.segment, FileKind::TimeIndex);
    replace_file(storage, &path, seal.time_index).await
}

pub(crate) async fn write_producer_snapshot<E: Env>(
    storage: &Storage<E>,
    dir: &PartitionDir,
    snapshot: Option<(i64, Bytes)>,
) -> Result<(), StorageError> {
    let Some((offset, content)) = snapshot else { return Ok(()) };
    let path = segment_file_path(dir, offset, FileKind::ProducerSnapshot);
    replace_file(storage, &path, content).await
}

/// Replaces a small file atomically and durably.
pub(crate) async fn replace_file<E: Env>(
    storage: &Storage<E>,
    path: &Path,
    content: Bytes,
) -> Result<(), StorageError> {
    let written = storage.env().write_file_atomically(path, content).await;
    written.map_err(|error| storage_error("write", path, error))
}
