//! Writes a batch again with some of its records, for log compaction. The result is the same as that of Apache Kafka: the offsets,
//! the producer and the codec stay, and timestamps are relative to the first record that is left or to the delete horizon.

use super::batch::{BatchHeader, TimestampType};
use super::builder::{BatchTooLarge, put_record, write_header};
use super::compression::{self, CompressionType, DecompressError};
use super::layout::{
    COMPRESSION_CODEC_MASK, DELETE_HORIZON_BIT, HEADER_BYTES, MAGIC, PREFIX_BYTES,
};
use super::recompress::RecompressError;
use super::records::Record;
use crate::types::TimestampMs;

const NO_TIMESTAMP: TimestampMs = -1;

/// Appends a batch to `out` that has only these records of the batch with this header. Returns its header.
///
/// # Errors
/// [`RecompressError`]
pub fn write_retained(
    header: &BatchHeader,
    records: &[Record<'_>],
    delete_horizon: Option<TimestampMs>,
    out: &mut Vec<u8>,
) -> Result<BatchHeader, RecompressError> {
    let time = |record: &Record<'_>| match header.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp,
        TimestampType::CreateTime => header.base_timestamp.wrapping_add(record.timestamp_delta),
    };
    let first = records.first().map_or(NO_TIMESTAMP, time);
    let base_timestamp = delete_horizon.unwrap_or(first);
    let codec = header.compression_type().ok_or(DecompressError::Malformed)?;
    let start = out.len();
    out.resize(start + HEADER_BYTES, 0);
    let mut plain = Vec::new();
    let target = if codec == CompressionType::None { &mut *out } else { &mut plain };
    for record in records {
        let headers: Vec<_> = record.headers.iter().collect();
        let timestamp_delta = time(record).wrapping_sub(base_timestamp);
        let deltas = (timestamp_delta, record.offset_delta);
        put_record(target, deltas, record.key, record.value, &headers)
            .map_err(|BatchTooLarge| RecompressError::TooLarge)?;
    }
    if codec != CompressionType::None {
        out.extend_from_slice(&compression::compress(codec, None, &plain)?);
    }
    let horizon_bit = if delete_horizon.is_some() { DELETE_HORIZON_BIT } else { 0 };
    let batch = out.get_mut(start..).unwrap_or_default();
    let retained = BatchHeader {
        batch_length: i32::try_from(batch.len() - PREFIX_BYTES)
            .map_err(|_| RecompressError::TooLarge)?,
        magic: MAGIC,
        attributes: (header.attributes & !DELETE_HORIZON_BIT) | horizon_bit,
        base_timestamp,
        max_timestamp: records.iter().map(time).fold(NO_TIMESTAMP, TimestampMs::max),
        record_count: i32::try_from(records.len()).map_err(|_| RecompressError::TooLarge)?,
        ..*header
    };
    write_header(&retained, batch);
    Ok(retained)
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
