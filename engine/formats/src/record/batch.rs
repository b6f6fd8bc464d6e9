//! The header of a record batch, and the fields that the broker assigns.

use super::compression::CompressionType;
use super::layout::{
    ATTRIBUTES, BASE_OFFSET, BASE_SEQUENCE, BASE_TIMESTAMP, BATCH_LENGTH, COMPRESSION_CODEC_MASK,
    CONTROL_BIT, CRC, DELETE_HORIZON_BIT, HEADER_BYTES, LAST_OFFSET_DELTA, LOG_APPEND_TIME_BIT,
    MAGIC, MAGIC_AT, MAX_TIMESTAMP, PARTITION_LEADER_EPOCH, PREFIX_BYTES, PRODUCER_EPOCH,
    PRODUCER_ID, RECORD_COUNT, TRANSACTIONAL_BIT,
};
use super::{crc, legacy};
use crate::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

#[doc(hidden)]
pub use super::released::batch::*;

/// The source of the timestamps of records (KIP-32, `message.timestamp.type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TimestampType {
    /// The producer sets the timestamp of each record.
    #[default]
    CreateTime,
    /// The broker sets the timestamp when it appends the batch. The max timestamp of the batch
    /// applies to all of its records.
    LogAppendTime,
}

impl TimestampType {
    /// The valid names, in Kafka's order.
    pub const NAMES: &[&str] = &["CreateTime", "LogAppendTime"];
}

/// A decoded batch header. Only its magic and its length have been validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the first record. Producers send 0.
    pub base_offset: Offset,
    /// The number of bytes after the length field, at least 49 in v2.
    pub batch_length: i32,
    /// The epoch of the leader that appended the batch. Producers send -1.
    pub partition_leader_epoch: LeaderEpoch,
    /// The version of the format: 2, or less if the header describes a [message of an older one](legacy).
    pub magic: i8,
    /// The CRC-32C of the batch, starting with the attributes. Older formats have another checksum.
    pub crc: u32,
    /// The compression codec and flags, see [`layout`](super::layout).
    pub attributes: i16,
    /// The offset of the last record relative to the first.
    pub last_offset_delta: i32,
    /// The timestamp to which those of the records are relative.
    pub base_timestamp: TimestampMs,
    /// The highest timestamp of the records.
    pub max_timestamp: TimestampMs,
    /// The id of an idempotent producer, or -1.
    pub producer_id: ProducerId,
    /// The epoch of the producer, or -1.
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the first record, or -1.
    pub base_sequence: i32,
    /// The number of records. Compaction can leave a batch without any.
    pub record_count: i32,
}

/// The bytes do not start with a valid batch header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// There are fewer bytes than a header has.
    #[error("truncated batch header: {0} of {HEADER_BYTES} bytes")]
    Truncated(usize),
    /// The batch has an older format, or the bytes are not a batch.
    #[error("unsupported batch magic {0} (supported: {MAGIC})")]
    Magic(i8),
    /// The batch is shorter than its own header.
    #[error("batch length {0} is less than a batch header")]
    Length(i32),
}

/// The highest sequence number, which is followed by 0.
const SEQUENCE_MAX: i32 = i32::MAX;
/// The length field of a batch without records.
const BATCH_LENGTH_MIN: i32 = (HEADER_BYTES - PREFIX_BYTES) as i32;

impl BatchHeader {
    /// Decodes the header at the start of `bytes`, which need not contain the whole batch.
    ///
    /// # Errors
    /// [`HeaderError`]
    pub fn parse(bytes: &[u8]) -> Result<Self, HeaderError> {
        let head =
            bytes.first_chunk::<HEADER_BYTES>().ok_or(HeaderError::Truncated(bytes.len()))?;
        let magic = i8::from_be_bytes(field(head, MAGIC_AT));
        if magic != MAGIC {
            return Err(HeaderError::Magic(magic));
        }
        let batch_length = i32::from_be_bytes(field(head, BATCH_LENGTH));
        if batch_length < BATCH_LENGTH_MIN {
            return Err(HeaderError::Length(batch_length));
        }
        Ok(Self {
            base_offset: i64::from_be_bytes(field(head, BASE_OFFSET)),
            batch_length,
            partition_leader_epoch: i32::from_be_bytes(field(head, PARTITION_LEADER_EPOCH)),
            magic,
            crc: u32::from_be_bytes(field(head, CRC)),
            attributes: i16::from_be_bytes(field(head, ATTRIBUTES)),
            last_offset_delta: i32::from_be_bytes(field(head, LAST_OFFSET_DELTA)),
            base_timestamp: i64::from_be_bytes(field(head, BASE_TIMESTAMP)),
            max_timestamp: i64::from_be_bytes(field(head, MAX_TIMESTAMP)),
            producer_id: i64::from_be_bytes(field(head, PRODUCER_ID)),
            producer_epoch: i16::from_be_bytes(field(head, PRODUCER_EPOCH)),
            base_sequence: i32::from_be_bytes(field(head, BASE_SEQUENCE)),
            record_count: i32::from_be_bytes(field(head, RECORD_COUNT)),
        })
    }

