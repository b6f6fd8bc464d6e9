//! The two passes over a log: the first one collects the latest offset of each key, the second one removes records.

use std::collections::BTreeMap;

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::compression::DecompressError;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::record::recompress::RecompressError;
use millrace_formats::record::records::{Record, RecordError, Records};
use millrace_formats::record::retain::{narrow_to_records, write_empty, write_retained};
use millrace_formats::types::{Offset, ProducerId, TimestampMs};

use super::key_sorter::RecordBitmap;
use super::offset_map::OffsetMap;
use super::transactions::Transactions;
use super::{GROUP_KEYS, KeyIndex, LastRecord};

/// The size of the largest segment that Kafka can open.
const SEGMENT_BYTES_MAX: i64 = i32::MAX as i64;
/// Room for batches that grow for other reasons, such as a delete horizon. Bytes.
const RESERVE_BYTES: i64 = 128 * 1024 * 1024;

/// A batch whose records cannot be read, although its checksum is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBatch {
    /// The records cannot be decompressed.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    /// A record is malformed.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The batch cannot be written again.
    #[error(transparent)]
    Recompress(#[from] RecompressError),
}

/// The first pass: adds the keys of a log to an index.
#[derive(Debug)]
pub struct KeyCollector<K> {
    keys: K,
    transactions: Transactions,
    start_offset: Offset,
    is_full: bool,
}

impl<K: KeyIndex> KeyCollector<K> {
    /// Starts a pass that ignores records before `start_offset`.
    #[must_use]
    pub const fn new(keys: K, transactions: Transactions, start_offset: Offset) -> Self {
        Self { keys, transactions, start_offset, is_full: false }
    }

    /// Whether the index is full, which ends the pass.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.is_full
    }

    /// The index.
    pub const fn keys(&mut self) -> &mut K {
        &mut self.keys
    }

    /// The transactions at the position of the pass.
    pub const fn transactions(&mut self) -> &mut Transactions {
        &mut self.transactions
    }

    /// Adds the next batch, of which at most `limit` bytes are decompressed.
    ///
    /// # Errors
    /// [`InvalidBatch`]. If the batch exceeds the limit, the call can be repeated with a higher one.
    pub fn add_batch(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        limit: u64,
    ) -> Result<(), InvalidBatch> {
        if self.is_full {
            return Ok(());
        }
        if header.is_control() {
            let is_commit = EndTransactionMarker::from_batch(header, batch).map(|end| end.commit);
            self.transactions.is_marker_obsolete(header, is_commit);
        } else if !self.transactions.is_aborted(header) && header.next_offset() > self.start_offset
        {
            let decoded = RecordBatch::decode(header, batch, limit)?;
            let (mut records, mut group) = (decoded.records(), Vec::new());
            while next_group(&mut records, &mut group)? {
                let (mut keys, mut count) = ([(&[][..], 0); GROUP_KEYS], 0);
                for record in &group {
                    let offset = record_offset(&decoded.header, record);
                    if let Some(key) = record.key.filter(|_| offset >= self.start_offset) {
                        keys[count] = (key, offset);
                        count += 1;
                    }
                }
                if !self.keys.insert(&keys[..count]) {
                    self.is_full = true;
                    return Ok(());
                }
            }
        }
        self.keys.advance(header.last_offset());
        Ok(())
    }

    /// Notes the end of a segment, after which the next one begins at `next_offset`.
    pub fn finish_segment(&mut self, next_offset: Offset) {
        if !self.is_full {
            self.keys.finish_segment(next_offset);
        }
    }

    /// Ends the pass.
    #[must_use]
    pub fn into_keys(self) -> K {
        self.keys
    }
}

/// The result of the first pass: which records are the latest of their keys.
#[derive(Debug)]
pub enum LatestRecords {
    /// They are looked up by their keys.
    Map(OffsetMap),
    /// They are known by their places in the log.
    Bitmap(RecordBitmap),
}

impl LatestRecords {
    /// The last offset that the first pass has covered. Records after it are kept.
    #[must_use]
    pub const fn latest_offset(&self) -> Offset {
        match self {
            Self::Map(map) => map.latest_offset(),
            Self::Bitmap(bitmap) => bitmap.latest_offset(),
        }
    }

