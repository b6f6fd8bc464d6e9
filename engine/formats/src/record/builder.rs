//! Builds uncompressed batches for coordinators, the metadata log and tests.

use std::ops::Range;

use bytes::Bytes;

use super::batch::{self, BatchHeader, TimestampType};
use super::layout::{
    CONTROL_BIT, CRC, HEADER_BYTES, LOG_APPEND_TIME_BIT, MAGIC, PREFIX_BYTES, TRANSACTIONAL_BIT,
};
use super::varint::{put_varint, put_varlong, varlong_bytes};
use crate::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

#[doc(hidden)]
pub use super::released::builder::*;

/// The header fields that do not depend on the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchOptions {
    /// The offset of the first record. The leader can still change it.
    pub base_offset: Offset,
    /// The leader epoch. The leader can still change it.
    pub partition_leader_epoch: LeaderEpoch,
    /// The producer id, or -1.
    pub producer_id: ProducerId,
    /// The producer epoch, or -1.
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the first record, or -1.
    pub base_sequence: i32,
    /// Whether the batch is part of a transaction.
    pub transactional: bool,
    /// Whether the batch contains control records.
    pub control: bool,
    /// The source of the timestamps.
    pub timestamp_type: TimestampType,
}

impl Default for BatchOptions {
    fn default() -> Self {
        Self {
            base_offset: 0,
            partition_leader_epoch: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            transactional: false,
            control: false,
            timestamp_type: TimestampType::CreateTime,
        }
    }
}

/// The key and the value of a record header.
pub type RecordHeader<'a> = (&'a [u8], Option<&'a [u8]>);

/// The batch would exceed 2 GiB or 2^31 records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("record batch exceeds the limits of its format")]
pub struct BatchTooLarge;

/// Collects the records of a batch.
#[derive(Debug, Clone)]
pub struct BatchBuilder {
    options: BatchOptions,
    /// Reserved space for the header, followed by the encoded records.
    bytes: Vec<u8>,
    count: i32,
    base_timestamp: TimestampMs,
    max_timestamp: TimestampMs,
}

impl BatchBuilder {
    /// Starts an empty batch.
    #[must_use]
    pub fn new(options: BatchOptions) -> Self {
        let bytes = vec![0; HEADER_BYTES];
        Self { options, bytes, count: 0, base_timestamp: -1, max_timestamp: -1 }
    }

