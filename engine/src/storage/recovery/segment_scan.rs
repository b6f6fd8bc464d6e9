//! A segment during recovery: which part of its file is valid, and the indexes that are rebuilt while it is scanned.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_base::limits::{
    BATCH_BYTES_MAX, BLOCK_BYTES, READ_BYTES_MAX, UNINDEXED_SEGMENT_BYTES_MAX,
};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::layout::CRC;
use millrace_formats::types::{Offset, ProducerId, TimestampMs};
use millrace_io::File;
use millrace_io::memory::{align_down, align_up};

use crate::log::corruption::CorruptRange;
use crate::log::index::{IndexRules, SegmentIndex};
use crate::log::scan::{ScanRules, ScannedBatch, SegmentScanner, StopReason};
use crate::log::transaction_index::AbortedTransaction;
use crate::partition::segment_checkpoint::SegmentCheckpoint;
use crate::shard::event::StorageError;
use crate::storage::corruption_error;
use crate::storage::limits::SEGMENT_FILE_BYTES_MAX;
use crate::storage::read_error;
use crate::storage::recovery::confirm_gap::HeldBatch;
use crate::storage::recovery::log_state::LogState;
use crate::storage::recovery::read_redo::RedoReader;
use crate::storage::storage_error;
use crate::wal::replay::RedoRecord;

/// Bytes that the segment must contain and the file lacks.
#[derive(Debug)]
pub struct Patch {
    pub position: u64,
    /// The bytes, in order.
    pub parts: Vec<Bytes>,
    pub end: u64,
    /// Instead of `parts`, the record from which they have to be read again.
    pub unread: Option<RedoRecord>,
}

/// See the module documentation.
pub struct ScannedSegment<F> {
    pub base_offset: Offset,
    /// Offset after the last valid record.
    pub next_offset: Offset,
    /// Path of the `.log` file.
    pub path: PathBuf,
    /// The same file, open. None if only the write-ahead log has the segment.
    pub file: Option<F>,
    pub file_bytes: u64,
    /// The file contains only zeros from here on. None before the first scan, and for a small file.
    written_end: Option<u64>,
    /// End of the valid content, including patches.
    pub valid_end: u64,
    /// The end of a scan that has found only valid batches, and their bytes in the last block.
    last_block: Option<(u64, Bytes)>,
    /// Why the scan ended there.
    pub stop: StopReason,
    pub index: SegmentIndex,
    /// The transactions that its markers abort, in order.
    pub aborted: Vec<AbortedTransaction>,
    /// Largest timestamp, or -1.
    pub max_timestamp: TimestampMs,
    /// Largest timestamp of the first batch.
    pub first_timestamp: Option<TimestampMs>,
    /// What has to be written to the file.
    pub patches: Vec<Patch>,
    pub redo_reader: RedoReader,
    /// Unreadable ranges that are followed by valid batches.
    pub corrupt_ranges: Vec<CorruptRange>,
    /// The oldest transaction that is open at the end of the valid content: its first offset and its producer.
    pub oldest_open: Option<(Offset, ProducerId)>,
    /// The same at the start of each corrupt range.
    pub open_at_corruption: Vec<Option<(Offset, ProducerId)>>,
    /// Whether the end of the file must be left alone, whatever it contains.
    pub keeps_tail: bool,
    /// Whether the file keeps the space that is reserved after its content.
    pub keeps_reserved_space: bool,
    /// A batch that follows a gap in the offsets, and that no other batch follows, is valid if it ends at or before this offset.
    pub gaps_end: Offset,
    /// Whether no segment follows this one.
    pub is_last: bool,
    /// Whether offsets are missing between valid batches, which proves that the log was compacted.
    pub has_offset_gaps: bool,
    /// The log ends at or before this offset: it is being truncated.
    pub end_offset_max: Offset,
    /// Whether a valid batch was found that the truncation removes.
    pub is_truncated: bool,
    /// Set if the scan started from a segment checkpoint.
    checkpoint_progress: Option<CheckpointProgress>,
}

