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

use super::lane::Lane;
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
    pub(super) lanes: Vec<Lane>,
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
    pub(super) fn new(selection: &'a Selection<'a>, lanes: Vec<Lane>) -> Self {
        let deadline = now() + SCAN_TIME_MAX;
        Self { selection, lanes, rows: Vec::new(), scanned_bytes: 0, deadline, has_advanced: false }
    }

    pub(super) fn lane_of(&self, partition: i32) -> Option<usize> {
        self.lanes.binary_search_by_key(&partition, |lane| lane.partition).ok()
    }

    /// Whether a bound is reached. Each page reads at least one batch, so that repeated requests come to an end.
    pub(super) fn is_spent(&self) -> bool {
        self.has_advanced && (self.scanned_bytes >= SCAN_BYTES_MAX || now() >= self.deadline)
    }

    /// Whether the partition may have further records for this page.
    pub(super) fn wants(&self, index: usize) -> bool {
        let lane = &self.lanes[index];
        !lane.is_closed && lane.failure.is_none() && lane.remaining() > 0 && self.admits(lane.rank)
    }

    fn admits(&self, rank: i64) -> bool {
        self.rows.get(self.selection.limit - 1).is_none_or(|(last, _)| rank < *last)
    }

    /// Reads what a fetch has returned for a partition. Returns whether that was at least one whole batch.
    pub(super) fn take(&mut self, index: usize, mut fetched: FetchResponsePartition) -> bool {
        let bytes = fetched.records.take().unwrap_or_default().into_bytes();
        self.scanned_bytes += bytes.len();
        let lane = &mut self.lanes[index];
        let mut batches = batches(&bytes, fetched, lane);
        let (unread, from) = (lane.unread(), lane.fetch_offset());
        let reached = batches.last().map_or(from, |last| last.header.next_offset());
        if reached <= from {
            return false;
        }
        if lane.is_backward {
            // A log can only be fetched forward. What does not reach up to the position would leave a hole.
            if reached < unread.end {
                lane.step = ((reached - from) / 2).max(1);
                return true;
            }
            let needed = batches.iter().filter(|it| it.header.first_offset_min() < unread.end);
            let needed_bytes: i64 = needed.map(|it| it.bytes.len() as i64).sum();
            let growth = i64::from(lane.fetch_bytes) * 3 / 4 / needed_bytes.max(1);
            lane.step = lane.step.saturating_mul(growth.clamp(1, 16));
            batches.reverse();
        }
        for batch in &batches {
            if !self.wants(index) || self.is_spent() {
                return true;
            }
            self.take_batch(index, batch);
        }
        self.lanes[index].pass(from..reached.min(unread.end));
        self.has_advanced = true;
        true
    }

    fn take_batch(&mut self, index: usize, batch: &Batch<'_>) {
        let (header, lane) = (&batch.header, &self.lanes[index]);
        let (unread, before) = (lane.unread(), lane.position);
        if header.first_offset_min() >= unread.end {
            return;
        }
        let mut offsets = header.base_offset..header.next_offset();
        if !header.is_control()
            && let Err(cause) = self.take_records(index, batch, &mut offsets)
            && offsets.start < unread.end
        {
            let lane = &self.lanes[index];
            let (first, last) = (offsets.start.max(unread.start), offsets.end.min(unread.end) - 1);
            let (partition, offset) = (lane.partition, if lane.is_backward { last } else { first });
            self.offer(index, offset, header.max_timestamp, &|| {
                let mut row = Row::of_batch(partition, offset, header);
                row.problem = Some(format!("Offsets {first} to {last} cannot be shown: {cause}."));
                row
            });
        }
        let lane = &mut self.lanes[index];
        // A marker has the time of the broker, and an empty batch may have none.
        if !header.is_control() && header.record_count > 0 {
            lane.reach(header.max_timestamp);
        }
        lane.pass(offsets);
        self.has_advanced |= lane.position != before;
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
        let (selection, lane) = (self.selection, &self.lanes[index]);
        let unread = lane.unread();
        // It keeps one record more than the page holds. That one closes the lane.
        let mut found = VecDeque::new();
        for content in decoded.records() {
            let content = content.map_err(|error| error.to_string())?;
            let record = ConsumerRecord::new(lane.partition, header, &decoded, content);
            if !unread.contains(&record.offset)
                || selection.search.as_ref().is_some_and(|search| !search.matches(&content))
            {
                continue;
            }
            if lane.is_backward {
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
        let lane = &mut self.lanes[index];
        if lane.is_closed {
            return;
        }
        lane.reach(timestamp_ms);
        let rank = lane.rank;
        if !self.admits(rank) {
            return self.lanes[index].close_at(offset);
        }
        if self.rows.len() == self.selection.limit
            && let Some((_, last)) = self.rows.pop()
            && let Some(other) = self.lane_of(last.partition)
        {
            self.lanes[other].close_at(last.offset);
        }
        self.rows.insert(self.rows.partition_point(|(it, _)| *it <= rank), (rank, row()));
    }
}

/// The whole batches up to the first unreadable header, with the outcomes of their transactions.
fn batches<'a>(bytes: &'a [u8], fetched: FetchResponsePartition, lane: &Lane) -> Vec<Batch<'a>> {
    let mut batches = Vec::new();
    let aborted = fetched.aborted_transactions.unwrap_or_default();
    for (header, bytes, is_aborted) in FetchedBatches::new(bytes, aborted).flatten() {
        let outcome = if is_aborted { Transaction::Aborted } else { Transaction::Committed };
        let transaction = header.is_transactional().then_some(outcome);
        batches.push(Batch { header, bytes, transaction });
    }
    if lane.is_stable() {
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