    /// Appends a record with the next offset. As in Kafka, the timestamp of the first record
    /// becomes the base timestamp.
    ///
    /// # Errors
    /// [`BatchTooLarge`]
    pub fn push(
        &mut self,
        timestamp: TimestampMs,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[RecordHeader<'_>],
    ) -> Result<(), BatchTooLarge> {
        if self.count == 0 {
            self.base_timestamp = timestamp;
            self.max_timestamp = timestamp;
        }
        let delta = timestamp.wrapping_sub(self.base_timestamp);
        if self.count == i32::MAX {
            return Err(BatchTooLarge);
        }
        put_record(&mut self.bytes, (delta, self.count), key, value, headers)?;
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.count += 1;
        Ok(())
    }

    /// The size so far in bytes, including the header.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The number of records so far.
    #[must_use]
    pub const fn record_count(&self) -> i32 {
        self.count
    }

    /// Whether the batch has no records yet.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the encoded batch. A batch without records is valid only as a result of compaction.
    #[must_use]
    pub fn finish(mut self) -> Bytes {
        let options = &self.options;
        let mut attributes = 0;
        if options.timestamp_type == TimestampType::LogAppendTime {
            attributes |= LOG_APPEND_TIME_BIT;
        }
        if options.transactional {
            attributes |= TRANSACTIONAL_BIT;
        }
        if options.control {
            attributes |= CONTROL_BIT;
        }
        let header = BatchHeader {
            base_offset: options.base_offset,
            // This fits, because `push` limits the size.
            batch_length: (self.bytes.len() - PREFIX_BYTES) as i32,
            partition_leader_epoch: options.partition_leader_epoch,
            magic: MAGIC,
            crc: 0,
            attributes,
            last_offset_delta: (self.count - 1).max(0),
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: options.producer_id,
            producer_epoch: options.producer_epoch,
            base_sequence: options.base_sequence,
            record_count: self.count,
        };
        write_header(&header, &mut self.bytes);
        self.bytes.into()
    }
}

/// Builds a batch with a single record.
///
/// # Errors
/// [`BatchTooLarge`], which cannot happen if `key` and `value` come from another batch.
pub fn single_record(
    options: BatchOptions,
    timestamp: TimestampMs,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Result<Bytes, BatchTooLarge> {
    let mut builder = BatchBuilder::new(options);
    builder.push(timestamp, key, value, &[])?;
    Ok(builder.finish())
}

/// Builds batches without records that cover these offsets, as compaction does.
#[must_use]
pub fn empty_batches(offsets: Range<Offset>, epoch: LeaderEpoch) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut first = offsets.start;
    while first < offsets.end {
        let delta = i32::try_from(offsets.end - 1 - first).unwrap_or(i32::MAX);
        let mut header = BatchHeader {
            base_offset: first,
            batch_length: (HEADER_BYTES - PREFIX_BYTES) as i32,
            partition_leader_epoch: epoch,
            magic: MAGIC,
            crc: 0,
            attributes: 0,
            last_offset_delta: delta,
            base_timestamp: -1,
            max_timestamp: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
        };
        header.crc = batch::checksum(&header.to_bytes(), &[]);
        bytes.extend_from_slice(&header.to_bytes());
        first = header.next_offset();
    }
    bytes
}

/// Appends a record to the records of a batch in `batch`. `deltas` are its timestamp and its offset, relative to those of the batch.
pub(super) fn put_record(
    batch: &mut Vec<u8>,
    deltas: (i64, i32),
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[RecordHeader<'_>],
) -> Result<(), BatchTooLarge> {
    let (timestamp_delta, offset_delta) = deltas;
    let body = body_bytes(timestamp_delta, offset_delta, key, value, headers.iter().copied());
    let body = i32::try_from(body).map_err(|_| BatchTooLarge)?;
    let size = batch.len() + varlong_bytes(i64::from(body)) + body as usize;
    if i32::try_from(size).is_err() {
        return Err(BatchTooLarge);
    }
    put_varint(batch, body);
    batch.push(0);
    put_varlong(batch, timestamp_delta);
    put_varint(batch, offset_delta);
    put_bytes(batch, key);
    put_bytes(batch, value);
    // This fits, because the size of all headers fits into an i32.
    put_varint(batch, headers.len() as i32);
    for (name, content) in headers {
        put_bytes(batch, Some(name));
        put_bytes(batch, *content);
    }
    Ok(())
}

/// Sets the header of `batch` and updates the checksum.
pub(super) fn write_header(header: &BatchHeader, batch: &mut [u8]) {
    if let Some((head, records)) = batch.split_first_chunk_mut::<HEADER_BYTES>() {
        *head = header.to_bytes();
        let crc = batch::checksum(head, records);
        head[CRC..CRC + 4].copy_from_slice(&crc.to_be_bytes());
    }
}

/// The size of a record without the field that contains it.
pub(super) fn body_bytes<'a>(
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl Iterator<Item = RecordHeader<'a>>,
) -> usize {
    let part = |bytes: Option<&[u8]>| {
        bytes.map_or(1, |b| varlong_bytes(b.len() as i64).saturating_add(b.len()))
    };
    let (count, headers_bytes) =
        headers.fold((0, 0), |(count, bytes), (k, v)| (count + 1, bytes + part(Some(k)) + part(v)));
    1 + varlong_bytes(timestamp_delta)
        + varlong_bytes(i64::from(offset_delta))
        + part(key)
        + part(value)
        + varlong_bytes(count)
        + headers_bytes
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_varlong(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
    }
}