    /// Like [`BatchHeader::parse`], for a batch in a log, which may also be a [message of an older format](legacy).
    ///
    /// # Errors
    /// [`HeaderError`]
    pub fn parse_stored(bytes: &[u8]) -> Result<Self, HeaderError> {
        if legacy::has_legacy_magic(bytes) {
            legacy::parse_header(bytes)
        } else {
            Self::parse(bytes)
        }
    }

    /// Whether this is a message of the format v0 or v1.
    #[must_use]
    pub const fn is_legacy(&self) -> bool {
        self.magic < MAGIC
    }

    /// Whether this is a compressed message of an older format. Its records may begin before its base offset.
    #[must_use]
    pub const fn is_wrapper(&self) -> bool {
        self.is_legacy() && self.attributes & COMPRESSION_CODEC_MASK != 0
    }

    /// No record of the batch has a smaller offset.
    #[must_use]
    pub fn first_offset_min(&self) -> Offset {
        if self.is_wrapper() {
            self.base_offset.saturating_sub(i64::from(i32::MAX)).max(0)
        } else {
            self.base_offset
        }
    }

    /// Starts to verify the checksum of the batch.
    #[must_use]
    pub fn verifier(&self) -> ChecksumVerifier {
        let (skipped_bytes, state) = match self.is_legacy() {
            true => (MAGIC_AT, Checksum::Crc32(flate2::Crc::new())),
            false => (ATTRIBUTES, Checksum::Crc32c(0)),
        };
        ChecksumVerifier { expected: self.crc, skipped_bytes, state }
    }

    /// Whether `batch` begins with the whole batch, and its checksum is valid.
    #[must_use]
    pub fn is_intact(&self, batch: &[u8]) -> bool {
        let Some(batch) = batch.get(..self.size_bytes()) else { return false };
        let mut verifier = self.verifier();
        verifier.update(batch);
        verifier.is_intact()
    }

    /// Encodes the header in the format v2.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; HEADER_BYTES] {
        let mut head = [0; HEADER_BYTES];
        put(&mut head, BASE_OFFSET, self.base_offset.to_be_bytes());
        put(&mut head, BATCH_LENGTH, self.batch_length.to_be_bytes());
        put(&mut head, PARTITION_LEADER_EPOCH, self.partition_leader_epoch.to_be_bytes());
        put(&mut head, MAGIC_AT, MAGIC.to_be_bytes());
        put(&mut head, CRC, self.crc.to_be_bytes());
        put(&mut head, ATTRIBUTES, self.attributes.to_be_bytes());
        put(&mut head, LAST_OFFSET_DELTA, self.last_offset_delta.to_be_bytes());
        put(&mut head, BASE_TIMESTAMP, self.base_timestamp.to_be_bytes());
        put(&mut head, MAX_TIMESTAMP, self.max_timestamp.to_be_bytes());
        put(&mut head, PRODUCER_ID, self.producer_id.to_be_bytes());
        put(&mut head, PRODUCER_EPOCH, self.producer_epoch.to_be_bytes());
        put(&mut head, BASE_SEQUENCE, self.base_sequence.to_be_bytes());
        put(&mut head, RECORD_COUNT, self.record_count.to_be_bytes());
        head
    }

    /// Inverts the bits of `mask` in the producer id, if there is one. A valid checksum stays valid.
    #[must_use]
    pub fn with_masked_producer(self, mask: ProducerId) -> Self {
        if !self.has_producer_id() {
            return self;
        }
        let masked = Self { producer_id: self.producer_id ^ mask, ..self };
        let (before, records_len) =
            (checksum(&self.to_bytes(), &[]), self.size_bytes() - HEADER_BYTES);
        Self { crc: updated_checksum(before, &masked.to_bytes(), records_len), ..masked }
    }

    /// The size of the whole batch including its header, in bytes.
    #[must_use]
    pub const fn size_bytes(&self) -> usize {
        // The length was validated when the header was decoded.
        self.batch_length as usize + PREFIX_BYTES
    }

    /// The offset of the last record.
    #[must_use]
    pub const fn last_offset(&self) -> Offset {
        self.base_offset.saturating_add(self.last_offset_delta as i64)
    }

    /// The offset after the last record.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.last_offset().saturating_add(1)
    }

    /// The sequence number of the last record, or -1.
    #[must_use]
    pub const fn last_sequence(&self) -> i32 {
        if self.base_sequence == -1 {
            return -1;
        }
        increment_sequence(self.base_sequence, self.last_offset_delta)
    }

    /// The compression codec; `None` if it is unknown.
    #[must_use]
    pub const fn compression_type(&self) -> Option<CompressionType> {
        CompressionType::from_id(self.attributes & COMPRESSION_CODEC_MASK)
    }

    /// The source of the timestamps.
    #[must_use]
    pub const fn timestamp_type(&self) -> TimestampType {
        if self.attributes & LOG_APPEND_TIME_BIT == 0 {
            TimestampType::CreateTime
        } else {
            TimestampType::LogAppendTime
        }
    }

    /// Whether the batch is part of a transaction.
    #[must_use]
    pub const fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL_BIT != 0
    }

    /// Whether the batch contains control records, which consumers do not see.
    #[must_use]
    pub const fn is_control(&self) -> bool {
        self.attributes & CONTROL_BIT != 0
    }

    /// Whether the base timestamp is a delete horizon (KIP-534).
    #[must_use]
    pub const fn has_delete_horizon(&self) -> bool {
        self.attributes & DELETE_HORIZON_BIT != 0
    }

    /// Whether the batch comes from an idempotent or transactional producer.
    #[must_use]
    pub const fn has_producer_id(&self) -> bool {
        self.producer_id > -1
    }
}

