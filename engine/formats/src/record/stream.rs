//! Reads the records of a compressed batch as a stream, which needs little memory.

use super::compression::{DecompressError, Decompressor};
use super::records::{Record, RecordError, length_or_null, take_record};
use super::varint::{take_record_varint, take_record_varlong, take_varint};

#[doc(hidden)]
pub use super::released::stream::*;

/// The number of bytes that are decompressed at a time.
const BUFFER_BYTES: usize = 16 * 1024;

/// The properties of a record that validation needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartialRecord {
    /// The timestamp relative to the base timestamp of the batch, in milliseconds.
    pub timestamp_delta: i64,
    /// The offset relative to the base offset of the batch.
    pub offset_delta: i32,
    /// Whether the record has a key.
    pub has_key: bool,
    /// The size in bytes, without the field that contains it.
    pub length: u64,
}

/// The records cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// A record is malformed.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The records cannot be decompressed.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
}

/// Reads records from a decompressing stream.
pub struct RecordStream<'a> {
    source: Decompressor<'a>,
    buffer: Box<[u8]>,
    read: usize,
    filled: usize,
    /// The position of the buffer in the decompressed stream.
    buffer_start: u64,
    left: i32,
}

impl<'a> RecordStream<'a> {
    /// Starts to read `count` records.
    #[must_use]
    pub fn new(source: Decompressor<'a>, count: i32) -> Self {
        let buffer = vec![0; BUFFER_BYTES].into_boxed_slice();
        Self { source, buffer, read: 0, filled: 0, buffer_start: 0, left: count }
    }

    /// Returns the next record; `None` at the end.
    ///
    /// # Errors
    /// [`StreamError`]
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<PartialRecord>, StreamError> {
        let more = self.read < self.filled || self.fill()?;
        if self.left <= 0 {
            return if more { Err(RecordError::TrailingBatchBytes.into()) } else { Ok(None) };
        }
        if !more {
            return Err(RecordError::MissingRecords.into());
        }
        self.left -= 1;
        match self.take_buffered_record() {
            Some(record) => Ok(Some(record)),
            None => self.read_record().map(Some),
        }
    }

    /// Returns `None`, and takes nothing, unless the buffer has all of the next record and it is valid.
    #[inline(always)]
    fn take_buffered_record(&mut self) -> Option<PartialRecord> {
        let mut rest = self.buffer.get(self.read..self.filled)?;
        let length = u64::try_from(take_varint(&mut { rest })?).ok()?;
        let Record { timestamp_delta, offset_delta, key, .. } =
            take_record(&mut rest, self.source.is_strict()).ok()?;
        self.read = self.filled - rest.len();
        Some(PartialRecord { timestamp_delta, offset_delta, has_key: key.is_some(), length })
    }

    #[inline(never)]
    fn read_record(&mut self) -> Result<PartialRecord, StreamError> {
        let length = u64::try_from(self.varint()?).map_err(|_| RecordError::Length)?;
        let end = self.position() + length;
        self.byte()?;
        let timestamp_delta = self.varlong()?;
        let offset_delta = self.varint()?;
        let has_key = self.skip_bytes(end)?;
        self.skip_bytes(end)?;
        let headers = self.varint()?;
        let left = end.saturating_sub(self.position());
        if u64::try_from(headers).map_or(true, |count| count > left) {
            return Err(RecordError::HeaderCount(headers).into());
        }
        for _ in 0..headers {
            if !self.skip_bytes(end)? {
                return Err(RecordError::Length.into());
            }
            self.skip_bytes(end)?;
        }
        if self.position() != end {
            return Err(RecordError::TrailingBytes.into());
        }
        Ok(PartialRecord { timestamp_delta, offset_delta, has_key, length })
    }

    /// Skips a byte string with its length, which must not exceed `end`. Returns false if it is
    /// null.
    fn skip_bytes(&mut self, end: u64) -> Result<bool, StreamError> {
        let length = length_or_null(self.varint()?, self.source.is_strict())?;
        let Some(mut left) = length.map(|length| length as u64) else { return Ok(false) };
        if self.position().saturating_add(left) > end {
            return Err(RecordError::Length.into());
        }
        while left > 0 {
            if self.read == self.filled && !self.fill()? {
                return Err(RecordError::MissingRecords.into());
            }
            let step = left.min((self.filled - self.read) as u64);
            self.read += step as usize;
            left -= step;
        }
        Ok(true)
    }

    fn varint(&mut self) -> Result<i32, StreamError> {
        let bytes = self.varint_bytes::<5>()?;
        let value = take_record_varint(&mut &bytes[..], self.source.is_strict());
        Ok(value.ok_or(RecordError::InvalidVarint)?)
    }

    fn varlong(&mut self) -> Result<i64, StreamError> {
        let bytes = self.varint_bytes::<10>()?;
        let value = take_record_varlong(&mut &bytes[..], self.source.is_strict());
        Ok(value.ok_or(RecordError::InvalidVarint)?)
    }

    /// Takes the bytes of a varint, but at most `N`.
    fn varint_bytes<const N: usize>(&mut self) -> Result<[u8; N], StreamError> {
        let mut bytes = [0; N];
        for byte in &mut bytes {
            *byte = self.byte()?;
            if *byte < 0x80 {
                break;
            }
        }
        Ok(bytes)
    }

    fn byte(&mut self) -> Result<u8, StreamError> {
        if self.read == self.filled && !self.fill()? {
            return Err(RecordError::MissingRecords.into());
        }
        let byte = *self.buffer.get(self.read).ok_or(RecordError::MissingRecords)?;
        self.read += 1;
        Ok(byte)
    }

    fn fill(&mut self) -> Result<bool, StreamError> {
        self.buffer_start += self.filled as u64;
        self.read = 0;
        self.filled = 0;
        self.filled = self.source.read(&mut self.buffer)?;
        Ok(self.filled > 0)
    }

    fn position(&self) -> u64 {
        self.buffer_start + self.read as u64
    }
}
