//! Migrates a log directory of release 0.1 to the current format, before recovery reads it.
//!
//! Each step replaces or removes a whole file, and the files that are left show what remains to be done. So a migration that a crash
//! interrupts continues at the next start, and files that have other names, as in a backup made of hard links, keep their content.
//!
//! The order keeps earlier releases away from a directory that is partly migrated. The first release refuses it once it has the downgrade
//! guard, and 0.2 as long as it has a journal file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use millrace_base::limits::{BLOCK_BYTES, SEGMENT_WRITE_BYTES};
use millrace_formats::types::{Generation, TopicPartition};
use millrace_io::{DirEntry, Env, File, OpenMode};

use super::directory_format::is_versioned_text_file;
use super::error::BootError;
use super::files::{read_partition_metadata, read_text, write_file};
use super::first_release::{
    converted_journal_name, downgrade_guard_name, downgrade_guard_text, has_outdated_wal_files,
    is_first_release_file_name, parse_first_release_offsets,
};
use super::old_wal::read_failure;
use crate::log::file_names::{DirectoryKind, PartitionDirectoryName};
use crate::storage::recovery::segment_checkpoints::remove_segment_checkpoints;
use crate::storage::write::checkpoint_files::format_checkpoint;
use crate::storage::write::wal_file::{parse_wal_file_name, read_wal_file};
use crate::wal::format::FormatError;
use crate::wal::journal::ConvertedJournal;

/// The generations of the logs. The first release ignores them, so its files describe whichever generation a log has. That is 0, unless a
/// later release has created the log.
#[derive(Default)]
pub(super) struct Generations(BTreeMap<TopicPartition, Generation>);

impl Generations {
    /// Adds the partitions among the entries of a log directory.
    pub(super) async fn read(&mut self, env: &Env, entries: &[DirEntry]) -> Result<(), BootError> {
        for entry in entries.iter().filter(|entry| entry.is_dir) {
            if let Some(name) = PartitionDirectoryName::parse(&entry.name)
                && name.kind == DirectoryKind::Current
                && let Some(stored) = read_partition_metadata(env, &entry.path).await?
            {
                let id = TopicPartition { topic_id: stored.topic_id, partition: name.partition };
                self.0.insert(id, stored.recorded_generation());
            }
        }
        Ok(())
    }

    fn of(&self, partition: TopicPartition) -> Generation {
        self.0.get(&partition).copied().unwrap_or_default()
    }
}

/// Migrates the log directory that has these entries. After a clean shutdown of all directories, journal files are not needed.
pub(super) async fn migrate(
    env: &Env,
    (log_dir, entries): (&Path, &[DirEntry]),
    generations: &Generations,
    was_clean: bool,
) -> Result<(), BootError> {
    let shown = log_dir.display();
    tracing::info!(log_dir = %shown, was_clean, "migrating a log directory of release 0.1");
    let files = || entries.iter().filter(|entry| !entry.is_dir);
    if has_outdated_wal_files(files().map(|entry| entry.name.as_str())) {
        quarantine_wal_files(env, log_dir, entries).await?;
    }
    write_file(env, &log_dir.join(downgrade_guard_name()), downgrade_guard_text()).await?;
    let (mut checkpoint_files_converted, mut journal_files_converted, mut files_removed) =
        (0, 0, 0);
    for entry in files().filter(|entry| is_versioned_text_file(&entry.name)) {
        let text = read_text(env, &entry.path).await?;
        if let Some(offsets) = parse_first_release_offsets(&text, |id| generations.of(id)) {
            write_file(env, &entry.path, format_checkpoint(&offsets)).await?;
            checkpoint_files_converted += 1;
        }
    }
    for entry in files().filter(|entry| is_first_release_file_name(&entry.name)) {
        let target = converted_journal_name(&entry.name).filter(|_| !was_clean);
        if let Some(target) = target
            && convert_journal(env, &entry.path, &log_dir.join(target), generations).await?
        {
            env.sync_dir(log_dir).await.map_err(failed(log_dir))?;
            journal_files_converted += 1;
        } else {
            files_removed += 1;
        }
        env.remove_file(&entry.path).await.map_err(failed(&entry.path))?;
    }
    env.sync_dir(log_dir).await.map_err(failed(log_dir))?;
    tracing::info!(log_dir = %shown, checkpoint_files_converted, journal_files_converted, files_removed,
        "migrated the log directory: journal files with records are WAL files now, and unneeded files are removed; \
         release 0.1 cannot start on it any more");
    Ok(())
}

/// Renames the WAL files of a later release, which the first release has ignored when it continued their logs.
async fn quarantine_wal_files(
    env: &Env,
    log_dir: &Path,
    entries: &[DirEntry],
) -> Result<(), BootError> {
    remove_segment_checkpoints(env, log_dir).await?;
    for entry in entries.iter().filter(|entry| parse_wal_file_name(&entry.name).is_some()) {
        let target = log_dir.join(format!("{}.stray", entry.name));
        env.rename(&entry.path, &target).await.map_err(failed(&entry.path))?;
        tracing::warn!(renamed = %target.display(),
            "quarantined a WAL file that release 0.1 has ignored: it can be removed");
    }
    env.sync_dir(log_dir).await.map_err(failed(log_dir))
}

/// Writes the WAL file `target` with the entries of a journal file, unless that has never been used. Returns whether it did.
///
/// It takes the space of one more file, which the reserve files have left, and the memory of one.
async fn convert_journal(
    env: &Env,
    path: &Path,
    target: &Path,
    generations: &Generations,
) -> Result<bool, BootError> {
    let journal = read_wal_file(env, path).await.map_err(|source| read_failure(path, source))?;
    let converted = match ConvertedJournal::new(&journal, |id| generations.of(id)) {
        Ok(converted) => converted,
        Err(FormatError::NoSuperblock) => return Ok(false),
        Err(source @ FormatError::UnsupportedVersion { .. }) => {
            return Err(BootError::UnsupportedWalVersion { path: path.to_owned(), source });
        }
    };
    // Every start removes files with such names first.
    let temporary = target.with_extension("tmp");
    let write = async {
        let file = env.open(&temporary, OpenMode::CreateNew).await?;
        for position in (0..converted.bytes()).step_by(SEGMENT_WRITE_BYTES.get()) {
            let len = (converted.bytes() - position).min(SEGMENT_WRITE_BYTES.get());
            let mut buffer = env.pool().buffer(len.next_multiple_of(BLOCK_BYTES));
            converted.read_at(position, buffer.as_mut_slice());
            file.write_at(position as u64, vec![buffer.into_aligned_slice()]).await?;
        }
        file.sync_data().await?;
        env.rename(&temporary, target).await
    };
    write.await.map_err(failed(&temporary))?;
    Ok(true)
}

fn failed(path: &Path) -> impl Fn(io::Error) -> BootError {
    |source| BootError::Io { path: path.to_owned(), source }
}
