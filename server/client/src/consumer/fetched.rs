//! The records that a Fetch response has for a partition.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use millrace_formats::record::batch::{BatchHeader, HeaderError, TimestampType};
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::record::records::Record;
use millrace_protocol::messages::fetch::FetchResponseAbortedTransaction;

use super::ConsumerError;
use crate::partition::NamedPartition;

const DECOMPRESSED_BYTES_MAX: u64 = 1 << 30;

/// A record with its place in the log.
#[derive(Clone, Copy, Debug)]
pub struct ConsumerRecord<'a> {
    /// The index of the partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// Milliseconds since 1970. `None` in the oldest message format.
    pub timestamp: Option<(TimestampType, i64)>,
    /// The epoch of the leader that appended it, if the batch has one.
    pub leader_epoch: Option<i32>,
    /// The key, the value and the headers.
    pub content: Record<'a>,
}

impl<'a> ConsumerRecord<'a> {
    /// A record of `batch`, which was fetched with the header `stored`.
    pub fn new(
        partition: i32,
        stored: &BatchHeader,
        batch: &RecordBatch<'_>,
        content: Record<'a>,
    ) -> Self {
        let header = &batch.header;
        let timestamp = match header.timestamp_type() {
            TimestampType::LogAppendTime => header.max_timestamp,
            TimestampType::CreateTime => {
                header.base_timestamp.wrapping_add(content.timestamp_delta)
            }
        };
        Self {
            partition,
            offset: header.base_offset.saturating_add(content.offset_delta.into()),
            timestamp: (stored.magic > 0).then_some((header.timestamp_type(), timestamp)),
            leader_epoch: Some(stored.partition_leader_epoch)
                .filter(|it| *it >= 0 && stored.magic > 1),
            content,
        }
    }
}

/// Yields the header and the bytes of each whole batch, and whether it is aborted. It does not verify checksums.
#[derive(Debug)]
pub struct FetchedBatches<'a> {
    rest: &'a [u8],
    aborted: Vec<FetchResponseAbortedTransaction>,
    aborted_producers: BTreeSet<i64>,
}

impl<'a> FetchedBatches<'a> {
    /// Takes the records and the aborted transactions of a partition in a Fetch response.
    pub fn new(bytes: &'a [u8], mut aborted: Vec<FetchResponseAbortedTransaction>) -> Self {
        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Self { rest: bytes, aborted, aborted_producers: BTreeSet::new() }
    }
}

impl<'a> Iterator for FetchedBatches<'a> {
    type Item = Result<(BatchHeader, &'a [u8], bool), HeaderError>;

    fn next(&mut self) -> Option<Self::Item> {
        let header = match BatchHeader::parse_stored(self.rest) {
            Ok(header) => header,
            Err(HeaderError::Truncated(_)) => return None,
            Err(error) => {
                self.rest = &[];
                return Some(Err(error));
            }
        };
        let batch = self.rest.split_off(..header.size_bytes())?;
        while let Some(begun) =
            self.aborted.pop_if(|next| next.first_offset <= header.last_offset())
        {
            self.aborted_producers.insert(begun.producer_id);
        }
        if EndTransactionMarker::from_batch(&header, batch).is_some_and(|marker| !marker.commit) {
            self.aborted_producers.remove(&header.producer_id);
        }
        let is_aborted =
            header.is_transactional() && self.aborted_producers.contains(&header.producer_id);
        Some(Ok((header, batch, is_aborted)))
    }
}

/// Record batches of a partition.
#[derive(Debug)]
pub struct FetchedRecords {
    pub(crate) partition: NamedPartition,
    /// The offset of the first record that has not been read.
    pub(crate) position: i64,
    /// The first batch may start before `position`, and the last one may be incomplete.
    pub(crate) bytes: Bytes,
    /// Empty unless the consumer reads only committed records.
    pub(crate) aborted: Vec<FetchResponseAbortedTransaction>,
}

impl FetchedRecords {
    /// The partition of the records.
    pub const fn partition(&self) -> &NamedPartition {
        &self.partition
    }

