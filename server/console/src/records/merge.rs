//! Merges the records of partitions by time, and keeps only as many as the page holds.
//!
//! When a record is pushed off the page, its partition goes back to it. So each partition contributes an unbroken run of
//! records, and its position is where the next page begins, whenever reading stops.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use millrace_client::clock::now;
use millrace_client::consumer::{ConsumerRecord, FetchedBatches};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_protocol::messages::fetch::FetchResponsePartition;

use super::reader::Reader;
use super::row::{BATCH_BYTES_MAX, Detail, Row, Transaction};
use super::search::Search;

/// A page stops after this many bytes, fetched or decompressed, or after this time.
pub(super) const SCAN_BYTES_MAX: usize = 64 << 20;
pub(super) const SCAN_TIME_MAX: Duration = Duration::from_secs(1);

/// The records that a page is to have.
pub(crate) struct Selection<'a> {
    pub(crate) topic: &'a str,
    /// Empty for all.
    pub(crate) partitions: &'a [i32],
    pub(crate) search: Option<Search<'a>>,
    pub(crate) limit: usize,
    pub(crate) detail: Detail,
}

pub(super) struct Merge<'a> {
    pub(super) selection: &'a Selection<'a>,
    /// Sorted by partition.
    pub(super) readers: Vec<Reader>,
    /// Sorted by rank.
    pub(super) rows: Vec<(i64, Row)>,
    pub(super) scanned_bytes: usize,
    pub(super) deadline: Instant,
    has_advanced: bool,
}

struct Batch<'a> {
    header: BatchHeader,
    bytes: &'a [u8],
    transaction: Option<Transaction>,
}

impl<'a> Merge<'a> {
    pub(super) fn new(selection: &'a Selection<'a>, readers: Vec<Reader>) -> Self {
        let deadline = now() + SCAN_TIME_MAX;
        Self {
            selection,
            readers,
            rows: Vec::new(),
            scanned_bytes: 0,
            deadline,
            has_advanced: false,
        }
    }

    pub(super) fn reader_of(&self, partition: i32) -> Option<usize> {
        self.readers.binary_search_by_key(&partition, |reader| reader.partition).ok()
    }

    /// Whether a bound is reached. Each page reads at least one batch, so that repeated requests come to an end.
    pub(super) fn is_spent(&self) -> bool {
        self.has_advanced && (self.scanned_bytes >= SCAN_BYTES_MAX || now() >= self.deadline)
    }

    /// Whether the partition may have further records for this page.
    pub(super) fn wants(&self, index: usize) -> bool {
        let reader = &self.readers[index];
        !reader.is_closed
            && reader.failure.is_none()
            && reader.remaining() > 0
            && self.admits(reader.rank)
    }

    fn admits(&self, rank: i64) -> bool {
        self.rows.get(self.selection.limit - 1).is_none_or(|(last, _)| rank < *last)
    }

    /// Reads what a fetch has returned for a partition. Returns whether that was at least one whole batch.
    pub(super) fn take(&mut self, index: usize, mut fetched: FetchResponsePartition) -> bool {
        let bytes = fetched.records.take().unwrap_or_default().into_bytes();
        self.scanned_bytes += bytes.len();
        let reader = &mut self.readers[index];
        let mut batches = batches(&bytes, fetched, reader);
        let (unread, from) = (reader.unread(), reader.fetch_offset());
        let reached = batches.last().map_or(from, |last| last.header.next_offset());
        if reached <= from {
            return false;
        }
        if reader.is_backward {
            // A log can only be fetched forward. What does not reach up to the position would leave a hole.
            if reached < unread.end {
                // A broker may also stop early, as at the end of a segment, so the rest is tried next.
                reader.step = (unread.end - reached).min((reached - from).saturating_mul(16));
                return true;
            }
            let needed = batches.iter().filter(|it| it.header.first_offset_min() < unread.end);
            let sizes = needed.map(|it| it.bytes.len() as i64);
            let needed_bytes: i64 = sizes.clone().sum();
            // The next step aims to fill a fetch, but leaves room for the batch in which it begins.
            let room = i64::from(reader.fetch_bytes) * 7 / 8 - sizes.max().unwrap_or(0);
            let covered = unread.end.saturating_sub(batches[0].header.base_offset.min(from));
            let fitting = if needed_bytes == 0 {
                i64::MAX
            } else {
                covered.saturating_mul(room) / needed_bytes
            };
            reader.step = fitting.min(covered.saturating_mul(16)).max(1);
            batches.reverse();
        }
        for batch in &batches {
            // What a slow fetch has returned is still read, so only the bytes count here.
            if !self.wants(index) || (self.has_advanced && self.scanned_bytes >= SCAN_BYTES_MAX) {
                return true;
            }
            self.take_batch(index, batch);
        }
        self.readers[index].pass(from..reached.min(unread.end));
        self.has_advanced = true;
        true
    }

