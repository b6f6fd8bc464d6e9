//! Messages of the formats v0 and v1, which Apache Kafka wrote before 0.11 and still serves. Clients cannot produce them, but
//! a log that Kafka wrote may contain them anywhere.
//!
//! ```text
//! at  size  field
//!  0     8  offset        outside the checksum
//!  8     4  length        bytes after this field
//! 12     4  CRC-32        of the bytes from 16 to the end
//! 16     1  magic         0 or 1
//! 17     1  attributes    bits 0-2 codec, 3 log append time (only v1)
//! 18     8  timestamp     only v1
//!        4  key length    or -1, followed by the key
//!        4  value length  or -1, followed by the value
//! ```
//!
//! A message counts as a batch. A compressed message is a *wrapper*: its value is a sequence of uncompressed messages, and its
//! offset is that of the last one. Their own offsets are absolute in v0, and relative to each other in v1 (KIP-31).

use std::borrow::Cow;

use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};

use super::batch::{BatchHeader, HeaderError, TimestampType};
use super::builder::put_record;
use super::compression::{self, CompressionType, DecompressError};
use super::layout::{
    BASE_OFFSET, BATCH_LENGTH, COMPRESSION_CODEC_MASK, LOG_APPEND_TIME_BIT, MAGIC_AT, PREFIX_BYTES,
};
use crate::types::{Offset, TimestampMs};

/// The size of the smallest message in bytes: one of v0 without key and value.
pub const MESSAGE_BYTES_MIN: usize = 26;

const CRC: usize = 12;
const ATTRIBUTES: usize = 17;
const TIMESTAMP: usize = 18;
/// The size of the length of a key or value.
const LENGTH_BYTES: usize = 4;

/// The header of an LZ4 frame: magic number, flags, block size, the content size if its flag is set, and a checksum.
const LZ4_HEADER_BYTES: usize = 7;
const LZ4_CONTENT_CHECKSUM_BIT: u8 = 0x04;
const LZ4_CONTENT_SIZE_BIT: u8 = 0x08;
const LZ4_BLOCK_CHECKSUM_BIT: u8 = 0x10;

/// Whether `bytes` begin like a message of an old format.
#[must_use]
pub fn has_legacy_magic(bytes: &[u8]) -> bool {
    matches!(bytes.get(MAGIC_AT), Some(0 | 1))
}

/// The position of the key length.
const fn key_position(magic: i8) -> usize {
    if magic == 0 { TIMESTAMP } else { TIMESTAMP + 8 }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// Describes the message at the start of `bytes` as a batch with one record. A wrapper gets its last offset as its base
/// offset, because only its decompressed content has the first one.
pub(super) fn parse_header(bytes: &[u8]) -> Result<BatchHeader, HeaderError> {
    let truncated = HeaderError::Truncated(bytes.len());
    let head = bytes.first_chunk::<MESSAGE_BYTES_MIN>().ok_or(truncated)?;
    let magic = i8::from_be_bytes([head[MAGIC_AT]]);
    let batch_length = i32::from_be_bytes(field(head, BATCH_LENGTH).ok_or(truncated)?);
    let length_min = key_position(magic) + 2 * LENGTH_BYTES - PREFIX_BYTES;
    if usize::try_from(batch_length).map_or(true, |length| length < length_min) {
        return Err(HeaderError::Length(batch_length));
    }
    let (known_attributes, timestamp) = match magic {
        0 => (COMPRESSION_CODEC_MASK, -1),
        _ => (
            COMPRESSION_CODEC_MASK | LOG_APPEND_TIME_BIT,
            i64::from_be_bytes(field(head, TIMESTAMP).ok_or(truncated)?),
        ),
    };
    Ok(BatchHeader {
        base_offset: i64::from_be_bytes(field(head, BASE_OFFSET).ok_or(truncated)?),
        batch_length,
        partition_leader_epoch: -1,
        magic,
        crc: u32::from_be_bytes(field(head, CRC).ok_or(truncated)?),
        attributes: i16::from(head[ATTRIBUTES]) & known_attributes,
        last_offset_delta: 0,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: 1,
    })
}

/// Whether the lengths of key and value add up to the size of the message, as far as `bytes` contain them. This rules out most
/// bytes that only happen to have the magic of a message, without computing a checksum.
#[must_use]
pub fn are_lengths_consistent(header: &BatchHeader, bytes: &[u8]) -> bool {
    let mut at = key_position(header.magic);
    for _ in ["key", "value"] {
        let Some(length) = field(bytes, at).map(i32::from_be_bytes) else { return true };
        at += LENGTH_BYTES + usize::try_from(length).unwrap_or_default();
        if length < -1 || at > header.size_bytes() {
            return false;
        }
    }
    at == header.size_bytes()
}

/// A message whose fields refer to its bytes.
struct Message<'a> {
    header: BatchHeader,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    fn parse(header: BatchHeader, bytes: &'a [u8]) -> Result<Self, DecompressError> {
        let fields = bytes.get(key_position(header.magic)..header.size_bytes());
        let mut rest = fields.ok_or(DecompressError::Malformed)?;
        Ok(Self { header, key: take_bytes(&mut rest)?, value: take_bytes(&mut rest)? })
    }
}

