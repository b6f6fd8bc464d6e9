//! Validates the batches of producers, in the same order as Kafka.

use bytes::Bytes;

use super::batch::{BatchHeader, TimestampType};
use super::compression::{CompressionType, DecompressError, Decompressor};
use super::crc;
use super::layout::{
    ATTRIBUTES, BATCH_LENGTH, HEADER_BYTES, MAGIC, MAGIC_AT, PREFIX_BYTES, UP_TO_MAGIC_BYTES,
};
use super::record_validator::RecordValidator;
use super::records::{RecordError, Records};
use super::stream::{RecordStream, StreamError};
use crate::types::TimestampMs;

#[doc(hidden)]
pub use super::released::validate::*;

/// The rules for a batch, which depend on the topic, the broker and the version of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProduceRules {
    /// `max.message.bytes`, which limits the size of the batch as sent.
    pub batch_bytes_max: usize,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// Whether `cleanup.policy` contains `compact`, so that every record needs a key.
    pub compacted: bool,
    /// Whether to validate the records of compressed batches even if no other rule requires it.
    pub validate_compressed: bool,
    /// The size limit of a decompressed batch, in bytes.
    pub decompressed_bytes_max: u64,
    /// `max.decompressed.message.bytes`, if it limits the size of each record in a compressed batch.
    pub record_bytes_max: Option<u64>,
    /// Whether the request is Produce version 7 or later (KIP-110).
    pub zstd_allowed: bool,
}

impl ProduceRules {
    /// Whether compressed batches have to be decompressed. The keys and the lowest timestamp are
    /// not in the header.
    #[must_use]
    pub const fn must_decompress(&self) -> bool {
        self.validate_compressed
            || self.compacted
            || self.record_bytes_max.is_some()
            || self.timestamp_before_max_ms != i64::MAX
    }
}

/// A valid batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValidatedBatch {
    /// The header sent by the producer.
    pub header: BatchHeader,
    /// The number of records, at least 1.
    pub record_count: i32,
    /// The highest timestamp of the batch in the log, or -1 if the records have none.
    pub max_timestamp: TimestampMs,
    /// The relative offset of the first record with the max timestamp; `None` if the batch was not
    /// decompressed.
    pub max_timestamp_delta: Option<i32>,
    /// The append time if it replaces the timestamps of the records. The response contains it.
    pub log_append_time: Option<TimestampMs>,
    /// The arguments for [`super::batch::stamp_timestamps`], to be called before the batch is appended;
    /// `None` if the header is already correct.
    pub restamp: Option<(TimestampType, TimestampMs)>,
}

/// A batch is rejected. Each variant stands for one of Kafka's error codes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchValidationError {
    /// `CORRUPT_MESSAGE`: the batch was corrupted in transit.
    #[error("corrupt record batch: {0}")]
    Corrupt(Corruption),
    /// `INVALID_RECORD`: the producer sent an invalid batch.
    #[error("invalid record batch: {0}")]
    Invalid(InvalidBatchReason),
    /// `INVALID_RECORD` with record errors (KIP-467): individual records are invalid.
    #[error("{} invalid records, the first because {}", .0.len(), first_reason(.0))]
    InvalidRecords(Vec<RejectedRecord>),
    /// `INVALID_TIMESTAMP` with record errors: timestamps are out of range or of the wrong type.
    #[error("{} invalid records, the first because {}", .0.len(), first_reason(.0))]
    InvalidTimestamps(Vec<RejectedRecord>),
    /// `MESSAGE_TOO_LARGE`: the batch exceeds the limit of the topic.
    #[error("record batch of {size} bytes exceeds the limit of {max} bytes")]
    TooLarge {
        /// The size of the batch, or the size at which decompression stopped.
        size: u64,
        /// The limit that the batch exceeds.
        max: u64,
    },
    /// `UNSUPPORTED_COMPRESSION_TYPE`: the codec is unknown, or the request is too old for zstd.
    #[error("unsupported compression type {0}")]
    UnsupportedCompression(i16),
}

/// The reason why a batch is corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Corruption {
    /// The length is too small for a batch.
    #[error("invalid length {0}")]
    Length(i32),
    /// No version of the format has this magic.
    #[error("invalid magic {0}")]
    Magic(i8),
    /// The checksum does not match.
    #[error("checksum mismatch: {stored:#010x} in the header, {computed:#010x} computed")]
    Checksum {
        /// The checksum in the header.
        stored: u32,
        /// The checksum of the received bytes.
        computed: u32,
    },
}