    /// What the map has for the keys of a group of records.
    fn mapped_offsets(&self, group: &[Record<'_>]) -> [Option<Offset>; GROUP_KEYS] {
        match self {
            Self::Map(map) => map.get(group.iter().map(|record| record.key.unwrap_or_default())),
            Self::Bitmap(_) => [None; GROUP_KEYS],
        }
    }
}

/// Which records may be removed, apart from those with a newer value.
#[derive(Debug)]
pub struct RetentionRules {
    /// The current time.
    pub now_ms: TimestampMs,
    /// `delete.retention.ms`: how long tombstones are kept after a cleaning has found them.
    pub delete_retention_ms: i64,
    /// The last record of each idempotent producer.
    pub producers: BTreeMap<ProducerId, LastRecord>,
}

/// What a pass has read and kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FilterStats {
    /// Records that were read.
    pub records_read: u64,
    /// Records that were kept.
    pub records_kept: u64,
    /// The latest delete horizon of the tombstones and markers that were kept.
    pub last_delete_horizon_ms: Option<TimestampMs>,
}

/// The second pass: decides what is kept of each batch, from the first one of the log on.
#[derive(Debug)]
pub struct RecordFilter {
    latest: LatestRecords,
    transactions: Transactions,
    rules: RetentionRules,
    stats: FilterStats,
    /// By how many bytes the new segment may still grow, because messages of older formats become batches.
    growth_bytes_left: i64,
}

impl RecordFilter {
    /// Starts a pass.
    #[must_use]
    pub fn new(latest: LatestRecords, transactions: Transactions, rules: RetentionRules) -> Self {
        Self {
            latest,
            transactions,
            rules,
            stats: FilterStats::default(),
            growth_bytes_left: i64::MAX,
        }
    }

    /// Starts a new segment, which replaces segments of so many bytes. If converting messages of older formats would make it larger than
    /// Kafka can open, the rest of them keeps its format.
    pub fn begin_segment(&mut self, replaced_bytes: u64) {
        self.growth_bytes_left =
            (SEGMENT_BYTES_MAX - RESERVE_BYTES).saturating_sub_unsigned(replaced_bytes);
    }

    /// Whether both passes have found the same records up to the end of the segment before `next_offset`. If not, the result
    /// must be discarded.
    #[must_use]
    pub fn is_in_step(&self, next_offset: Offset) -> bool {
        match &self.latest {
            LatestRecords::Map(_) => true,
            LatestRecords::Bitmap(bitmap) => bitmap.is_in_step(next_offset),
        }
    }

    /// What the pass has done so far.
    #[must_use]
    pub const fn stats(&self) -> &FilterStats {
        &self.stats
    }

    /// The transactions at the position of the pass.
    pub const fn transactions(&mut self) -> &mut Transactions {
        &mut self.transactions
    }

    /// The transaction index for the batches since the last call.
    pub fn take_transaction_index(&mut self) -> Vec<u8> {
        self.transactions.take_index()
    }

