//! Detects that a release without transaction indexes has used a log directory.
//!
//! Such a release keeps the line `millrace.txnindex` in `partition.metadata`, although it does not update the indexes. But it removes
//! [`NO_DOWNGRADE`] durably when it starts, before it changes any log.

use std::path::Path;

use bytes::Bytes;
use millrace_io::Env;

use super::error::BootError;
use super::files::{read_partition_metadata, write_file};
use super::state::LogDirContents;
use crate::log::file_names::{DirectoryKind, PartitionDirectoryName};
use crate::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use crate::storage::is_full;
use crate::storage::write::wal_file::NO_DOWNGRADE;

/// If the marker is missing, makes every partition rebuild its transaction indexes, and then writes the marker.
pub(super) async fn distrust_indexes_after_downgrade(
    env: &Env,
    log_dir: &Path,
    contents: &LogDirContents,
) -> Result<(), BootError> {
    if contents.contains(NO_DOWNGRADE) {
        return Ok(());
    }
    let mut is_complete = true;
    for entry in contents.entries.iter().filter(|entry| entry.is_dir) {
        let kind = PartitionDirectoryName::parse(&entry.name).map(|name| name.kind);
        if !matches!(kind, Some(DirectoryKind::Current | DirectoryKind::Future)) {
            continue;
        }
        match read_partition_metadata(env, &entry.path).await {
            Ok(Some(stored)) if stored.has_transaction_indexes => {
                let text = PartitionMetadata { has_transaction_indexes: false, ..stored }.to_text();
                write_file(env, &entry.path.join(PARTITION_METADATA), text).await?;
            }
            Ok(_) => {}
            // Opening the partition reports this.
            Err(_) => is_complete = false,
        }
    }
    // Without the marker, the next start repeats all of this.
    if !is_complete {
        return Ok(());
    }
    let path = log_dir.join(NO_DOWNGRADE);
    match env.write_file_atomically(&path, Bytes::from_static(b"version: 0\n")).await {
        Err(source) if !is_full(&source) => Err(BootError::Io { path, source }),
        _ => Ok(()),
    }
}