/// Tracks whether a scan confirms the segment checkpoint that it started from.
#[derive(Debug, Clone, Copy)]
struct CheckpointProgress {
    position: u64,
    offset: Offset,
    /// Whether a batch ended at this position with this offset.
    is_reached: bool,
}

impl<F: File> ScannedSegment<F> {
    /// A segment that has not been scanned yet.
    pub async fn new(
        base_offset: Offset,
        rules: IndexRules,
        gaps_end: Offset,
        path: PathBuf,
        file: Option<F>,
    ) -> Result<Self, StorageError> {
        let file_bytes = match &file {
            Some(file) => {
                file.size().await.map_err(|error| storage_error("get the size of", &path, error))?
            }
            None => 0,
        };
        if file_bytes > SEGMENT_FILE_BYTES_MAX {
            return Err(corruption_error("open", &path, "the segment is larger than 4 GiB"));
        }
        Ok(Self {
            base_offset,
            next_offset: base_offset,
            path,
            file,
            file_bytes,
            written_end: None,
            valid_end: 0,
            last_block: None,
            stop: StopReason::CleanEnd,
            index: SegmentIndex::new(base_offset, rules),
            aborted: Vec::new(),
            max_timestamp: -1,
            first_timestamp: None,
            patches: Vec::new(),
            redo_reader: RedoReader::default(),
            corrupt_ranges: Vec::new(),
            oldest_open: None,
            open_at_corruption: Vec::new(),
            keeps_tail: false,
            keeps_reserved_space: false,
            gaps_end,
            is_last: false,
            has_offset_gaps: false,
            end_offset_max: Offset::MAX,
            is_truncated: false,
            checkpoint_progress: None,
        })
    }

    /// When the file was last modified.
    pub async fn modified_ms(&self) -> Result<TimestampMs, StorageError> {
        match &self.file {
            Some(file) => modification_time(file, &self.path).await,
            // It is about to be created.
            None => Ok(TimestampMs::MAX),
        }
    }

    /// Scans the file from the end of the valid content.
    pub async fn scan(&mut self, state: &mut LogState) -> Result<(), StorageError> {
        self.scan_with_redo(&[], None, state).await
    }

    /// Like [`ScannedSegment::scan`], if `redo` has further batches of the segment. They are not applied. Fails if an intact
    /// batch differs from the bytes of `expected`.
    pub async fn scan_with_redo(
        &mut self,
        redo: &[RedoRecord],
        expected: Option<&RedoRecord>,
        state: &mut LogState,
    ) -> Result<(), StorageError> {
        let Some(file) = self.file.clone() else { return Ok(()) };
        if self.valid_end >= self.file_bytes {
            self.stop = StopReason::CleanEnd;
            return Ok(());
        }
        let to = self.find_written_end(&file).await?;
        let mut scanner = self.scanner();
        let mut held: Option<HeldBatch> = None;
        let (mut at, mut last_block) = (self.valid_end, None);
        while at < to {
            let chunk = read_chunk(&file, &self.path, at, to).await?;
            at += chunk.len() as u64;
            let block = chunk.len().checked_sub(at as usize % BLOCK_BYTES);
            // A copy, so that the read buffer is released.
            last_block = block.map(|block| (at, Bytes::copy_from_slice(&chunk[block..])));
            let mut differing = None;
            let wants_more = scanner.feed(&chunk, |batch| {
                differing = differing.or(expected.filter(|record| differs(&batch, record)));
                self.apply_or_hold(&batch, &mut held, state);
            });
            if let Some(RedoRecord { position, .. }) = differing {
                let reason =
                    format!("the write-ahead log has other records at position {position}");
                return Err(self.wrong_file_error(&reason));
            }
            if !wants_more || self.is_truncated {
                break;
            }
        }
        let stop = scanner.finish().stop;
        // The last batch may end in zeros that were never written as data. Only the file size can tell.
        if stop == StopReason::TornBatch && to < self.file_bytes && !self.is_truncated {
            self.written_end = Some(self.file_bytes);
            return Box::pin(self.scan_with_redo(redo, expected, state)).await;
        }
        self.stop = match self.settle_held(held, stop, redo, state) {
            _ if self.is_truncated => StopReason::CleanEnd,
            stop @ StopReason::BadLength(_) => {
                self.refuse_oversized_batch(&file).await?;
                stop
            }
            StopReason::CleanEnd if self.valid_end < self.file_bytes => StopReason::ZeroTail,
            stop => stop,
        };
        // Otherwise a patch may replace some of these bytes.
        self.last_block = last_block.filter(|(end, _)| *end == self.valid_end);
        Ok(())
    }