/// The reason why a batch is invalid as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBatchReason {
    /// The batch is missing or incomplete.
    #[error("incomplete batch")]
    Incomplete,
    /// There is more than one batch.
    #[error("more than one batch for a partition")]
    MultipleBatches,
    /// The batch has an older format.
    #[error("unsupported magic {0}")]
    Magic(i8),
    /// The base offset is not 0.
    #[error("base offset {0} instead of 0")]
    BaseOffset(i64),
    /// The last offset delta is negative.
    #[error("negative last offset delta {0}")]
    OffsetRange(i32),
    /// The record count is not positive.
    #[error("invalid record count {0}")]
    Count(i32),
    /// The record count does not match the offsets.
    #[error("record count {count} does not match the last offset delta {last_offset_delta}")]
    CountMismatch {
        /// The record count in the header.
        count: i32,
        /// The last offset delta in the header.
        last_offset_delta: i32,
    },
    /// Only brokers can write control records.
    #[error("control records from a client")]
    Control,
    /// The batch has a producer id, but no sequence number.
    #[error("base sequence {0} in a batch with a producer id")]
    Sequence(i32),
    /// A record is malformed.
    #[error("record {index}: {error}")]
    Record {
        /// The index of the record in the batch.
        index: i32,
        /// The cause.
        error: RecordError,
    },
    /// The relative offsets in a compressed batch are not 0, 1, 2 and so on.
    #[error("record {index} has offset delta {offset_delta}")]
    OffsetDelta {
        /// The index of the record in the batch.
        index: i32,
        /// The relative offset of the record.
        offset_delta: i32,
    },
    /// A record of a compressed batch exceeds `max.decompressed.message.bytes`.
    #[error("a record of {0} bytes exceeds max.decompressed.message.bytes")]
    RecordSize(u64),
    /// The records cannot be decompressed.
    #[error("cannot decompress the records")]
    Compression,
}

/// An invalid record, for the `RecordErrors` of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RejectedRecord {
    /// The index of the record in the batch.
    pub batch_index: i32,
    /// The reason why the record is invalid.
    pub reason: RejectReason,
}

/// The reason why a record is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RejectReason {
    /// The topic is compacted, but the record has no key.
    #[error("a record of a compacted topic has no key")]
    NullKey,
    /// The timestamp is too far in the past or in the future.
    #[error("timestamp {timestamp} is out of range, which is {earliest} to {latest}")]
    TimestampRange {
        /// The timestamp of the record.
        timestamp: TimestampMs,
        /// The lowest valid timestamp.
        earliest: TimestampMs,
        /// The highest valid timestamp.
        latest: TimestampMs,
    },
    /// Only the broker can set log append time.
    #[error("a producer cannot set the timestamp type to log append time")]
    LogAppendTime,
}

/// The minimum length in the oldest format. Kafka checks it before the magic.
const OLD_BATCH_LENGTH_MIN: i32 = 14;

fn first_reason(rejected: &[RejectedRecord]) -> String {
    rejected.first().map(|r| r.reason.to_string()).unwrap_or_default()
}

/// Validates the records of a partition in a Produce request, without changing them. `now_ms` is
/// the time of the broker.
///
/// # Errors
/// [`BatchValidationError`]
pub fn validate_produce(
    bytes: &Bytes,
    rules: &ProduceRules,
    now_ms: TimestampMs,
) -> Result<ValidatedBatch, BatchValidationError> {
    let header = parse_single_batch(bytes, rules)?;
    let bytes = bytes.get(..header.size_bytes()).unwrap_or_default();
    check_header(bytes, &header, rules)?;
    let codec = header.compression_type().ok_or_else(|| unsupported(&header))?;
    let mut check = RecordValidator::new(&header, rules, now_ms);
    if codec == CompressionType::None {
        check_uncompressed(bytes, &header, &mut check)?;
    } else if rules.must_decompress() {
        check_compressed(bytes, &header, rules, &mut check)?;
    } else {
        check.use_header_timestamp();
    }
    check.finish()
}

/// Returns the length and the magic of the batch at the start of `bytes`, or `None` if it is incomplete.
fn first_batch(bytes: &[u8]) -> Result<Option<(i32, i8)>, BatchValidationError> {
    let Some(prefix) = bytes.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let mut length = [0; 4];
    length.copy_from_slice(&prefix[BATCH_LENGTH..]);
    let length = i32::from_be_bytes(length);
    if length < OLD_BATCH_LENGTH_MIN {
        return Err(BatchValidationError::Corrupt(Corruption::Length(length)));
    }
    let Some(head) = bytes.first_chunk::<UP_TO_MAGIC_BYTES>() else { return Ok(None) };
    let magic = i8::from_be_bytes([head[MAGIC_AT]]);
    if !(0..=MAGIC).contains(&magic) {
        return Err(BatchValidationError::Corrupt(Corruption::Magic(magic)));
    }
    Ok((bytes.len() - PREFIX_BYTES >= length as usize).then_some((length, magic)))
}