/// Removes a byte string with its length from the start of `rest`. Any negative length is null.
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, DecompressError> {
    let (length, after) = rest.split_first_chunk().ok_or(DecompressError::Malformed)?;
    *rest = after;
    let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else { return Ok(None) };
    let (taken, after) = rest.split_at_checked(length).ok_or(DecompressError::Malformed)?;
    *rest = after;
    Ok(Some(taken))
}

/// Iterates over the decompressed content of a wrapper. As in Kafka, an incomplete message at the end is ignored, and the
/// checksum of the wrapper stands for those of the messages.
fn inner_messages(mut rest: &[u8]) -> impl Iterator<Item = Result<Message<'_>, DecompressError>> {
    std::iter::from_fn(move || {
        let bytes = std::mem::take(&mut rest);
        let header = match parse_header(bytes) {
            Err(HeaderError::Truncated(_)) => return None,
            Ok(header) if header.is_legacy() && !header.is_wrapper() => header,
            Ok(_) | Err(_) => return Some(Err(DecompressError::Malformed)),
        };
        rest = bytes.get(header.size_bytes()..)?;
        Some(Message::parse(header, bytes))
    })
}

fn decompress(wrapper: &Message<'_>, limit: u64) -> Result<Vec<u8>, DecompressError> {
    let codec = wrapper.header.compression_type().filter(|codec| *codec != CompressionType::Zstd);
    let (codec, value) = codec.zip(wrapper.value).ok_or(DecompressError::Malformed)?;
    let value = match (codec, wrapper.header.magic) {
        (CompressionType::Lz4, 0) => {
            Cow::Owned(with_valid_lz4_header(value).ok_or(DecompressError::Malformed)?)
        }
        _ => Cow::Borrowed(value),
    };
    compression::decompress(codec, &value, limit)
}

/// Gives an LZ4 frame a new header. In v0 its checksum was computed over the wrong bytes, and Kafka ignores it (KIP-57).
fn with_valid_lz4_header(frame: &[u8]) -> Option<Vec<u8>> {
    let [_, _, _, _, flags, block_size, _] = *frame.first_chunk::<LZ4_HEADER_BYTES>()?;
    let sizes = [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max1MB, BlockSize::Max4MB];
    let info = FrameInfo::new()
        .block_size(*sizes.get(usize::from(block_size >> 4).checked_sub(4)?)?)
        .block_checksums(flags & LZ4_BLOCK_CHECKSUM_BIT != 0)
        .content_checksum(flags & LZ4_CONTENT_CHECKSUM_BIT != 0);
    let mut valid = FrameEncoder::with_frame_info(info, Vec::new()).finish().ok()?;
    valid.truncate(LZ4_HEADER_BYTES);
    let content_size_bytes = if flags & LZ4_CONTENT_SIZE_BIT == 0 { 0 } else { 8 };
    valid.extend_from_slice(frame.get(LZ4_HEADER_BYTES + content_size_bytes..)?);
    Some(valid)
}

/// Converts a message, or those in a wrapper, to uncompressed records of v2. Returns them with a header that has their first
/// offset, their number and their base timestamp. At most `limit` bytes are decompressed.
pub(super) fn convert(
    header: &BatchHeader,
    bytes: &[u8],
    limit: u64,
) -> Result<(BatchHeader, Vec<u8>), DecompressError> {
    let message = Message::parse(*header, bytes)?;
    let mut converted =
        Converted { header: BatchHeader { record_count: 0, ..*header }, records: Vec::new() };
    if !header.is_wrapper() {
        converted.push(&message, header.base_offset)?;
        return Ok((converted.header, converted.records));
    }
    let plain = decompress(&message, limit)?;
    // A record is smaller than its message.
    converted.records.reserve_exact(plain.len());
    let last = inner_messages(&plain).last().ok_or(DecompressError::Malformed)??;
    let shift = match header.magic {
        0 => Some(0),
        _ => header.last_offset().checked_sub(last.header.base_offset),
    };
    for inner in inner_messages(&plain) {
        let inner = inner?;
        let offset = shift.and_then(|shift| inner.header.base_offset.checked_add(shift));
        converted.push(&inner, offset.ok_or(DecompressError::Malformed)?)?;
    }
    Ok((converted.header, converted.records))
}

/// The records that were converted so far.
struct Converted {
    header: BatchHeader,
    records: Vec<u8>,
}

impl Converted {
    fn push(&mut self, message: &Message<'_>, offset: Offset) -> Result<(), DecompressError> {
        let header = &mut self.header;
        let timestamp: TimestampMs = match header.timestamp_type() {
            TimestampType::LogAppendTime => header.max_timestamp,
            TimestampType::CreateTime => message.header.max_timestamp,
        };
        let last_offset = header.last_offset();
        let delta = |from: Offset, to: Offset| {
            let delta = (0..=to).contains(&from).then(|| i32::try_from(to - from).ok());
            delta.flatten().ok_or(DecompressError::Malformed)
        };
        let to_last = delta(offset, last_offset)?;
        if header.record_count == 0 {
            (header.base_offset, header.last_offset_delta) = (offset, to_last);
            header.base_timestamp = timestamp;
        }
        let deltas =
            (timestamp.wrapping_sub(header.base_timestamp), delta(header.base_offset, offset)?);
        put_record(&mut self.records, deltas, message.key, message.value, &[])
            .map_err(|_| DecompressError::Malformed)?;
        header.record_count += 1;
        Ok(())
    }
}
