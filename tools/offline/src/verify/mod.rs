//! Checks a whole log directory and reports problems.

mod partition;
mod report;
mod transactions;

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use millrace_engine::boot::lock::{DirLock, LockError};
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_engine::log::offset_checkpoint::{
    HIGH_WATERMARKS, LOG_START_OFFSETS, RECOVERY_POINTS, parse_offsets,
};
use millrace_engine::shard::event::CheckpointFile;
use millrace_engine::storage::write::checkpoint_files::is_offsets_file_name;
use millrace_metadata::image::MetadataImage;
use millrace_metadata::topics::{DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED};
use report::Report;
pub use report::Summary;

use crate::directory::{LogDirectory, is_recovery_points_file, lock_error};
use crate::metadata;
use crate::quantity::quantity;
use crate::wal::{self, Content, WalFile};

/// The file that a broker locks while it uses a directory.
const LOCK_FILE: &str = ".lock";

/// Checks the log directory `path` and prints a report. With `deep`, also decompresses every batch
/// and parses every record.
///
/// # Errors
/// If the directory is in use or cannot be read, or if writing to `out` fails. Problems *in* the
/// directory are not errors. They are part of the summary.
pub fn verify(path: &Path, deep: bool, out: &mut dyn Write) -> io::Result<Summary> {
    let _lock = lock(path)?;
    let dir = LogDirectory::read(path)?;
    let mut report = Report::new(out);
    let stopped = if dir.is_clean { "stopped cleanly" } else { "not stopped cleanly" };
    report.print_line(&format!(
        "{}: {stopped}, {}",
        path.display(),
        quantity(dir.partitions.len(), "partition")
    ))?;
    check_files(&dir, &mut report)?;
    let wal_files = wal::read(&dir.wal_files);
    check_wal_files(&wal_files, &mut report)?;
    // After a clean shutdown all segments are complete, and the broker ignores the write-ahead log.
    let redo = if dir.is_clean { Default::default() } else { wal::redo(&wal_files, &dir) };
    let image = match metadata::load(&dir, &redo) {
        Ok(loaded) => loaded.map(|loaded| loaded.image),
        Err(error) => {
            report.problem(
                "__cluster_metadata-0",
                &format!("the metadata log cannot be replayed: {error}"),
            )?;
            None
        }
    };
    let points = dir.recovery_points();
    for files in &dir.partitions {
        let context = partition::Context {
            is_clean: dir.is_clean && !files.belongs_to_quorum(),
            deep,
            redo: files.id().and_then(|id| redo.get(&id)).map(Vec::as_slice).unwrap_or_default(),
            recovery_point: points.get(files),
            image: image.as_deref(),
        };
        partition::check(files, &context, &mut report)?;
    }
    if let Some(image) = &image {
        check_missing_partitions(&dir, image, &mut report)?;
    }
    for missing in dir.missing_partitions()? {
        let text = format!("the log is missing; it had reached offset {}", missing.end_offset);
        report.problem(&missing.directory_name(), &text)?;
    }
    for name in &dir.inactive_partitions {
        report.note(name, "not an active partition, skipped")?;
    }
    report.finish()
}

/// Locks the directory while it is read, if it has a lock file.
pub(crate) fn lock(path: &Path) -> io::Result<Option<DirLock>> {
    if !path.join(LOCK_FILE).exists() {
        return Ok(None);
    }
    match DirLock::acquire(path) {
        Ok(lock) => Ok(Some(lock)),
        // A read-only copy is not in use by a broker.
        Err(LockError::Io { .. }) => Ok(None),
        Err(error) => Err(lock_error(&error)),
    }
}

fn check_files(dir: &LogDirectory, report: &mut Report<'_>) -> io::Result<()> {
    for name in [RECOVERY_POINTS, LOG_START_OFFSETS, HIGH_WATERMARKS] {
        let Ok(text) = fs::read_to_string(dir.path.join(name)) else { continue };
        if let Err(error) = parse_offsets(&text) {
            report.problem(name, &error.to_string())?;
        }
    }
    let is_starts = |name: &&str| is_offsets_file_name(CheckpointFile::LogStarts, name);
    let ours = dir.other_files.iter().map(String::as_str);
    for name in ours.filter(|name| is_recovery_points_file(name) || is_starts(name)) {
        let Ok(text) = fs::read_to_string(dir.path.join(name)) else { continue };
        if let Err(error) = dir.parse_checkpoint(&text) {
            report.problem(name, &error.to_string())?;
        }
    }
    match fs::read(dir.path.join(META_PROPERTIES)) {
        Ok(bytes) => {
            if let Err(error) = MetaProperties::from_bytes(&bytes) {
                report.problem(META_PROPERTIES, &error.to_string())?;
            }
        }
        Err(error) => report.problem(META_PROPERTIES, &error.to_string())?,
    }
    Ok(())
}

fn check_wal_files(wal_files: &[WalFile], report: &mut Report<'_>) -> io::Result<()> {
    for wal_file in wal_files {
        let name = wal_file.path.file_name().unwrap_or_default().to_string_lossy();
        match &wal_file.content {
            Ok(content) => {
                report.count_wal_file();
                if let Content::Written { corrupt_entries, .. } = content {
                    for position in corrupt_entries {
                        let text = format!(
                            "the entry at position {position} is corrupt; missing records are reported \
                             with their partitions"
                        );
                        report.note(&name, &text)?;
                    }
                }
            }
            Err(error) => report.problem(&name, error)?,
        }
    }
    Ok(())
}

/// Reports partitions that exist in the metadata but not in the directory.
fn check_missing_partitions(
    dir: &LogDirectory,
    image: &MetadataImage,
    report: &mut Report<'_>,
) -> io::Result<()> {
    let bytes = fs::read(dir.path.join(META_PROPERTIES)).unwrap_or_default();
    let own =
        MetaProperties::from_bytes(&bytes).ok().and_then(|m| Some((m.node_id?, m.directory_id?)));
    // The controller of a combined node continues after its broker has stopped.
    let is_current = dir.is_clean && !dir.partitions.iter().any(|it| it.belongs_to_quorum());
    for topic in image.topics.iter() {
        for index in 0.. {
            if topic.partition(index).is_none() {
                break;
            }
            let is_here = |files: &&crate::directory::PartitionFiles| {
                files.topic == *topic.name && files.partition == index
            };
            let is_elsewhere = topic.partition(index).is_some_and(|partition| {
                let recorded = own.and_then(|(node, id)| Some((partition.directory_on(node)?, id)));
                let is_in_other_dir = recorded.is_some_and(|(recorded, own)| {
                    recorded != own
                        && ![DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED].contains(&recorded)
                });
                is_in_other_dir || own.is_some_and(|(node, _)| !partition.replicas.contains(&node))
            });
            if !is_elsewhere && dir.partitions.iter().find(is_here).is_none() {
                let place = format!("{}-{index}", topic.name);
                let text = "the metadata has this partition, the directory does not";
                // After a crash, the partition may have been created just before it.
                if is_current {
                    report.problem(&place, text)?;
                } else {
                    report.note(&place, text)?;
                }
            }
        }
    }
    Ok(())
}
