//! Iterates over the batches of a log, as a coordinator does when it replays its own.

use std::borrow::Cow;

use bytes::Bytes;

use super::batch::{BatchHeader, HeaderError};
use super::compression::DecompressError;
use super::layout::HEADER_BYTES;
use super::legacy;
use super::records::{Records, decompress_records};
use crate::types::Offset;

/// The size limit of a decompressed batch, in bytes.
const DECOMPRESSED_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Returns the total size of the whole batches at the start that fit into `bytes_max`, and the offset after the last of
/// them. A batch may extend over several slices.
#[must_use]
pub fn whole_batches(slices: &[Bytes], bytes_max: usize) -> (usize, Option<Offset>) {
    let (mut end, mut next_offset) = (0, None);
    // The slice that contains the position `end`, and where that slice starts.
    let (mut index, mut start) = (0, 0);
    loop {
        while let Some(slice) = slices.get(index)
            && start + slice.len() <= end
        {
            start += slice.len();
            index += 1;
        }
        let rest = slices.get(index..).unwrap_or_default().iter().flatten().skip(end - start);
        let mut head = [0; HEADER_BYTES];
        head.iter_mut().zip(rest).for_each(|(to, byte)| *to = *byte);
        match BatchHeader::parse_stored(&head) {
            Ok(header) if header.size_bytes() <= bytes_max - end => {
                end += header.size_bytes();
                next_offset = Some(header.next_offset());
            }
            _ => return (end, next_offset),
        }
    }
}

/// Returns the offset at which a batch begins. A wrapper has to be decompressed for that.
#[must_use]
pub fn first_offset(header: &BatchHeader, batch: &[u8]) -> Offset {
    let decoded =
        header.is_wrapper().then(|| RecordBatch::decode(header, batch, DECOMPRESSED_BYTES_MAX));
    decoded.and_then(Result::ok).map_or(header.base_offset, |decoded| decoded.header.base_offset)
}

/// A batch whose records are decompressed.
#[derive(Debug)]
pub struct RecordBatch<'a> {
    /// The header: offsets, producer id and epoch, and whether the records are control records.
    pub header: BatchHeader,
    records: Cow<'a, [u8]>,
}

impl<'a> RecordBatch<'a> {
    /// Decompresses at most `limit` bytes of `batch`, whose header is `header`. Messages of older formats become records, and
    /// the header of the result has their first offset and their number.
    ///
    /// # Errors
    /// [`DecompressError`]
    pub fn decode(
        header: &BatchHeader,
        batch: &'a [u8],
        limit: u64,
    ) -> Result<Self, DecompressError> {
        if header.is_legacy() {
            let (header, records) = legacy::convert(header, batch, limit)?;
            return Ok(Self { header, records: Cow::Owned(records) });
        }
        Ok(Self { header: *header, records: decompress_records(header, batch, limit)? })
    }

    /// The uncompressed bytes of the records.
    #[must_use]
    pub fn record_bytes(&self) -> &[u8] {
        &self.records
    }

    /// The records, in log order.
    #[must_use]
    pub fn records(&self) -> Records<'_> {
        Records::new(&self.records, self.header.record_count)
    }
}

/// A batch in a log cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the batch at offset {offset}: {reason}")]
pub struct BatchError {
    /// Base offset of the batch, or the offset after the previous one if the header is unreadable.
    pub offset: Offset,
    /// What is wrong with it.
    pub reason: BatchErrorKind,
}

/// Why a batch cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BatchErrorKind {
    /// The header is invalid.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The bytes end before the batch does.
    #[error("the batch is truncated")]
    Truncated,
    /// The records cannot be decompressed.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
}

/// Iterates over consecutive batches and stops after the first one that cannot be read.
#[derive(Debug)]
pub struct RecordBatches<'a> {
    rest: &'a [u8],
    next_offset: Offset,
}

impl<'a> RecordBatches<'a> {
    /// The batches in `bytes`, which begin with a whole batch.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, next_offset: -1 }
    }

    fn take_batch(&mut self, bytes: &'a [u8]) -> Result<RecordBatch<'a>, BatchErrorKind> {
        let header = BatchHeader::parse_stored(bytes)?;
        self.next_offset = header.base_offset;
        let (batch, rest) =
            bytes.split_at_checked(header.size_bytes()).ok_or(BatchErrorKind::Truncated)?;
        let batch = RecordBatch::decode(&header, batch, DECOMPRESSED_BYTES_MAX)?;
        self.next_offset = header.next_offset();
        self.rest = rest;
        Ok(batch)
    }
}

impl<'a> Iterator for RecordBatches<'a> {
    type Item = Result<RecordBatch<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let bytes = std::mem::take(&mut self.rest);
        if bytes.is_empty() {
            return None;
        }
        let batch = self.take_batch(bytes);
        Some(batch.map_err(|reason| BatchError { offset: self.next_offset, reason }))
    }
}
