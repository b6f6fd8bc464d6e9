//! Reads a segment as recovery does: first its file, then the bytes that only the write-ahead log
//! has.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use millrace_base::limits::{BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX};
use millrace_engine::log::end_mark::MARK_KEY;
use millrace_engine::log::scan::{
    CorruptionKind, CorruptionProbe, ScanRules, ScannedBatch, SegmentScanner, StopReason,
};
use millrace_engine::storage::limits::UNFLUSHED_BYTES_MAX;
use millrace_engine::wal::replay::RedoRecord;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::types::Offset;

use crate::blocking_file::BlockingFile;
use crate::chunks::read_chunks;
use crate::directory::PartitionFiles;

/// The end of a segment's valid content, and what follows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentEnd {
    /// Position after the last valid batch.
    pub position: u64,
    /// Offset after the last valid batch.
    pub next_offset: Offset,
    /// Why the content ends here.
    pub stop_reason: StopReason,
    /// Number of bytes that came from the write-ahead log because the file lacks them.
    pub wal_bytes: u64,
    /// Size of the file in bytes.
    pub file_bytes: u64,
    /// Why redo records of the write-ahead log cannot be applied: bytes are missing before them.
    pub redo_gap: Option<String>,
}

/// Returns the base offsets of a partition's segments, including those that exist only in the
/// write-ahead log. Redo records for segments before the first file are ignored, because retention
/// has deleted these segments.
#[must_use]
pub fn segment_base_offsets(files: &PartitionFiles, redo: &[RedoRecord]) -> BTreeSet<Offset> {
    with_redo_segments(files.segments.keys().copied().collect(), redo)
}

/// Like [`segment_base_offsets`], for the base offsets of the files.
pub(crate) fn with_redo_segments<'a>(
    mut bases: BTreeSet<Offset>,
    redo: impl IntoIterator<Item = &'a RedoRecord>,
) -> BTreeSet<Offset> {
    let first = bases.first().copied();
    // Without any file, segments that do not start in the write-ahead log have been deleted.
    let mut is_begun = first.is_some();
    for item in redo {
        is_begun |= item.position == 0;
        if is_begun && first.is_none_or(|first| item.segment >= first) {
            bases.insert(item.segment);
        }
    }
    bases
}

/// Returns the header of a batch with its first offset and its number of records, for which a wrapper of an older format is
/// decompressed.
#[must_use]
pub fn full_header(batch: &ScannedBatch<'_>) -> BatchHeader {
    let decode = || RecordBatch::decode(batch.header, batch.bytes, DECOMPRESSED_BYTES_MAX).ok();
    let decoded = batch.header.is_wrapper().then(decode).flatten();
    decoded.map_or(*batch.header, |decoded| decoded.header)
}

/// Reads a segment.
#[derive(Debug)]
pub struct SegmentReader {
    /// None if the segment exists only in the write-ahead log.
    file: Option<BlockingFile>,
}

