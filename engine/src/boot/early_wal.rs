//! `millrace-early-wal`: a release before 0.4 has written some of the WAL files of a log directory.
//!
//! Their entries may be [stale](crate::wal::extents::RedoIndex::may_be_stale). The first start recognizes them because `millrace-durability` is missing,
//! but it creates that file before it can remove them.

use std::path::PathBuf;

use bytes::Bytes;
use millrace_io::Env;

use super::settings::EngineSettings;
use super::state::{LogDirContents, WalFileFound};

const EARLY_WAL: &str = "millrace-early-wal";

/// Marks the log directories that have such files. Returns the markers, including those of previous starts.
pub(super) async fn mark_early_wal(
    env: &Env,
    settings: &EngineSettings,
    seen: &[LogDirContents],
) -> Vec<PathBuf> {
    // A directory also lacks the file if it was closed cleanly while another one was not.
    let is_early = seen.iter().all(|directory| directory.is_flushed.is_none());
    let mut markers = Vec::new();
    for directory in seen {
        let path = settings.log_dir(directory.index).join(EARLY_WAL);
        if directory.contains(EARLY_WAL) {
            markers.push(path);
        } else if is_early && directory.wal_files.iter().any(WalFileFound::may_have_entries) {
            // The broker has to start on a full disk.
            if let Err(error) = env.write_file_atomically(&path, Bytes::new()).await {
                tracing::warn!(path = %path.display(), %error, "cannot mark the write-ahead log of an earlier release");
            }
            markers.push(path);
        }
    }
    markers
}
