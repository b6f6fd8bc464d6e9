//! Writes an entry to the write-ahead log.

use millrace_base::inject_fault;
use millrace_io::File;
use millrace_io::memory::AlignedSlice;
use millrace_io::write_progress::WriteKind;

use crate::shard::event::{Commit, StorageError, WalWrite};
use crate::storage::Storage;
use crate::storage::storage_error;
use crate::storage::write::wal_file::wal_file_path;

/// Writes the entry, and flushes it if acknowledgements depend on that.
pub(crate) async fn commit(storage: &Storage, commit: Commit) -> Result<(), StorageError> {
    let Commit { wal: WalWrite { position, slices }, fsync } = commit;
    let _running = storage.begin_write(WriteKind::Wal);
    let path = || wal_file_path(storage.settings(), position.file);
    let file = storage.writable_wal_file(position.file).await?;
    let bytes = AlignedSlice::total_len(&slices);
    storage.0.wal_bytes.update(|written| written + bytes);
    storage.0.wal_position.set(position.position + bytes);
    if !fsync || inject_fault!(AckBeforeFlush) {
        let written = file.write_at(position.position, slices).await;
        return written.map_err(|error| storage_error("write", &path(), error));
    }
    if inject_fault!(IgnoreFailedFlush) {
        let written = file.write_at(position.position, slices).await;
        drop(file.sync_data().await);
        return written.map_err(|error| storage_error("write", &path(), error));
    }
    let durable = file.write_durably(position.position, slices).await;
    durable.map_err(|error| storage_error("write or flush", &path(), error))
}
