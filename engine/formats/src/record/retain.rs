//! Writes a batch again with some of its records, for log compaction. The result is the same as that of Apache Kafka: the offsets,
//! the producer and the codec stay, and timestamps are relative to the first record that is left or to the delete horizon.

use std::borrow::Borrow;

use super::batch::BatchHeader;
use super::builder::write_header;
use super::layout::{
    COMPRESSION_CODEC_MASK, DELETE_HORIZON_BIT, HEADER_BYTES, MAGIC, PREFIX_BYTES,
};
use super::recompress::RecompressError;
use super::records::Record;
use super::rewrite::{timestamp_of, write_batch};
use crate::types::TimestampMs;

const NO_TIMESTAMP: TimestampMs = -1;

/// Appends a batch to `out` that has only these records of the batch with this header. Returns its header.
///
/// # Errors
/// [`RecompressError`]
pub fn write_retained<'a>(
    header: &BatchHeader,
    records: impl IntoIterator<Item: Borrow<Record<'a>>, IntoIter: Clone>,
    delete_horizon: Option<TimestampMs>,
    out: &mut Vec<u8>,
) -> Result<BatchHeader, RecompressError> {
    let records = records.into_iter().map(|record| *record.borrow());
    let times = records.clone().map(|record| timestamp_of(header, &record));
    let base_timestamp = delete_horizon.or_else(|| times.clone().next()).unwrap_or(NO_TIMESTAMP);
    let horizon_bit = if delete_horizon.is_some() { DELETE_HORIZON_BIT } else { 0 };
    let retained = BatchHeader {
        magic: MAGIC,
        attributes: (header.attributes & !DELETE_HORIZON_BIT) | horizon_bit,
        base_timestamp,
        max_timestamp: times.fold(NO_TIMESTAMP, TimestampMs::max),
        ..*header
    };
    let rebased = records.map(|record| Record {
        timestamp_delta: timestamp_of(header, &record).wrapping_sub(base_timestamp),
        ..record
    });
    write_batch(&retained, None, rebased, out)
}

/// Returns the header under which these records of a message of an older format are written: it spans only their offsets. The records
/// get their offsets relative to it.
pub fn narrow_to_records(header: &BatchHeader, records: &mut [Record<'_>]) -> BatchHeader {
    let first = records.first().map_or(0, |first| first.offset_delta);
    records.iter_mut().for_each(|record| record.offset_delta -= first);
    BatchHeader {
        base_offset: header.base_offset + i64::from(first),
        last_offset_delta: records.last().map_or(0, |last| last.offset_delta),
        ..*header
    }
}

/// Appends a batch without records to `out`. It has the offsets and the producer of the batch with this header, which it returns.
pub fn write_empty(header: &BatchHeader, out: &mut Vec<u8>) -> BatchHeader {
    let empty = BatchHeader {
        batch_length: (HEADER_BYTES - PREFIX_BYTES) as i32,
        magic: MAGIC,
        attributes: header.attributes & !(COMPRESSION_CODEC_MASK | DELETE_HORIZON_BIT),
        base_timestamp: NO_TIMESTAMP,
        record_count: 0,
        ..*header
    };
    let start = out.len();
    out.resize(start + HEADER_BYTES, 0);
    write_header(&empty, out.get_mut(start..).unwrap_or_default());
    empty
}