/// Verifies the checksum of a batch of any format, whose bytes arrive in parts.
#[derive(Debug)]
pub struct ChecksumVerifier {
    expected: u32,
    /// The number of bytes that still precede those that the checksum covers.
    skipped_bytes: usize,
    state: Checksum,
}

#[derive(Debug)]
enum Checksum {
    Crc32c(u32),
    Crc32(flate2::Crc),
}

impl ChecksumVerifier {
    /// Takes the next bytes of the batch, starting with its first one.
    pub fn update(&mut self, part: &[u8]) {
        let (skipped, covered) = part.split_at(self.skipped_bytes.min(part.len()));
        self.skipped_bytes -= skipped.len();
        match &mut self.state {
            Checksum::Crc32c(state) => *state = crc::append(*state, covered),
            Checksum::Crc32(state) => state.update(covered),
        }
    }

    /// Whether the bytes so far have the checksum of the batch.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        match &self.state {
            Checksum::Crc32c(state) => *state == self.expected,
            Checksum::Crc32(state) => state.sum() == self.expected,
        }
    }
}

/// Adds to a sequence number, which wraps around to 0.
#[must_use]
pub const fn increment_sequence(sequence: i32, by: i32) -> i32 {
    // Corrupt batches may contain any numbers, so the operations must not overflow.
    if sequence > SEQUENCE_MAX.wrapping_sub(by) {
        by.wrapping_sub(SEQUENCE_MAX.wrapping_sub(sequence)).wrapping_sub(1)
    } else {
        sequence.wrapping_add(by)
    }
}

/// Subtracts from a sequence number, which wraps around to the highest one.
#[must_use]
pub const fn decrement_sequence(sequence: i32, by: i32) -> i32 {
    if sequence < by {
        SEQUENCE_MAX.wrapping_sub(by.wrapping_sub(sequence)).wrapping_add(1)
    } else {
        sequence.wrapping_sub(by)
    }
}

/// Computes the checksum of a batch from its header and the bytes after it.
#[must_use]
pub fn checksum(head: &[u8; HEADER_BYTES], records: &[u8]) -> u32 {
    crc::append(crc::append(0, &head[ATTRIBUTES..]), records)
}

/// Sets the fields that the leader assigns. The checksum does not cover them, so it stays valid.
pub fn stamp_leader(head: &mut [u8; HEADER_BYTES], base_offset: Offset, epoch: LeaderEpoch) {
    put(head, BASE_OFFSET, base_offset.to_be_bytes());
    put(head, PARTITION_LEADER_EPOCH, epoch.to_be_bytes());
}

/// Sets the timestamp type and the max timestamp, and updates the checksum, which must be valid, without
/// reading the `records_len` bytes after the header again.
pub fn stamp_timestamps(
    head: &mut [u8; HEADER_BYTES],
    records_len: usize,
    kind: TimestampType,
    max_timestamp: TimestampMs,
) {
    let head_crc_before = checksum(head, &[]);
    let attributes = i16::from_be_bytes(field(head, ATTRIBUTES));
    let attributes = match kind {
        TimestampType::CreateTime => attributes & !LOG_APPEND_TIME_BIT,
        TimestampType::LogAppendTime => attributes | LOG_APPEND_TIME_BIT,
    };
    put(head, ATTRIBUTES, attributes.to_be_bytes());
    put(head, MAX_TIMESTAMP, max_timestamp.to_be_bytes());
    let crc = updated_checksum(head_crc_before, head, records_len);
    put(head, CRC, crc.to_be_bytes());
}

/// The checksum of a batch whose header has changed, and still has the old one.
fn updated_checksum(head_crc_before: u32, head: &[u8; HEADER_BYTES], records_len: usize) -> u32 {
    // A CRC is linear: it changes by the difference between the two headers, shifted past the records.
    let difference = head_crc_before ^ checksum(head, &[]);
    crc::combine(difference, u32::from_be_bytes(field(head, CRC)), records_len)
}

/// Reads the field at a position from [`layout`](super::layout).
fn field<const N: usize>(head: &[u8; HEADER_BYTES], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&head[at..at + N]);
    out
}

fn put<const N: usize>(head: &mut [u8; HEADER_BYTES], at: usize, bytes: [u8; N]) {
    head[at..at + N].copy_from_slice(&bytes);
}
