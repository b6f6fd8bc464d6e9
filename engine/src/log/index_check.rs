//! Compares the index files of a segment with its batches, while these are read.

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::{Offset, TimestampMs};

use super::index::{OffsetIndex, TimeIndex};
use super::scan::ScannedBatch;

/// Whether an entry of the offset index with this offset names the batch. Kafka before 2.0 wrote its first offset instead of
/// its last one.
#[must_use]
pub const fn names_batch(offset: Offset, header: &BatchHeader) -> bool {
    offset == header.last_offset()
        || offset == header.base_offset
        || (header.is_wrapper() && offset < header.last_offset())
}

/// A comparison under way; both files are at hand, or missing.
pub struct IndexCheck<'a> {
    base_offset: Offset,
    offsets: Option<&'a [u8]>,
    times: Option<&'a [u8]>,
    next_offset_entry: usize,
    /// Whether that entry points at an earlier batch, and has the offset of a later one.
    is_entry_pending: bool,
    next_time_entry: usize,
    /// Largest timestamp so far.
    largest_timestamp: TimestampMs,
    is_strict: bool,
    problem: Option<String>,
}

impl<'a> IndexCheck<'a> {
    /// A comparison of the segment that begins at `base_offset`.
    #[must_use]
    pub fn new(base_offset: Offset, offsets: Option<&'a [u8]>, times: Option<&'a [u8]>) -> Self {
        Self {
            base_offset,
            offsets,
            times,
            next_offset_entry: 0,
            is_entry_pending: false,
            next_time_entry: 0,
            largest_timestamp: -1,
            is_strict: false,
            problem: None,
        }
    }

    /// The next batch of the segment.
    pub fn check_batch(&mut self, batch: &ScannedBatch<'_>) {
        if self.problem.is_none() {
            self.check_offset_entries(batch);
            let is_largest = batch.header.max_timestamp > self.largest_timestamp;
            self.largest_timestamp = self.largest_timestamp.max(batch.header.max_timestamp);
            self.check_time_entries(batch.header.last_offset(), is_largest);
        }
    }

    /// An entry points at the start of a batch and has its last offset. If older versions of Kafka appended several batches at
    /// once, the entry for the first one has the offset of the last one.
    fn check_offset_entries(&mut self, batch: &ScannedBatch<'_>) {
        let Some(bytes) = self.offsets else { return };
        let index = OffsetIndex::new(self.base_offset, bytes);
        while let Some(entry) = index.entry(self.next_offset_entry) {
            let position = u64::from(entry.position);
            if position > batch.position {
                return;
            }
            let last_offset = batch.header.last_offset();
            let is_at_batch = position == batch.position || self.is_entry_pending;
            self.is_entry_pending = !self.is_strict && is_at_batch && entry.offset > last_offset;
            if self.is_entry_pending {
                return;
            }
            let is_named = entry.offset == last_offset
                || (!self.is_strict
                    && position == batch.position
                    && names_batch(entry.offset, batch.header));
            if !is_at_batch || !is_named {
                self.problem = Some(format!(
                    ".index entry {} says offset {} at position {position}; the batch at {} ends with \
                     offset {last_offset}",
                    self.next_offset_entry, entry.offset, batch.position
                ));
                return;
            }
            self.next_offset_entry += 1;
        }
    }

    /// An entry has the largest timestamp so far, and names the first batch with it. `is_largest` is whether this is that batch.
    fn check_time_entries(&mut self, last_offset: Offset, is_largest: bool) {
        let Some(bytes) = self.times else { return };
        let index = TimeIndex::new(self.base_offset, bytes);
        while let Some(entry) = index.entry(self.next_time_entry) {
            if entry.offset > last_offset {
                return;
            }
            // Kafka may name any record of the batch.
            let is_elsewhere = self.is_strict && (entry.offset != last_offset || !is_largest);
            if self.largest_timestamp != entry.timestamp || is_elsewhere {
                self.problem = Some(format!(
                    ".timeindex entry {} says that up to offset {} no timestamp is above {}; in the batch \
                     that ends with offset {last_offset} there is {}",
                    self.next_time_entry, entry.offset, entry.timestamp, self.largest_timestamp
                ));
                return;
            }
            self.next_time_entry += 1;
        }
    }

    /// Entries stand where this broker puts them, and the last one tells the largest timestamp.
    #[must_use]
    pub fn strict(mut self) -> Self {
        self.is_strict = true;
        self
    }

    /// An entry after the begin of the last batch points into it.
    fn check_remaining_offset_entries(&self) -> Option<String> {
        let index = OffsetIndex::new(self.base_offset, self.offsets?);
        let entry = index.entry(self.next_offset_entry)?;
        Some(format!(
            ".index entry {} says offset {} at position {}, but no batch matches that",
            self.next_offset_entry, entry.offset, entry.position
        ))
    }

    /// What is wrong with the newest entry of a segment that is closed.
    fn check_last_time_entry(&self) -> Option<String> {
        let last = self.times.map(|bytes| TimeIndex::new(self.base_offset, bytes).last());
        let told = last?.map_or(-1, |last| last.timestamp);
        (self.is_strict && told != self.largest_timestamp).then(|| {
            format!(
                ".timeindex ends with timestamp {told}; the largest is {}",
                self.largest_timestamp
            )
        })
    }

    /// What is wrong, given where the segment ends.
    #[must_use]
    pub fn finish(self, bytes: u64, next_offset: Offset) -> Option<String> {
        let offsets = self
            .offsets
            .and_then(|file| OffsetIndex::load(self.base_offset, file, bytes).err())
            .map(|error| format!(".index: {error}"));
        let times = self
            .times
            .and_then(|file| TimeIndex::load(self.base_offset, file, next_offset).err())
            .map(|error| format!(".timeindex: {error}"));
        // The files' own faults explain what was found on the way.
        let found = offsets.or(times).or_else(|| self.problem.clone());
        found
            .or_else(|| self.check_remaining_offset_entries())
            .or_else(|| self.check_last_time_entry())
    }
}
