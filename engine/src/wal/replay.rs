//! Reads WAL files after a crash: the valid entries, in the order in which they were written.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_base::limits::BLOCK_BYTES;
use millrace_formats::record::crc;
use millrace_formats::types::{Generation, Offset, TopicPartition, Uuid};

use super::extents::WalExtents;
use super::format::{EntryHeader, EntryItem, FormatError, read_entry_header, read_superblock};

/// Bytes that a segment must contain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedoRecord {
    /// Generation of the log that the bytes were appended to. If the log has another generation by now, it was
    /// truncated since, and the record is void.
    pub generation: Generation,
    /// Base offset of the segment.
    pub segment: Offset,
    /// Byte position in the segment file.
    pub position: u64,
    /// The bytes at that position. Empty where the entry is corrupt and only its header could be read: then the
    /// segment is known to have reached this position.
    pub bytes: Bytes,
    /// Where the bytes are, if they have to be read again. Then `bytes` has only the header of the first batch.
    pub extents: Option<Arc<WalExtents>>,
}

impl RedoRecord {
    /// Position after the last byte.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.position + self.extents.as_deref().map_or(self.bytes.len(), WalExtents::bytes) as u64
    }
}

/// Redo records of one or more write-ahead logs, by partition, each in the order in which they were written.
pub type RedoByPartition = BTreeMap<TopicPartition, Vec<RedoRecord>>;

/// The content of one WAL file.
#[derive(Debug)]
pub struct WalFileContent {
    /// See [`super::format::Superblock::file_sequence`].
    pub file_sequence: u64,
    /// The items of all valid entries, in order. A corrupt entry that is followed by another one had been
    /// acknowledged: each of its items appears as two records without bytes, at its start and at its end.
    pub redo: Vec<(TopicPartition, RedoRecord)>,
    /// Positions of corrupt entries; 0 stands for the superblock.
    pub corrupt_entries: Vec<u64>,
}

/// An entry whose header is valid.
struct ReplayedEntry {
    redo: Vec<(TopicPartition, RedoRecord)>,
    is_intact: bool,
    bytes: usize,
}

/// The sequence of the WAL file that begins with these bytes.
///
/// # Errors
/// See [`parse_file`].
pub fn file_sequence(file: &[u8]) -> Result<u64, FormatError> {
    match read_superblock(file.get(..BLOCK_BYTES).unwrap_or_default()) {
        Ok(superblock) => Ok(superblock.file_sequence),
        Err(error @ FormatError::UnsupportedVersion { .. }) => Err(error),
        // The first entry repeats the sequence. If the superblock was torn when the file was started again, these
        // are entries of its previous use. Segments contain their bytes already, so applying them changes nothing.
        Err(error @ FormatError::NoSuperblock) => {
            let first = file.get(BLOCK_BYTES..).and_then(read_entry_header);
            let first = first.filter(|(header, _)| header.entry_sequence == 0).ok_or(error)?;
            Ok(first.0.file_sequence)
        }
    }
}

/// Parses a whole WAL file.
///
/// An entry without a valid header ends the file: it is a torn last write, or left over from an earlier use of the
/// file. An entry is written only after the one before it was flushed. So an entry with a valid header and a corrupt
/// payload is a torn write if it is the last one, and corruption of acknowledged data if another entry follows.
///
/// # Errors
/// If nothing was ever written to the file, or it has another format version.
pub fn parse_file(file: &Bytes) -> Result<WalFileContent, FormatError> {
    let file_sequence = file_sequence(file)?;
    let has_superblock =
        file.get(..BLOCK_BYTES).is_some_and(|block| read_superblock(block).is_ok());
    let corrupt_entries = if has_superblock { Vec::new() } else { vec![0] };
    let mut content = WalFileContent { file_sequence, redo: Vec::new(), corrupt_entries };
    let mut torn_or_corrupt: Option<(u64, ReplayedEntry)> = None;
    let (mut at, mut sequence) = (BLOCK_BYTES, 0);
    while let Some(entry) = parse_entry(file, at, (file_sequence, sequence)) {
        sequence += 1;
        if let Some((position, entry)) = torn_or_corrupt.take() {
            content.corrupt_entries.push(position);
            content.redo.extend(entry.redo);
        }
        let position = at as u64;
        at += entry.bytes;
        if entry.is_intact {
            content.redo.extend(entry.redo);
        } else {
            torn_or_corrupt = Some((position, entry));
        }
    }
    // Entries after one without a valid header are reported but not used: a client that can provoke a torn write
    // could have sent them as records.
    let is_later_entry = |at: usize| {
        let header = file.get(at..).and_then(read_entry_header);
        header.is_some_and(|(header, _)| {
            header.file_sequence == file_sequence && header.entry_sequence > sequence
        })
    };
    if (at..file.len()).step_by(BLOCK_BYTES).skip(1).any(is_later_entry) {
        content.corrupt_entries.push(at as u64);
    }
    Ok(content)
}