    fn take_batch(&mut self, index: usize, batch: &Batch<'_>) {
        let (header, reader) = (&batch.header, &self.readers[index]);
        let (unread, before) = (reader.unread(), reader.position);
        if header.first_offset_min() >= unread.end {
            return;
        }
        let mut offsets = header.base_offset..header.next_offset();
        if !header.is_control()
            && let Err(cause) = self.take_records(index, batch, &mut offsets)
            && offsets.start < unread.end
        {
            let reader = &self.readers[index];
            let (first, last) = (offsets.start.max(unread.start), offsets.end.min(unread.end) - 1);
            let (partition, offset) =
                (reader.partition, if reader.is_backward { last } else { first });
            self.offer(index, offset, header.max_timestamp, &|| {
                let mut row = Row::of_batch(partition, offset, header);
                row.problem = Some(format!("Offsets {first} to {last} cannot be shown: {cause}."));
                row
            });
        }
        let reader = &mut self.readers[index];
        // A marker has the time of the broker, and an empty batch may have none.
        if !header.is_control() && header.record_count > 0 {
            reader.reach(header.max_timestamp);
        }
        reader.pass(offsets);
        self.has_advanced |= reader.position != before;
    }

    /// Corrects the first of `offsets`, which the headers of the old formats lack.
    fn take_records(
        &mut self,
        index: usize,
        batch: &Batch<'_>,
        offsets: &mut Range<i64>,
    ) -> Result<(), String> {
        let Batch { header, bytes, transaction } = batch;
        if !header.is_intact(bytes) {
            return Err("the batch has a wrong checksum".to_owned());
        }
        let decoded = RecordBatch::decode(header, bytes, BATCH_BYTES_MAX as u64);
        let size = decoded.as_ref().map_or(BATCH_BYTES_MAX, |it| it.record_bytes().len());
        self.scanned_bytes += size.saturating_sub(bytes.len());
        let decoded = decoded.map_err(|error| error.to_string())?;
        offsets.start = decoded.header.base_offset;
        let (selection, reader) = (self.selection, &self.readers[index]);
        let unread = reader.unread();
        // It keeps one record more than the page holds. That one closes the reader.
        let mut found = VecDeque::new();
        for content in decoded.records() {
            let content = content.map_err(|error| error.to_string())?;
            let record = ConsumerRecord::new(reader.partition, header, &decoded, content);
            if !unread.contains(&record.offset)
                || selection.search.as_ref().is_some_and(|search| !search.matches(&content))
            {
                continue;
            }
            if reader.is_backward {
                found.truncate(selection.limit);
                found.push_front(record);
            } else if found.len() <= selection.limit {
                found.push_back(record);
            } else {
                break;
            }
        }
        for record in &found {
            self.offer(index, record.offset, record.timestamp.map_or(-1, |it| it.1), &|| {
                let mut row = Row::new(record, header, selection.detail);
                row.transaction = *transaction;
                row
            });
        }
        Ok(())
    }

    fn offer(&mut self, index: usize, offset: i64, timestamp_ms: i64, row: &dyn Fn() -> Row) {
        let reader = &mut self.readers[index];
        if reader.is_closed {
            return;
        }
        reader.reach(timestamp_ms);
        let rank = reader.rank;
        if !self.admits(rank) {
            return self.readers[index].close_at(offset);
        }
        if self.rows.len() == self.selection.limit
            && let Some((_, last)) = self.rows.pop()
            && let Some(other) = self.reader_of(last.partition)
        {
            self.readers[other].close_at(last.offset);
        }
        self.rows.insert(self.rows.partition_point(|(it, _)| *it <= rank), (rank, row()));
    }
}

/// The whole batches up to the first unreadable header, with the outcomes of their transactions.
fn batches<'a>(
    bytes: &'a [u8],
    fetched: FetchResponsePartition,
    reader: &Reader,
) -> Vec<Batch<'a>> {
    let mut batches = Vec::new();
    let aborted = fetched.aborted_transactions.unwrap_or_default();
    for (header, bytes, is_aborted) in FetchedBatches::new(bytes, aborted).flatten() {
        let outcome = if is_aborted { Transaction::Aborted } else { Transaction::Committed };
        let transaction = header.is_transactional().then_some(outcome);
        batches.push(Batch { header, bytes, transaction });
    }
    if reader.is_stable() {
        return batches;
    }
    // Here the broker lists no aborted transactions, so the next marker of each producer decides.
    let has_end =
        batches.last().is_some_and(|it| it.header.next_offset() >= fetched.high_watermark);
    let oldest = batches.iter().find(|it| it.header.base_offset == fetched.last_stable_offset);
    let open_producer = oldest.map(|it| it.header.producer_id);
    let mut commits = BTreeMap::new();
    for batch in batches.iter_mut().rev().filter(|it| it.transaction.is_some()) {
        let producer = batch.header.producer_id;
        if let Some(marker) = EndTransactionMarker::from_batch(&batch.header, batch.bytes) {
            commits.insert(producer, marker.commit);
        }
        batch.transaction = Some(match commits.get(&producer) {
            Some(true) => Transaction::Committed,
            Some(false) => Transaction::Aborted,
            None if has_end || open_producer == Some(producer) => Transaction::Open,
            None => Transaction::Unknown,
        });
    }
    batches
}
