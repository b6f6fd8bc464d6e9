//! Converts produced batches to the compression of their topic (`compression.type`).

use bytes::Bytes;

use super::batch::{BatchHeader, TimestampType};
use super::compression::CompressionType;
use super::layout::{LOG_APPEND_TIME_BIT, TRANSACTIONAL_BIT};
use super::recompress::RecompressError;
use super::record_validator::RecordValidator;
use super::records::{Record, Records, decompress_records};
use super::rewrite::{timestamp_of, write_batch};
use super::validate::{
    BatchValidationError, InvalidBatchReason, ProduceRules, ValidatedBatch, check_header,
    codec_error, parse_single_batch,
};
use crate::types::TimestampMs;

/// How a topic stores batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compression {
    /// The codec.
    pub codec: CompressionType,
    /// The compression level, or `None` for the codec's default.
    pub level: Option<i32>,
}

impl Compression {
    /// Whether a produced batch has another codec. False if the codec is unknown, because the batch is going to be rejected.
    #[must_use]
    pub fn differs_from(&self, batch: &[u8]) -> bool {
        let codec = BatchHeader::parse(batch).ok().and_then(|header| header.compression_type());
        codec.is_some_and(|codec| codec != self.codec)
    }
}

/// Validates a produced batch like [`super::validate::validate_produce`], and returns it with another compression.
///
/// As in Kafka, the records are written again: their offsets become consecutive, and unknown attributes are dropped. The
/// limit `batch_bytes_max` applies to the batch before and after the conversion.
///
/// # Errors
/// [`BatchValidationError`]
pub fn convert_produce(
    bytes: &[u8],
    rules: &ProduceRules,
    target: Compression,
    now_ms: TimestampMs,
) -> Result<(Bytes, ValidatedBatch), BatchValidationError> {
    let header = parse_single_batch(bytes, rules)?;
    let bytes = bytes.get(..header.size_bytes()).unwrap_or_default();
    check_header(bytes, &header, rules)?;
    let bytes_max = rules.batch_bytes_max as u64;
    let plain_bytes_max = match target.codec {
        CompressionType::None => rules.decompressed_bytes_max.min(bytes_max),
        _ => rules.decompressed_bytes_max,
    };
    let mut check = RecordValidator::new(&header, rules, now_ms);
    let too_large =
        |size: usize| BatchValidationError::TooLarge { size: size as u64, max: bytes_max };
    let plain = decompress_records(&header, bytes, plain_bytes_max).map_err(codec_error)?;
    let is_compressed = header.compression_type() != Some(CompressionType::None);
    let mut records = Records::new(&plain, header.record_count);
    let mut first_timestamp = None;
    while let (length, Some(record)) = (records.next_length(), records.next()) {
        if is_compressed {
            check.check_size(length)?;
        }
        let record = record.map_err(|error| check.invalid_record(error))?;
        let timestamp = check.check_record(record.timestamp_delta, record.key.is_some());
        first_timestamp.get_or_insert(timestamp);
    }
    let validated = check.finish()?;
    let time_bit = match rules.timestamp_type {
        TimestampType::CreateTime => 0,
        TimestampType::LogAppendTime => LOG_APPEND_TIME_BIT,
    };
    let converted = BatchHeader {
        base_offset: 0,
        partition_leader_epoch: -1,
        attributes: (header.attributes & TRANSACTIONAL_BIT) | time_bit | target.codec.id(),
        last_offset_delta: (header.record_count - 1).max(0),
        base_timestamp: first_timestamp.unwrap_or(-1),
        max_timestamp: validated.max_timestamp,
        ..header
    };
    let numbered = Records::new(&plain, header.record_count).map_while(Result::ok).zip(0..);
    let records = numbered.map(|(record, offset_delta)| Record {
        timestamp_delta: timestamp_of(&header, &record).wrapping_sub(converted.base_timestamp),
        offset_delta,
        ..record
    });
    let mut batch = Vec::new();
    write_batch(&converted, target.level, records, &mut batch).map_err(|error| match error {
        RecompressError::TooLarge => too_large(plain.len()),
        RecompressError::Decompress(_) | RecompressError::Compress(_) => {
            BatchValidationError::Invalid(InvalidBatchReason::Compression)
        }
    })?;
    if batch.len() > rules.batch_bytes_max {
        return Err(too_large(batch.len()));
    }
    let header = BatchHeader::parse(&batch).expect("a built batch has a valid header");
    batch.shrink_to_fit();
    Ok((batch.into(), ValidatedBatch { header, restamp: None, ..validated }))
}
