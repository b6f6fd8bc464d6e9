//! Validates the records of a produced batch one after the other.

use super::batch::{BatchHeader, TimestampType};
use super::records::RecordError;
use super::validate::{
    BatchValidationError, InvalidBatchReason, ProduceRules, RejectReason, RejectedRecord,
    ValidatedBatch,
};
use crate::types::TimestampMs;

/// The number of invalid records that are listed, which limits the size of the response.
const REJECTED_RECORDS_MAX: usize = 1_000;
const NO_TIMESTAMP: TimestampMs = -1;

/// Validates the records of a batch.
pub(super) struct RecordValidator<'a> {
    header: &'a BatchHeader,
    rules: &'a ProduceRules,
    now_ms: TimestampMs,
    /// The timestamp of all records if the producer has set log append time.
    claimed_append_time: Option<TimestampMs>,
    next: i32,
    max_timestamp: TimestampMs,
    max_timestamp_delta: Option<i32>,
    rejected: Vec<RejectedRecord>,
    has_invalid_timestamp: bool,
}

impl<'a> RecordValidator<'a> {
    /// Starts with the first record. `now_ms` is the time of the broker.
    pub fn new(header: &'a BatchHeader, rules: &'a ProduceRules, now_ms: TimestampMs) -> Self {
        let claimed_append_time = (header.timestamp_type() == TimestampType::LogAppendTime)
            .then_some(header.max_timestamp);
        Self {
            header,
            rules,
            now_ms,
            claimed_append_time,
            next: 0,
            max_timestamp: NO_TIMESTAMP,
            max_timestamp_delta: None,
            rejected: Vec::new(),
            has_invalid_timestamp: false,
        }
    }

    /// The error for a batch whose next record is malformed.
    pub fn invalid_record(&self, error: RecordError) -> BatchValidationError {
        BatchValidationError::Invalid(InvalidBatchReason::Record { index: self.next, error })
    }

    /// Checks that the offset of the next record matches its position. Kafka stores uncompressed batches whatever these
    /// offsets are, and assigns new ones if it converts a batch. Only batches that stay compressed need valid offsets.
    #[inline]
    pub fn check_offset(&self, offset_delta: i32) -> Result<(), BatchValidationError> {
        let index = self.next;
        if offset_delta == index {
            return Ok(());
        }
        Err(BatchValidationError::Invalid(InvalidBatchReason::OffsetDelta { index, offset_delta }))
    }

    /// Checks the size of the next record of a compressed batch.
    #[inline]
    pub fn check_size(&self, bytes: u64) -> Result<(), BatchValidationError> {
        if self.rules.record_bytes_max.is_some_and(|max| bytes > max) {
            return Err(BatchValidationError::Invalid(InvalidBatchReason::RecordSize(bytes)));
        }
        Ok(())
    }

    /// Checks the next record and returns its timestamp.
    #[inline(always)]
    pub fn check_record(&mut self, timestamp_delta: i64, has_key: bool) -> TimestampMs {
        let index = self.next;
        let timestamp = match self.claimed_append_time {
            Some(claimed) => claimed,
            None => self.header.base_timestamp.wrapping_add(timestamp_delta),
        };
        if self.rules.compacted && !has_key {
            self.reject(index, RejectReason::NullKey);
        } else {
            self.check_timestamp(index, timestamp);
        }
        if timestamp > self.max_timestamp {
            self.max_timestamp = timestamp;
            self.max_timestamp_delta = Some(index);
        }
        self.next += 1;
        timestamp
    }

    #[inline(always)]
    fn check_timestamp(&mut self, index: i32, timestamp: TimestampMs) {
        if self.rules.timestamp_type == TimestampType::CreateTime && timestamp != NO_TIMESTAMP {
            let age = self.now_ms.saturating_sub(timestamp);
            if age > self.rules.timestamp_before_max_ms
                || age.saturating_neg() > self.rules.timestamp_after_max_ms
            {
                let earliest = self.now_ms.saturating_sub(self.rules.timestamp_before_max_ms);
                let latest = self.now_ms.saturating_add(self.rules.timestamp_after_max_ms);
                self.has_invalid_timestamp = true;
                self.reject(index, RejectReason::TimestampRange { timestamp, earliest, latest });
            }
        } else if self.claimed_append_time.is_some() {
            self.has_invalid_timestamp = true;
            self.reject(index, RejectReason::LogAppendTime);
        }
    }

    #[cold]
    fn reject(&mut self, batch_index: i32, reason: RejectReason) {
        if self.rejected.len() < REJECTED_RECORDS_MAX {
            self.rejected.push(RejectedRecord { batch_index, reason });
        }
    }

    /// Uses the max timestamp of the header instead of those of the records.
    pub fn use_header_timestamp(&mut self) {
        self.max_timestamp = self.header.max_timestamp;
        self.check_timestamp(0, self.header.max_timestamp);
    }

    /// Returns the result for the whole batch.
    pub fn finish(self) -> Result<ValidatedBatch, BatchValidationError> {
        if !self.rejected.is_empty() {
            return Err(if self.has_invalid_timestamp {
                BatchValidationError::InvalidTimestamps(self.rejected)
            } else {
                BatchValidationError::InvalidRecords(self.rejected)
            });
        }
        let kind = self.rules.timestamp_type;
        let (max_timestamp, max_timestamp_delta, log_append_time) = match kind {
            TimestampType::CreateTime => (self.max_timestamp, self.max_timestamp_delta, None),
            TimestampType::LogAppendTime => (self.now_ms, Some(0), Some(self.now_ms)),
        };
        let is_unchanged =
            self.header.timestamp_type() == kind && self.header.max_timestamp == max_timestamp;
        Ok(ValidatedBatch {
            header: *self.header,
            record_count: self.header.record_count,
            max_timestamp,
            max_timestamp_delta,
            log_append_time,
            restamp: (!is_unchanged).then_some((kind, max_timestamp)),
        })
    }
}
