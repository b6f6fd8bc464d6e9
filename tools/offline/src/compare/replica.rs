//! Reads one replica of a partition.

use std::collections::BTreeMap;
use std::fmt;
use std::io;

use crc32c::crc32c;
use millrace_engine::log::file_names::FileKind;
use millrace_engine::log::scan::ScannedBatch;
use millrace_engine::wal::replay::RedoRecord;
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::types::{LeaderEpoch, Offset};

use crate::directory::PartitionFiles;
use crate::segment::{SegmentReader, full_header, segment_base_offsets};

/// Maximum size of a decompressed batch in bytes.
const DECOMPRESSED_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// What distinguishes a batch. The checksum covers everything that is not listed here, so two equal
/// batches have the same bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) base_offset: Offset,
    pub(super) next_offset: Offset,
    leader_epoch: LeaderEpoch,
    size_bytes: usize,
    crc: u32,
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { base_offset, next_offset, leader_epoch, size_bytes, crc } = self;
        write!(
            f,
            "offsets {base_offset}..{next_offset}, {size_bytes} bytes, leader epoch {leader_epoch}, checksum {crc:08x}"
        )
    }
}

/// The newest record of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NewestRecord {
    pub(super) offset: Offset,
    /// The checksum of the value, or none if it is null.
    pub(super) value: Option<u32>,
}

/// The content of one replica.
#[derive(Debug, Default)]
pub(super) struct Content {
    /// Offset of the first record that the replica may have.
    pub(super) start: Offset,
    /// Offset after the last record.
    pub(super) end: Offset,
    /// All batches in order.
    pub(super) batches: Vec<Batch>,
    /// Offset after the last batch that shows that Kafka compacted the log while the topic had another `cleanup.policy`.
    pub(super) cleaned_end: Offset,
    /// The newest record of each key. Only filled on request.
    pub(super) keys: BTreeMap<Vec<u8>, NewestRecord>,
}

/// Reads a replica. `redo` has the records that only the write-ahead log has. The log may have been compacted
/// before `gaps_end`.
pub(super) fn read(
    files: &PartitionFiles,
    redo: &[RedoRecord],
    gaps_end: Offset,
    needs_keys: bool,
) -> io::Result<Content> {
    let mut content = Content::default();
    let mut failure = None;
    let bases = segment_base_offsets(files, redo);
    content.start = bases.first().copied().unwrap_or_default();
    for base in bases {
        let redo: Vec<_> = redo.iter().filter(|item| item.segment == base).collect();
        let end = SegmentReader::open(&files.file_path(base, FileKind::Log))?.scan(
            base,
            &redo,
            |batch| {
                let header = full_header(&batch);
                let expected =
                    content.batches.last().map_or(content.start, |last| last.next_offset);
                let is_cleaned = header.base_offset > expected
                    || header.record_count <= header.last_offset_delta
                    || header.has_delete_horizon()
                    // Compaction converts messages of older formats, which have no leader epoch.
                    || (!header.is_legacy() && header.partition_leader_epoch == -1);
                if is_cleaned && expected < gaps_end {
                    content.cleaned_end = header.next_offset();
                }
                content.batches.push(Batch {
                    base_offset: header.base_offset,
                    next_offset: header.next_offset(),
                    leader_epoch: header.partition_leader_epoch,
                    size_bytes: header.size_bytes(),
                    crc: header.crc,
                });
                if needs_keys && !header.is_control() && failure.is_none() {
                    failure = read_keys(&batch, &mut content.keys).err();
                }
            },
        )?;
        content.end = end.next_offset;
    }
    match failure {
        Some(text) => {
            let text = format!("{}: {text}", files.path.display());
            Err(io::Error::new(io::ErrorKind::InvalidData, text))
        }
        None => Ok(content),
    }
}

fn read_keys(
    batch: &ScannedBatch<'_>,
    keys: &mut BTreeMap<Vec<u8>, NewestRecord>,
) -> Result<(), String> {
    let at = |error: &dyn fmt::Display| format!("offset {}: {error}", batch.header.base_offset);
    let decoded = RecordBatch::decode(batch.header, batch.bytes, DECOMPRESSED_BYTES_MAX)
        .map_err(|error| at(&error))?;
    for record in decoded.records() {
        let record = record.map_err(|error| at(&error))?;
        if let Some(key) = record.key {
            let offset = decoded.header.base_offset + i64::from(record.offset_delta);
            keys.insert(key.to_vec(), NewestRecord { offset, value: record.value.map(crc32c) });
        }
    }
    Ok(())
}
