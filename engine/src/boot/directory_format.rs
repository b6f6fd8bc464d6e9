//! The format version of a log directory, and of the text files that this broker keeps in it.
//!
//! A release that writes anything which an earlier one would misread has to raise [`DIRECTORY_VERSION`], and record it first.

use std::path::Path;

use bytes::Bytes;
use millrace_io::{DirEntry, Env};

use super::error::{BootError, UnknownFormat};
use super::files::{BROKER_EPOCH, DURABILITY, LOST_REPLICAS, read_text};
use super::first_release::{
    downgrade_guard_name, downgrade_guard_text, is_first_release_file_name,
    parse_first_release_offsets,
};
use crate::log::missing_partitions::MISSING_PARTITIONS;
use crate::log::text_file::verify_checksum;
use crate::shard::event::CheckpointFile;
use crate::storage::is_full;
use crate::storage::write::checkpoint_files::{
    CLEAN_SHUTDOWN_RECOVERY_POINTS, is_offsets_file_name,
};

/// The file whose first line is the format version of its log directory.
pub const FORMAT_FILE: &str = "millrace-format";
/// The version that this release writes, and the newest that it reads. Directories without the file have this one, or are older.
pub const DIRECTORY_VERSION: u32 = 1;
/// The same for the other text files.
const TEXT_FILE_VERSION: u32 = 0;

/// Whether this is the name of one of this broker's text files, whose first line is its format version.
#[must_use]
pub fn is_versioned_text_file(name: &str) -> bool {
    use CheckpointFile::{CleanOffsets, HighWatermarks, LogStarts, RecoveryPoints};
    [FORMAT_FILE, DURABILITY, MISSING_PARTITIONS, LOST_REPLICAS, CLEAN_SHUTDOWN_RECOVERY_POINTS]
        .contains(&name)
        || name == BROKER_EPOCH
        || [CleanOffsets, HighWatermarks, LogStarts, RecoveryPoints]
            .into_iter()
            .any(|file| is_offsets_file_name(file, name))
}

/// Checks the version of such a file. One with a wrong checksum passes, because it is corrupt rather than new.
///
/// # Errors
/// If this release must not use the log directory.
pub fn check_text_version(name: &str, text: &str) -> Result<(), UnknownFormat> {
    let found = text.lines().next().and_then(|line| line.trim().parse::<u32>().ok());
    let (found, known) = match name {
        FORMAT_FILE => (found.ok_or(UnknownFormat::Unreadable)?, DIRECTORY_VERSION),
        _ => (found.filter(|_| verify_checksum(text).is_ok()).unwrap_or(0), TEXT_FILE_VERSION),
    };
    if found > known { Err(UnknownFormat::Newer { found, known }) } else { Ok(()) }
}

/// Refuses a log directory with a text file of a newer release. Returns whether it has files of the first release.
pub(super) async fn check_format(env: &Env, entries: &[DirEntry]) -> Result<bool, BootError> {
    let files = || entries.iter().filter(|entry| !entry.is_dir);
    let mut is_old = files().any(|entry| is_first_release_file_name(&entry.name));
    for entry in files().filter(|entry| is_versioned_text_file(&entry.name)) {
        let text = read_text(env, &entry.path).await?;
        check_text_version(&entry.name, &text)
            .map_err(|source| BootError::UnknownFormat { path: entry.path.clone(), source })?;
        is_old |= parse_first_release_offsets(&text, |_| 0).is_some();
    }
    Ok(is_old)
}

/// Whether this is one of the files that [`record_format`] writes.
pub(super) fn is_format_marker(name: &str) -> bool {
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    name == FORMAT_FILE || name == downgrade_guard_name()
}

/// Writes the format version and the downgrade guard into a log directory with these entries, unless it has them.
pub(super) async fn record_format(
    env: &Env,
    log_dir: &Path,
    entries: &[DirEntry],
) -> Result<(), BootError> {
    let version = (FORMAT_FILE.to_owned(), format!("{DIRECTORY_VERSION}\n"));
    for (name, text) in [(downgrade_guard_name(), downgrade_guard_text()), version] {
        if entries.iter().any(|entry| entry.name == name) {
            continue;
        }
        let path = log_dir.join(name);
        match env.write_file_atomically(&path, Bytes::from(text)).await {
            // The broker has to start on a full disk. The next start tries again.
            Err(error) if is_full(&error) => {
                tracing::warn!(path = %path.display(), %error, "cannot record the format of the log directory");
            }
            written => written.map_err(|source| BootError::Io { path, source })?,
        }
    }
    Ok(())
}