/// Parses the entry at a position if it is the expected one.
fn parse_entry(
    file: &Bytes,
    at: usize,
    (file_sequence, entry_sequence): (u64, u64),
) -> Option<ReplayedEntry> {
    let rest = file.get(at..)?;
    let (header, payload_at) = read_entry_header(rest)?;
    let is_stale = header.file_sequence != file_sequence;
    if is_stale && !inject_fault!(ReplayStaleWalEntries) || header.entry_sequence != entry_sequence
    {
        return None;
    }
    let bytes = usize::try_from(header.entry_bytes).ok()?;
    let ranges = payload_ranges(&header, payload_at, bytes)?;
    let payload: Option<Vec<_>> = ranges
        .iter()
        .map(|range| rest.get(range.clone()).map(|part| file.slice_ref(part)))
        .collect();
    let payload = payload.filter(|parts| {
        let crc = parts.iter().fold(0, |crc, part| crc::append(crc, part));
        crc == header.payload_crc
    });
    let is_intact = payload.is_some();
    let mut redo = Vec::with_capacity(header.items.len());
    let mut parts = payload.into_iter().flatten();
    for item in &header.items {
        let topic_id = Uuid::from_bytes(item.topic_id);
        let partition = TopicPartition { topic_id, partition: item.partition };
        let (generation, segment) = (item.generation, item.segment);
        let record =
            |position, bytes| RedoRecord { generation, segment, position, bytes, extents: None };
        let end = item.position.checked_add(u64::from(item.bytes))?;
        match parts.next() {
            Some(bytes) => redo.push((partition, record(item.position, bytes))),
            None => {
                let ends = [item.position, end];
                redo.extend(ends.map(|position| (partition, record(position, Bytes::new()))));
            }
        }
    }
    Some(ReplayedEntry { redo, is_intact, bytes })
}

/// Locates the bytes of each item in an entry. None if the header contradicts itself.
fn payload_ranges(
    header: &EntryHeader,
    payload_at: usize,
    bytes: usize,
) -> Option<Vec<Range<usize>>> {
    let out_of_line = header.items.iter().filter(|item| item.is_out_of_line);
    let mut out_of_line_bytes = out_of_line.map(EntryItem::out_of_line_bytes);
    let out_of_line_bytes =
        out_of_line_bytes.try_fold(0_usize, |sum, bytes| sum.checked_add(bytes?))?;
    let inline_end = bytes.checked_sub(out_of_line_bytes)?;
    let (mut next_inline, mut next_out_of_line) = (payload_at, inline_end);
    let mut ranges = Vec::with_capacity(header.items.len());
    for item in &header.items {
        let len = item.bytes as usize;
        if item.is_out_of_line {
            let start = next_out_of_line + item.out_of_line_start();
            ranges.push(start..start + len);
            next_out_of_line += item.out_of_line_bytes()?;
        } else {
            ranges.push(next_inline..next_inline.checked_add(len)?);
            next_inline += len;
        }
    }
    let payload_bytes: u64 = header.items.iter().map(|item| u64::from(item.bytes)).sum();
    let is_consistent = next_inline <= inline_end
        && payload_bytes == header.payload_bytes
        && bytes.is_multiple_of(BLOCK_BYTES);
    is_consistent.then_some(ranges)
}

/// Merges WAL files, also of several shards, in the order of their sequences. Returns the redo records and the highest
/// file sequence.
#[must_use]
pub fn merge_files(mut files: Vec<WalFileContent>) -> (RedoByPartition, u64) {
    files.sort_by_key(|file| file.file_sequence);
    let highest = files.last().map_or(0, |file| file.file_sequence);
    let mut merged = RedoByPartition::new();
    for (partition, redo) in files.into_iter().flat_map(|file| file.redo) {
        merged.entry(partition).or_default().push(redo);
    }
    (merged, highest)
}
