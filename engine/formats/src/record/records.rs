//! Iterates over the records of a batch without copying them or trusting their lengths.

use std::borrow::Cow;

use super::batch::BatchHeader;
use super::compression::{self, CompressionType, DecompressError};
use super::layout::HEADER_BYTES;
use super::varint::{take_record_varint, take_record_varlong, take_varint};

#[doc(hidden)]
pub use super::released::records::*;

/// A record, which refers to the bytes of its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// The timestamp relative to the base timestamp of the batch, in milliseconds.
    pub timestamp_delta: i64,
    /// The offset relative to the base offset of the batch.
    pub offset_delta: i32,
    /// The key; `None` is null.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is null.
    pub value: Option<&'a [u8]>,
    /// The headers, which have been validated.
    pub headers: Headers<'a>,
}

/// The headers of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Headers<'a> {
    bytes: &'a [u8],
    count: i32,
}

/// A record is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// A length exceeds the record or the batch, or is negative.
    #[error("invalid length in a record")]
    Length,
    /// A varint is truncated or too long.
    #[error("invalid varint in a record")]
    InvalidVarint,
    /// The number of headers is negative or exceeds the record.
    #[error("invalid number of record headers: {0}")]
    HeaderCount(i32),
    /// Bytes follow the last header of a record.
    #[error("unexpected bytes at the end of a record")]
    TrailingBytes,
    /// Bytes follow the last record of the batch.
    #[error("unexpected bytes after the last record")]
    TrailingBatchBytes,
    /// The batch contains fewer records than its header says.
    #[error("missing records at the end of the batch")]
    MissingRecords,
}

/// Iterates over records up to the first error.
#[derive(Debug, Clone)]
pub struct Records<'a> {
    rest: &'a [u8],
    left: i32,
    failed: bool,
    is_strict: bool,
}

impl<'a> Records<'a> {
    /// Starts with the uncompressed `bytes` after a batch header. `count` is the number of records
    /// in the header.
    #[must_use]
    pub const fn new(bytes: &'a [u8], count: i32) -> Self {
        Self { rest: bytes, left: count, failed: false, is_strict: false }
    }

    /// Like [`Self::new`], for a produced batch. It refuses the lengths and varints that only Java reads.
    pub(super) const fn strict(bytes: &'a [u8], count: i32) -> Self {
        Self { is_strict: true, ..Self::new(bytes, count) }
    }

    /// The size in bytes that the next record claims to have, or 0.
    pub(super) fn next_length(&self) -> u64 {
        take_varint(&mut { self.rest })
            .and_then(|length| length.try_into().ok())
            .unwrap_or_default()
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, RecordError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        if self.left <= 0 {
            self.failed = true;
            return (self.left < 0 || !self.rest.is_empty())
                .then_some(Err(RecordError::TrailingBatchBytes));
        }
        self.left -= 1;
        let record = if self.rest.is_empty() {
            Err(RecordError::MissingRecords)
        } else {
            take_record(&mut self.rest, self.is_strict)
        };
        self.failed = record.is_err();
        Some(record)
    }
}

impl<'a> Headers<'a> {
    /// The number of headers.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether the record has no headers.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The keys and values in their order. Keys can repeat, and need not be UTF-8.
    pub fn iter(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut rest = self.bytes;
        // The headers were validated together with the record, so this cannot fail.
        (0..self.count).map_while(move |_| {
            let key = take_bytes(&mut rest, false).ok().flatten()?;
            Some((key, take_bytes(&mut rest, false).ok()?))
        })
    }
}

/// Removes the first record from `rest`.
#[inline(always)]
pub(super) fn take_record<'a>(
    rest: &mut &'a [u8],
    is_strict: bool,
) -> Result<Record<'a>, RecordError> {
    let length = take_record_varint(rest, is_strict).ok_or(RecordError::InvalidVarint)?;
    let length = usize::try_from(length).map_err(|_| RecordError::Length)?;
    let (mut body, after) = rest.split_at_checked(length).ok_or(RecordError::Length)?;
    *rest = after;
    let (_attributes, fields) = body.split_first().ok_or(RecordError::Length)?;
    body = fields;
    let timestamp_delta =
        take_record_varlong(&mut body, is_strict).ok_or(RecordError::InvalidVarint)?;
    let offset_delta =
        take_record_varint(&mut body, is_strict).ok_or(RecordError::InvalidVarint)?;
    let key = take_bytes(&mut body, is_strict)?;
    let value = take_bytes(&mut body, is_strict)?;
    let count = take_record_varint(&mut body, is_strict).ok_or(RecordError::InvalidVarint)?;
    if usize::try_from(count).map_or(true, |c| c > body.len()) {
        return Err(RecordError::HeaderCount(count));
    }
    let headers = Headers { bytes: body, count };
    for _ in 0..count {
        take_bytes(&mut body, is_strict)?.ok_or(RecordError::Length)?;
        take_bytes(&mut body, is_strict)?;
    }
    if !body.is_empty() {
        return Err(RecordError::TrailingBytes);
    }
    Ok(Record { timestamp_delta, offset_delta, key, value, headers })
}

/// Removes a byte string with its length from the start of `rest`.
#[inline(always)]
fn take_bytes<'a>(rest: &mut &'a [u8], is_strict: bool) -> Result<Option<&'a [u8]>, RecordError> {
    let length = take_record_varint(rest, is_strict).ok_or(RecordError::InvalidVarint)?;
    let Some(length) = length_or_null(length, is_strict)? else { return Ok(None) };
    let (taken, after) = rest.split_at_checked(length).ok_or(RecordError::Length)?;
    *rest = after;
    Ok(Some(taken))
}

/// Interprets the length of a byte string. For Java any negative length is null, but for librdkafka only -1.
#[inline(always)]
pub(super) fn length_or_null(length: i32, is_strict: bool) -> Result<Option<usize>, RecordError> {
    match usize::try_from(length) {
        Ok(length) => Ok(Some(length)),
        Err(_) if length == -1 || !is_strict => Ok(None),
        Err(_) => Err(RecordError::Length),
    }
}

/// Returns the uncompressed records of `batch`, whose header is `header`, for [`Records::new`]. At
/// most `limit` bytes are decompressed.
///
/// # Errors
/// [`DecompressError`]
pub fn decompress_records<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
    limit: u64,
) -> Result<Cow<'a, [u8]>, DecompressError> {
    let compressed =
        batch.get(HEADER_BYTES..header.size_bytes()).ok_or(DecompressError::Malformed)?;
    match header.compression_type().ok_or(DecompressError::Malformed)? {
        CompressionType::None => Ok(Cow::Borrowed(compressed)),
        // Compaction can leave an empty batch without any compressed data.
        _ if header.record_count == 0 => Ok(Cow::Borrowed(&[])),
        codec => compression::decompress(codec, compressed, limit).map(Cow::Owned),
    }
}