/// Checks that there is a single, complete batch with a supported format and codec. As in Kafka, the start of another one
/// may follow, and is ignored.
pub(super) fn parse_single_batch(
    bytes: &[u8],
    rules: &ProduceRules,
) -> Result<BatchHeader, BatchValidationError> {
    let (length, magic) =
        first_batch(bytes)?.ok_or(BatchValidationError::Invalid(InvalidBatchReason::Incomplete))?;
    if magic != MAGIC {
        return Err(BatchValidationError::Invalid(InvalidBatchReason::Magic(magic)));
    }
    // The magic is valid, so only the length can be wrong.
    let header = BatchHeader::parse(bytes)
        .map_err(|_| BatchValidationError::Corrupt(Corruption::Length(length)))?;
    match header.compression_type() {
        Some(CompressionType::Zstd) if !rules.zstd_allowed => return Err(unsupported(&header)),
        Some(_) => {}
        None => return Err(unsupported(&header)),
    }
    let rest = bytes.get(header.size_bytes()..).unwrap_or_default();
    if first_batch(rest)?.is_some() {
        return Err(BatchValidationError::Invalid(InvalidBatchReason::MultipleBatches));
    }
    Ok(header)
}

pub(super) fn unsupported(header: &BatchHeader) -> BatchValidationError {
    BatchValidationError::UnsupportedCompression(
        header.attributes & super::layout::COMPRESSION_CODEC_MASK,
    )
}

/// Validates the header fields and the checksum of `bytes`, which are exactly one batch.
pub(super) fn check_header(
    bytes: &[u8],
    header: &BatchHeader,
    rules: &ProduceRules,
) -> Result<(), BatchValidationError> {
    let invalid = |reason| Err(BatchValidationError::Invalid(reason));
    if header.base_offset != 0 {
        return invalid(InvalidBatchReason::BaseOffset(header.base_offset));
    }
    let size = header.size_bytes();
    if size > rules.batch_bytes_max {
        let max = rules.batch_bytes_max as u64;
        return Err(BatchValidationError::TooLarge { size: size as u64, max });
    }
    let covered = bytes
        .get(ATTRIBUTES..)
        .filter(|_| bytes.len() >= HEADER_BYTES)
        .ok_or(BatchValidationError::Corrupt(Corruption::Length(header.batch_length)))?;
    let computed = crc::append(0, covered);
    if computed != header.crc {
        return Err(BatchValidationError::Corrupt(Corruption::Checksum {
            stored: header.crc,
            computed,
        }));
    }
    let (count, last_offset_delta) = (header.record_count, header.last_offset_delta);
    if last_offset_delta < 0 {
        return invalid(InvalidBatchReason::OffsetRange(last_offset_delta));
    }
    if count <= 0 {
        return invalid(InvalidBatchReason::Count(count));
    }
    if last_offset_delta != count - 1 {
        return invalid(InvalidBatchReason::CountMismatch { count, last_offset_delta });
    }
    if header.is_control() {
        return invalid(InvalidBatchReason::Control);
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return invalid(InvalidBatchReason::Sequence(header.base_sequence));
    }
    Ok(())
}

fn check_uncompressed(
    bytes: &[u8],
    header: &BatchHeader,
    check: &mut RecordValidator<'_>,
) -> Result<(), BatchValidationError> {
    let records = bytes.get(HEADER_BYTES..).unwrap_or_default();
    for record in Records::strict(records, header.record_count) {
        let record = record.map_err(|error| check.invalid_record(error))?;
        check.check_record(record.timestamp_delta, record.key.is_some());
    }
    Ok(())
}

fn check_compressed(
    bytes: &[u8],
    header: &BatchHeader,
    rules: &ProduceRules,
    check: &mut RecordValidator<'_>,
) -> Result<(), BatchValidationError> {
    let codec = header.compression_type().ok_or_else(|| unsupported(header))?;
    let compressed = bytes.get(HEADER_BYTES..).unwrap_or_default();
    let stream = Decompressor::strict(codec, compressed, rules.decompressed_bytes_max)
        .map_err(codec_error)?;
    let mut stream = RecordStream::new(stream, header.record_count);
    loop {
        match stream.next_record() {
            Ok(Some(record)) => {
                check.check_size(record.length)?;
                check.check_offset(record.offset_delta)?;
                check.check_record(record.timestamp_delta, record.has_key);
            }
            Ok(None) => return Ok(()),
            Err(StreamError::Record(error)) => return Err(check.invalid_record(error)),
            Err(StreamError::Decompress(error)) => return Err(codec_error(error)),
        }
    }
}

pub(super) fn codec_error(error: DecompressError) -> BatchValidationError {
    match error {
        DecompressError::Malformed => {
            BatchValidationError::Invalid(InvalidBatchReason::Compression)
        }
        DecompressError::TooLarge(max) => {
            BatchValidationError::TooLarge { size: max.saturating_add(1), max }
        }
    }
}
