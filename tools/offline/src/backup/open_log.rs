//! Opens all files of a log at once, so that later rolls and compactions do not change what is copied.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use millrace_engine::log::file_names::{FileKind, FileState, LogFileName, parse_placeholder_file};
use millrace_engine::log::partition_metadata::{LogChange, PARTITION_METADATA, PartitionMetadata};
use millrace_engine::partition::epochs;
use millrace_formats::types::Offset;

use super::ATTEMPTS_MAX;
use super::source::{if_present, list, open_direct, open_if_present, read_partition_metadata};
use crate::segment::SegmentReader;

/// The reverse of the order in which a segment is sealed, so that a crash could have left the same files. The snapshot at its end belongs
/// to the next segment, which is opened earlier.
const AUXILIARY_KINDS: [FileKind; 4] = [
    FileKind::TimeIndex,
    FileKind::OffsetIndex,
    FileKind::TransactionIndex,
    FileKind::ProducerSnapshot,
];

/// The files of a log at one moment.
pub(super) struct OpenLog {
    dir: File,
    /// None if the file is missing or malformed.
    pub metadata: Option<PartitionMetadata>,
    pub segments: BTreeMap<Offset, SegmentReader>,
    /// All other files with their names. The broker does not change them, but only replaces them.
    pub files: Vec<(String, File)>,
}

/// Whether what was read from an [`OpenLog`] can be used.
pub(super) enum Fate {
    Intact,
    /// Retention has deleted the segments before this offset. It truncates or recycles their files, even while they are open.
    DeletedBefore(Offset),
    /// The log was truncated, moved or deleted.
    Spoilt,
}

impl OpenLog {
    /// None if the directory is gone, or the broker has changed it meanwhile in a way that needs another attempt.
    pub fn open(dir: &Path) -> io::Result<Option<Self>> {
        let Some(held_dir) = open_if_present(dir)? else { return Ok(None) };
        // The broker replaces this file before it truncates or replaces any segment.
        let commit_point = dir.join(PARTITION_METADATA);
        let held = open_if_present(&commit_point)?;
        let metadata = read_partition_metadata(dir)?;
        let change = metadata.and_then(|metadata| metadata.pending_change);
        let Some(listed) = list_segments(dir, change)? else { return Ok(None) };
        let mut log =
            Self { dir: held_dir, metadata, segments: BTreeMap::new(), files: Vec::new() };
        // Retention deletes the oldest segments first, so this order leaves no hole.
        for &base in listed.iter().rev() {
            if !log.open_segment(dir, base, change)? {
                break;
            }
        }
        let mut names = if_present(dir, list(dir))?.unwrap_or_default();
        names.retain(|name| parse_placeholder_file(name).is_some());
        for name in names.iter().map(String::as_str).chain([epochs::FILE_NAME, "quorum-state"]) {
            log.files.extend(open_if_present(&dir.join(name))?.map(|file| (name.to_owned(), file)));
        }
        // A listing may have any of the segments that were created meanwhile, and lack an earlier one of them.
        let Some(now) = list_segments(dir, change)? else { return Ok(None) };
        let is_whole = match log.segments.last_key_value() {
            Some((last, _)) => now.range(..=last).all(|base| log.segments.contains_key(base)),
            None => now.is_empty() && listed.is_empty(),
        };
        let is_unchanged = is_at(held.as_ref(), &commit_point)? && is_at(Some(&log.dir), dir)?;
        log.files.extend(held.map(|file| (PARTITION_METADATA.to_owned(), file)));
        Ok((is_whole && is_unchanged).then_some(log))
    }

    /// Closes the files, and finds out what has happened to them since they were opened.
    pub fn close(self, dir: &Path) -> io::Result<Fate> {
        let mut has_shrunk = false;
        for reader in self.segments.into_values() {
            has_shrunk |= reader.is_being_removed()?;
        }
        drop(self.files);
        let mut fate = if has_shrunk { Fate::Spoilt } else { Fate::Intact };
        for _ in (0..ATTEMPTS_MAX).filter(|_| has_shrunk) {
            if let Some(now) = Self::open(dir)? {
                fate = now.segments.into_keys().next().map_or(Fate::Spoilt, Fate::DeletedBefore);
                break;
            }
        }
        let identity = |it: PartitionMetadata| (it.generation, truncation(&it));
        let is_same = read_partition_metadata(dir)?.map(identity) == self.metadata.map(identity)
            && is_at(Some(&self.dir), dir)?;
        Ok(if is_same { fate } else { Fate::Spoilt })
    }

    /// Returns false if the segment has been deleted.
    fn open_segment(
        &mut self,
        dir: &Path,
        base: Offset,
        change: Option<LogChange>,
    ) -> io::Result<bool> {
        let is_replaced =
            matches!(change, Some(LogChange::Replace { first_offset, .. }) if first_offset == base);
        let open = |kind, open_file: fn(&Path) -> io::Result<Option<File>>| {
            let live = LogFileName::live(base, kind);
            let cleaned = LogFileName { state: FileState::Cleaned, ..live };
            // The new files of a committed replacement count, whether they have been renamed or not.
            if is_replaced && let Some(file) = open_file(&dir.join(cleaned.to_string()))? {
                return Ok(Some((live.to_string(), file)));
            }
            io::Result::Ok(
                open_file(&dir.join(live.to_string()))?.map(|file| (live.to_string(), file)),
            )
        };
        let mut files = Vec::new();
        for kind in AUXILIARY_KINDS {
            files.extend(open(kind, open_if_present)?);
        }
        let Some((name, file)) = open(FileKind::Log, open_direct)? else { return Ok(false) };
        self.segments.insert(base, SegmentReader::from_file(file, &dir.join(name))?);
        self.files.extend(files);
        Ok(true)
    }
}

/// The pending change of a log, if it removes records from the end.
pub(super) fn truncation(metadata: &PartitionMetadata) -> Option<LogChange> {
    metadata.pending_change.filter(|change| !matches!(change, LogChange::Replace { .. }))
}

/// Whether a path still names this open file, or still none.
fn is_at(file: Option<&File>, path: &Path) -> io::Result<bool> {
    let inode = |found: fs::Metadata| found.ino();
    let held = file.map(File::metadata).transpose()?.map(inode);
    Ok(held == if_present(path, fs::metadata(path))?.map(inode))
}

/// The segments that remain when a pending change is complete. None if the directory is gone.
pub(super) fn list_segments(
    dir: &Path,
    change: Option<LogChange>,
) -> io::Result<Option<BTreeSet<Offset>>> {
    let names = match list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        listed => listed?,
    };
    let files = || names.iter().filter_map(|name| LogFileName::parse(name));
    if files().any(|file| file.state == FileState::Swap) {
        return Err(io::Error::other(format!(
            "{} has an unfinished compaction of Apache Kafka: start millrace on it first",
            dir.display()
        )));
    }
    let remains = |base: &Offset| match change {
        Some(LogChange::Replace { first_offset, end_offset }) => {
            *base <= first_offset || *base >= end_offset
        }
        Some(LogChange::Truncate { end_offset }) => *base < end_offset,
        Some(LogChange::Restart { .. }) => false,
        None => true,
    };
    let logs = files().filter(|file| file.kind == FileKind::Log && file.state == FileState::Live);
    Ok(Some(logs.map(|file| file.offset).filter(remains).collect()))
}