    /// The valid content of the last block. The file must have been repaired.
    pub(super) async fn partial_block(&self) -> Result<Bytes, StorageError> {
        let block = align_down(self.valid_end);
        match (&self.last_block, &self.file) {
            (Some((end, bytes)), _) if *end == self.valid_end => Ok(bytes.clone()),
            (_, Some(file)) if self.valid_end > block => {
                let bytes = read_chunk(file, &self.path, block, self.valid_end).await?;
                if block + (bytes.len() as u64) < self.valid_end {
                    let reason = format!("the file ends before position {}", self.valid_end);
                    return Err(corruption_error("read", &self.path, reason));
                }
                Ok(Bytes::copy_from_slice(&bytes))
            }
            _ => Ok(Bytes::new()),
        }
    }

    /// The error for a file whose valid batches contradict the write-ahead log.
    pub(super) fn wrong_file_error(&self, reason: &str) -> StorageError {
        let reason = format!("{reason}: restore the file that belongs to this log directory");
        corruption_error("recover", &self.path, reason)
    }

    /// Fails if the valid content is followed by an intact batch that is larger than this broker can handle. Kafka can be configured
    /// to accept those, and they must not be taken for corruption.
    async fn refuse_oversized_batch(&self, file: &F) -> Result<(), StorageError> {
        let mut at = self.valid_end;
        let head = file.read_at(align_down(at), 2 * BLOCK_BYTES).await;
        let head = head.map_err(|error| read_error("read", &self.path, error))?;
        let head = head.get((at - align_down(at)) as usize..).unwrap_or_default();
        let Ok(header) = BatchHeader::parse_stored(head) else { return Ok(()) };
        let (size, mut verifier) = (header.size_bytes(), header.verifier());
        let end = at + size as u64;
        if end > self.file_bytes {
            return Ok(());
        }
        while at < end {
            let chunk = read_chunk(file, &self.path, at, end).await?;
            at += chunk.len() as u64;
            verifier.update(&chunk);
        }
        if !verifier.is_intact() {
            return Ok(());
        }
        let reason = format!(
            "the batch at offset {} is valid, but its {size} bytes exceed the limit of {BATCH_BYTES_MAX}. Nothing was changed: \
             leave the partition on Apache Kafka until the batch is deleted",
            header.base_offset
        );
        Err(corruption_error("open", &self.path, reason))
    }

    /// Finds out where the data in the file ends. Reserved space can be as large as the content and need not be read.
    async fn find_written_end(&mut self, file: &F) -> Result<u64, StorageError> {
        // Reading a small file costs less than asking the helper thread.
        if self.written_end.is_none() && self.file_bytes > UNINDEXED_SEGMENT_BYTES_MAX.get() {
            let end = file.written_end().await;
            let end = end.map_err(|error| storage_error("find the data in", &self.path, error))?;
            self.written_end = Some(end);
        }
        Ok(self.written_end())
    }

    /// The file contains only zeros from here on.
    pub fn written_end(&self) -> u64 {
        self.written_end.map_or(self.file_bytes, |end| end.min(self.file_bytes))
    }

    /// A scanner that continues at the end of the valid content.
    pub fn scanner(&self) -> SegmentScanner {
        SegmentScanner::skipping_large_records(ScanRules {
            first_offset: self.next_offset,
            position: self.valid_end,
            batch_bytes_max: BATCH_BYTES_MAX,
            has_offset_gaps: true,
        })
    }