    /// Appends to `out` what is kept of the next batch, and returns its header. The last batch of the new segment is kept even
    /// without records, so that the segment ends where the next one begins.
    ///
    /// # Errors
    /// As for [`KeyCollector::add_batch`].
    pub fn filter(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        limit: u64,
        is_last: bool,
        out: &mut Vec<u8>,
    ) -> Result<Option<BatchHeader>, InvalidBatch> {
        let horizon = header.has_delete_horizon().then_some(header.base_timestamp);
        let is_horizon_over = horizon.is_some_and(|horizon| horizon <= self.rules.now_ms);
        let (is_removed, is_obsolete_marker) = if header.is_control() {
            let is_commit = EndTransactionMarker::from_batch(header, batch).map(|end| end.commit);
            let is_obsolete = self.transactions.is_marker_obsolete(header, is_commit);
            (is_obsolete && is_horizon_over, is_obsolete)
        } else {
            (self.transactions.is_aborted(header), false)
        };
        let is_kept_empty = is_last || self.is_last_of_producer(header);
        if is_removed {
            self.stats.records_read += u64::try_from(header.record_count).unwrap_or_default();
            return Ok(is_kept_empty.then(|| write_empty(header, out)));
        }
        let stored = header;
        let decoded = RecordBatch::decode(stored, batch, limit)?;
        let header = &decoded.header;
        let (mut verdicts, mut kept_count, mut can_expire) = (Vec::new(), 0, is_obsolete_marker);
        let (mut records, mut group) = (decoded.records(), Vec::new());
        while next_group(&mut records, &mut group)? {
            for (record, mapped) in group.iter().zip(self.latest.mapped_offsets(&group)) {
                let is_kept =
                    header.is_control() || self.is_kept(header, record, mapped, is_horizon_over);
                verdicts.push(is_kept);
                kept_count += usize::from(is_kept);
                can_expire |= is_kept && record.value.is_none();
            }
        }
        self.stats.records_read += verdicts.len() as u64;
        self.stats.records_kept += kept_count as u64;
        if kept_count == 0 {
            return Ok(is_kept_empty.then(|| write_empty(header, out)));
        }
        let needs_horizon = can_expire && horizon.is_none();
        let new_horizon = self.rules.now_ms.saturating_add(self.rules.delete_retention_ms);
        let horizon = if needs_horizon { Some(new_horizon) } else { horizon };
        if can_expire {
            self.stats.last_delete_horizon_ms = self.stats.last_delete_horizon_ms.max(horizon);
        }
        // As in Kafka, messages of older formats become batches of v2.
        let is_converted = header.is_legacy() && self.growth_bytes_left > 0;
        if !needs_horizon && !is_converted && kept_count == verdicts.len() {
            out.extend_from_slice(batch);
            return Ok(Some(*stored));
        }
        // The records are parsed again, because a list of small ones would be ten times as large as they are.
        let judged = decoded.records().zip(&verdicts);
        let kept = judged.filter_map(|(record, is_kept)| record.ok().filter(|_| *is_kept));
        let written = if header.is_legacy() && !is_last {
            let mut kept = Vec::from_iter(kept);
            write_retained(&narrow_to_records(header, &mut kept), &kept, horizon, out)?
        } else {
            write_retained(header, kept, horizon, out)?
        };
        self.growth_bytes_left = self
            .growth_bytes_left
            .saturating_sub(i64::from(written.batch_length - stored.batch_length));
        Ok(Some(written))
    }

    fn is_kept(
        &mut self,
        header: &BatchHeader,
        record: &Record<'_>,
        mapped: Option<Offset>,
        is_horizon_over: bool,
    ) -> bool {
        let offset = record_offset(header, record);
        if offset > self.latest.latest_offset() {
            return true;
        }
        if record.key.is_none() {
            return false;
        }
        let is_latest = match &mut self.latest {
            LatestRecords::Map(_) => mapped.is_none_or(|latest| offset >= latest),
            LatestRecords::Bitmap(bitmap) => bitmap.is_next_latest(),
        };
        is_latest && (record.value.is_some() || !is_horizon_over)
    }

    /// Whether the batch has the last sequence number of its producer or, without one, the marker with its last epoch.
    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        let last = self.rules.producers.get(&header.producer_id);
        last.is_some_and(|last| match last.data_offset {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control() && header.producer_epoch == last.epoch,
        })
    }
}

/// Replaces `group` with the next records. Returns false if there are none.
fn next_group<'a>(
    records: &mut Records<'a>,
    group: &mut Vec<Record<'a>>,
) -> Result<bool, RecordError> {
    group.clear();
    for record in records.take(GROUP_KEYS) {
        group.push(record?);
    }
    Ok(!group.is_empty())
}

/// The offset of a record, within the range of its batch. As in Kafka, producers can store any offsets in an uncompressed batch.
fn record_offset(header: &BatchHeader, record: &Record<'_>) -> Offset {
    let delta = record.offset_delta.min(header.last_offset_delta).max(0);
    header.base_offset.saturating_add(i64::from(delta))
}