impl SegmentReader {
    /// Opens a `.log` file. A missing file is treated as empty.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn open(path: &Path) -> io::Result<Self> {
        match File::open(path) {
            Ok(file) => Self::from_file(file, path),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::without_file()),
            Err(error) => Err(error),
        }
    }

    /// Reads an open file, up to the size that it has now.
    pub(crate) fn from_file(file: File, path: &Path) -> io::Result<Self> {
        Ok(Self { file: Some(BlockingFile::new(file, path)?) })
    }

    pub(crate) const fn without_file() -> Self {
        Self { file: None }
    }

    /// See [`BlockingFile::with_flushed_write`].
    pub(crate) fn with_flushed_write(
        &self,
        redo: impl Iterator<Item = Range<u64>>,
        recovery_point: Option<Offset>,
    ) -> Self {
        Self { file: self.file.clone().map(|file| file.with_flushed_write(redo, recovery_point)) }
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.file.as_ref().map_or(0, |file| file.bytes)
    }

    pub(crate) fn modified(&self) -> io::Result<Option<SystemTime>> {
        self.file.as_ref().map(|it| it.file.metadata()?.modified()).transpose()
    }

    /// Whether the file has lost its name since it was opened, and has been truncated or may have been recycled.
    pub(crate) fn is_being_removed(&self) -> io::Result<bool> {
        let Some(BlockingFile { file, path, bytes, .. }) = &self.file else { return Ok(false) };
        let now = file.metadata()?;
        Ok(now.nlink() == 0 && now.len() < *bytes
            || !path.try_exists()? && path.with_file_name(MARK_KEY).try_exists()?)
    }

    /// Passes every valid batch to `each`: first those of the file, then those of `redo`.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn scan(
        &self,
        base_offset: Offset,
        redo: &[&RedoRecord],
        each: impl FnMut(ScannedBatch<'_>),
    ) -> io::Result<SegmentEnd> {
        self.scan_from((0, base_offset), redo, each)
    }

    /// Like [`SegmentReader::scan`], from the position and offset at which an earlier scan has ended.
    pub(crate) fn scan_from(
        &self,
        (mut position, mut next_offset): (u64, Offset),
        redo: &[&RedoRecord],
        mut each: impl FnMut(ScannedBatch<'_>),
    ) -> io::Result<SegmentEnd> {
        let rules = |first_offset, position| ScanRules {
            first_offset,
            position,
            batch_bytes_max: BATCH_BYTES_MAX,
            has_offset_gaps: true,
        };
        let mut wal_bytes = 0;
        loop {
            let mut scanner = SegmentScanner::new(rules(next_offset, position));
            self.read_chunks(position, |chunk| scanner.feed(chunk, &mut each))?;
            let end = scanner.finish();
            (position, next_offset) = (end.position, end.next_offset);
            let mut result = SegmentEnd {
                position,
                next_offset,
                stop_reason: end.stop,
                wal_bytes,
                file_bytes: self.file_bytes(),
                redo_gap: None,
            };
            let length = |item: &RedoRecord| item.bytes.len() as u64;
            let mut behind = redo.iter().filter(|item| item.position + length(item) > position);
            let Some(first) = behind.clone().next() else { return Ok(result) };
            let Some(item) = behind.find(|item| item.position <= position) else {
                result.redo_gap =
                    Some(format!("the write-ahead log continues at position {}", first.position));
                return Ok(result);
            };
            let skip = usize::try_from(position - item.position).unwrap_or(usize::MAX);
            let rest = item.bytes.get(skip..).unwrap_or_default();
            let mut scanner = SegmentScanner::new(rules(next_offset, position));
            scanner.feed(rest, &mut each);
            let patched = scanner.finish();
            wal_bytes += patched.position - position;
            (position, next_offset) = (patched.position, patched.next_offset);
            if patched.stop != StopReason::CleanEnd {
                let stop = patched.stop.to_string();
                result.redo_gap = Some(format!(
                    "the bytes in the write-ahead log do not continue the segment: {stop}"
                ));
                return Ok(SegmentEnd { position, next_offset, wal_bytes, ..result });
            }
        }
    }

    /// Classifies the bytes after the end of a scan.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn classify_tail(
        &self,
        end: &SegmentEnd,
        flushed_to: Option<Offset>,
    ) -> io::Result<TailContent> {
        let mut first = None;
        self.read_chunks(end.position, |chunk| {
            first = chunk.iter().position(|&byte| byte != 0);
            first.is_none()
        })?;
        if first.is_none() {
            let zeros = self.file_bytes().saturating_sub(end.position);
            return Ok(if zeros == 0 {
                TailContent::Empty
            } else {
                TailContent::ReservedSpace(zeros)
            });
        }
        let mut probe = CorruptionProbe::new(end.next_offset, end.position, BATCH_BYTES_MAX);
        self.read_chunks(end.position, |chunk| probe.feed(chunk))?;
        Ok(match probe.finish() {
            CorruptionKind::Tail => TailContent::TornWrite(self.file_bytes() - end.position),
            CorruptionKind::Undetermined => {
                TailContent::UnreachableRecords(end.position, end.next_offset)
            }
            CorruptionKind::Middle { position, base_offset } => {
                let mut scanner = SegmentScanner::new(ScanRules {
                    first_offset: base_offset,
                    position,
                    batch_bytes_max: BATCH_BYTES_MAX,
                    has_offset_gaps: true,
                });
                self.read_chunks(position, |chunk| scanner.feed(chunk, |_| {}))?;
                let reach = scanner.finish().position - end.position;
                let was_flushed = flushed_to.is_some_and(|point| base_offset < point);
                if was_flushed || reach > UNFLUSHED_BYTES_MAX {
                    TailContent::UnreachableRecords(position, base_offset)
                } else {
                    TailContent::TornWrite(self.file_bytes() - end.position)
                }
            }
        })
    }

    /// Reads from `position` until `each` returns false or the file ends.
    pub(crate) fn read_chunks(
        &self,
        position: u64,
        each: impl FnMut(&[u8]) -> bool,
    ) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        read_chunks(&file.file, &file.path, position..file.bytes, each)
    }
}

/// The bytes after the valid content of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TailContent {
    /// The file ends there.
    Empty,
    /// Reserved space: this many zeros.
    ReservedSpace(u64),
    /// A torn write of this many bytes. It was never acknowledged, and recovery truncates it.
    TornWrite(u64),
    /// Valid records that follow a corrupt range. The first one has this position and offset.
    UnreachableRecords(u64, Offset),
}