    /// Takes over what a checkpoint knows of the segment. The scan continues at the checkpoint's replay position, where a
    /// batch with `first_offset` begins.
    pub fn resume_from_checkpoint(
        &mut self,
        checkpoint: &SegmentCheckpoint,
        first_offset: Offset,
        rules: IndexRules,
    ) {
        self.index = checkpoint.index(rules);
        self.max_timestamp = checkpoint.max_timestamp;
        self.first_timestamp = checkpoint.first_timestamp;
        self.valid_end = u64::from(checkpoint.replay_from);
        self.next_offset = first_offset;
        let (position, offset) = (checkpoint.position, checkpoint.offset);
        self.checkpoint_progress = Some(CheckpointProgress { position, offset, is_reached: false });
    }

    /// Whether the scan confirmed the checkpoint, without corruption before it.
    pub fn has_reached_checkpoint(&self) -> bool {
        let reached = self.checkpoint_progress.filter(|progress| progress.is_reached);
        reached.is_some_and(|progress| {
            self.corrupt_ranges.first().is_none_or(|range| range.position >= progress.position)
        })
    }

    /// Adds a valid batch unless the log is truncated before it.
    pub fn apply_batch(&mut self, batch: &ScannedBatch<'_>, state: &mut LogState) {
        let header = batch.header;
        self.is_truncated |= header.next_offset() > self.end_offset_max;
        if self.is_truncated {
            return;
        }
        if header.first_offset_min() > self.next_offset {
            self.has_offset_gaps = true;
            state.gaps_end = header.next_offset();
        }
        // `new` has checked that positions fit.
        let position = u32::try_from(batch.position).unwrap_or(u32::MAX);
        let is_in_checkpoint =
            self.checkpoint_progress.is_some_and(|progress| batch.position < progress.position);
        if !is_in_checkpoint {
            self.index.append(header, position);
            self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
            self.first_timestamp.get_or_insert(header.max_timestamp);
        }
        self.valid_end = batch.end();
        self.next_offset = header.next_offset();
        if let Some(progress) = &mut self.checkpoint_progress {
            progress.is_reached |=
                (self.valid_end, self.next_offset) == (progress.position, progress.offset);
        }
        self.aborted.extend(state.apply_batch(batch));
        self.oldest_open = state.producers.oldest_open_transaction();
    }
}

/// Whether a redo record has other bytes than an intact batch. Those before the checksum do not count, because they may be corrupt.
fn differs(batch: &ScannedBatch<'_>, record: &RedoRecord) -> bool {
    let from = record.position.max(batch.position + CRC as u64);
    let index = |start: u64| usize::try_from(from - start).unwrap_or(usize::MAX);
    let stored = batch.bytes.get(index(batch.position)..).unwrap_or_default();
    let logged = record.bytes.get(index(record.position)..).unwrap_or_default();
    // The scan has skipped the bytes of a large batch, but each redo record begins with a batch.
    let skipped = batch.position + batch.bytes.len() as u64..batch.end();
    skipped.contains(&record.position)
        || stored.iter().zip(logged).any(|(stored, logged)| stored != logged)
}

/// Reads a file from position `at`, as much as one read operation takes, but not beyond `to`.
pub async fn read_chunk<F: File>(
    file: &F,
    path: &Path,
    at: u64,
    to: u64,
) -> Result<Bytes, StorageError> {
    let start = align_down(at);
    let len = align_up(to).saturating_sub(start).min(READ_BYTES_MAX.get() as u64);
    let len = usize::try_from(len).unwrap_or(READ_BYTES_MAX.get());
    let read = file.read_at(start, len).await;
    let bytes = read.map_err(|error| read_error("read", path, error))?;
    let index = |position: u64| usize::try_from(position - start).unwrap_or(usize::MAX);
    let end = bytes.len().min(index(to));
    let begin = index(at);
    if begin >= end {
        return Err(corruption_error("read", path, format!("the file ends before position {to}")));
    }
    Ok(bytes.slice(begin..end))
}

/// When a `.log` file was last modified.
pub async fn modification_time<F: File>(
    file: &F,
    path: &Path,
) -> Result<TimestampMs, StorageError> {
    let modified = file.modified_ms().await;
    modified.map_err(|error| storage_error("get the modification time of", path, error))
}