    /// Calls `on_record` for each record until it breaks. Skips transaction markers and aborted records.
    pub fn read(
        &mut self,
        mut on_record: impl FnMut(&ConsumerRecord<'_>) -> ControlFlow<()>,
    ) -> Result<(), ConsumerError> {
        let bytes = std::mem::take(&mut self.bytes);
        for batch in FetchedBatches::new(&bytes, std::mem::take(&mut self.aborted)) {
            let (header, batch, is_aborted) = batch.map_err(|error| self.corrupt(&error))?;
            if !header.is_intact(batch) {
                return Err(self.corrupt(&"wrong checksum"));
            }
            if !header.is_control()
                && !is_aborted
                && self.read_batch(&header, batch, &mut on_record)?.is_break()
            {
                return Ok(());
            }
            // Compaction may have removed the last records of the batch.
            self.position = self.position.max(header.next_offset());
        }
        Ok(())
    }

    fn read_batch(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        on_record: &mut impl FnMut(&ConsumerRecord<'_>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, ConsumerError> {
        let batch = RecordBatch::decode(header, batch, DECOMPRESSED_BYTES_MAX)
            .map_err(|error| self.corrupt(&error))?;
        for content in batch.records() {
            let content = content.map_err(|error| self.corrupt(&error))?;
            let record = ConsumerRecord::new(self.partition.index, header, &batch, content);
            if record.offset < self.position {
                continue;
            }
            self.position = record.offset.saturating_add(1);
            if on_record(&record).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn corrupt(&self, reason: &dyn std::fmt::Display) -> ConsumerError {
        ConsumerError::Corrupt(self.partition.clone(), self.position, reason.to_string())
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
    use millrace_formats::record::control::ControlRecord;

    use super::*;

    fn batch(base_offset: i64, producer_id: i64, count: usize) -> Bytes {
        let transactional = producer_id >= 0;
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset,
            producer_id,
            transactional,
            ..Default::default()
        });
        (0..count).for_each(|_| builder.push(0, None, Some(b"v"), &[]).unwrap());
        builder.finish()
    }

    fn marker(base_offset: i64, producer_id: i64, commit: bool) -> Bytes {
        let (key, value) =
            ControlRecord::EndTransaction(EndTransactionMarker { commit, coordinator_epoch: 0 })
                .to_record();
        let options = BatchOptions {
            base_offset,
            producer_id,
            transactional: true,
            control: true,
            ..Default::default()
        };
        let mut builder = BatchBuilder::new(options);
        builder.push(0, Some(&key), Some(&value), &[]).unwrap();
        builder.finish()
    }

    /// Returns the offsets of at most `limit` records, the position after them, and whether there was no error.
    fn read(
        bytes: &[u8],
        position: i64,
        aborted: &[(i64, i64)],
        limit: usize,
    ) -> (Vec<i64>, i64, bool) {
        let aborted = aborted.iter().map(|&(producer_id, first_offset)| {
            FetchResponseAbortedTransaction { producer_id, first_offset }
        });
        let mut fetched = FetchedRecords {
            partition: NamedPartition::new("t", 0),
            position,
            bytes: Bytes::copy_from_slice(bytes),
            aborted: aborted.collect(),
        };
        let mut offsets = Vec::new();
        let result = fetched.read(|record| {
            offsets.push(record.offset);
            if offsets.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        (offsets, fetched.position, result.is_ok())
    }

    #[test]
    fn markers_and_aborted_records_are_skipped() {
        let log = [
            batch(0, 1, 2),
            batch(2, 2, 1),
            marker(3, 1, false),
            batch(4, 1, 1),
            marker(5, 2, true),
            marker(6, 1, true),
            batch(7, 1, 1),
            marker(8, 1, false),
        ]
        .concat();
        assert_eq!(read(&log, 0, &[(1, 7), (1, 0)], 9), (vec![2, 4], 9, true));
        assert_eq!(read(&log, 0, &[], 9), (vec![0, 1, 2, 4, 7], 9, true));
    }

    #[test]
    fn position_follows_the_last_record_that_was_read() {
        let mut log = [batch(0, -1, 3), batch(3, -1, 2)].concat();
        assert_eq!(read(&log, 1, &[], 1), (vec![1], 2, true));
        let first = batch(0, -1, 3).len();
        for end in first..log.len() {
            assert_eq!(read(&log[..end], 1, &[], 9), (vec![1, 2], 3, true), "{end} bytes");
        }
        *log.last_mut().unwrap() ^= 1;
        assert_eq!(read(&log, 0, &[], 9), (vec![0, 1, 2], 3, false));
    }
}
