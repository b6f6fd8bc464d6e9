//! Decodes the batches of the metadata log and of snapshots. Only controllers write them, so
//! anything unexpected is an error.

use bytes::Bytes;
use millrace_formats::record::batch::{self, BatchHeader, HeaderError};
use millrace_formats::record::compression::DecompressError;
use millrace_formats::record::control::{ControlError, ControlRecord};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::record::records::{self, Records};
use millrace_formats::types::Offset;

use super::record::{MetadataRecord, MetadataRecordError};

/// The size limit of a decompressed batch, in bytes.
const BATCH_DECOMPRESSED_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// A batch of the metadata log cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetadataBatchError {
    /// The batch header is malformed.
    #[error("malformed batch header: {0}")]
    Header(#[from] HeaderError),
    /// The checksum does not match.
    #[error("checksum mismatch in the batch at offset {0}")]
    Checksum(Offset),
    /// The batch cannot be decompressed.
    #[error("cannot decompress the batch: {0}")]
    Decompress(#[from] DecompressError),
    /// The records in the batch are malformed.
    #[error("malformed records: {0}")]
    Records(#[from] records::RecordError),
    /// A control record cannot be decoded.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// A record has a key, headers or no value, or the offsets are not consecutive.
    #[error("the record at offset {0} does not belong in a metadata log")]
    Malformed(Offset),
    /// A metadata record cannot be decoded.
    #[error("record at offset {offset}: {error}")]
    Record {
        /// The offset of the record.
        offset: Offset,
        /// The cause.
        error: MetadataRecordError,
    },
}

/// The decoded records of a batch.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum BatchContent {
    /// Records that change the metadata.
    Data(Vec<MetadataRecord>),
    /// Records of the Raft protocol.
    Control(Vec<ControlRecord>),
}

/// Removes the first batch from `rest` and verifies its checksum. Returns `None` if the batch is
/// incomplete.
pub(super) fn take_batch<'a>(
    rest: &mut &'a [u8],
) -> Result<Option<(BatchHeader, &'a [u8])>, MetadataBatchError> {
    if rest.len() < HEADER_BYTES {
        return Ok(None);
    }
    let header = BatchHeader::parse(rest)?;
    let Some((batch, after)) = rest.split_at_checked(header.size_bytes()) else { return Ok(None) };
    let checksum = batch.split_first_chunk().map(|(head, records)| batch::checksum(head, records));
    if checksum != Some(header.crc) {
        return Err(MetadataBatchError::Checksum(header.base_offset));
    }
    *rest = after;
    Ok(Some((header, batch)))
}

pub(super) fn decode_batch(
    header: &BatchHeader,
    batch: &[u8],
) -> Result<BatchContent, MetadataBatchError> {
    let plain = records::decompress_records(header, batch, BATCH_DECOMPRESSED_BYTES_MAX)?;
    let records = Records::new(&plain, header.record_count);
    let offset_at = |delta: i32| header.base_offset.saturating_add(i64::from(delta));
    if header.record_count.saturating_sub(1) != header.last_offset_delta {
        return Err(MetadataBatchError::Malformed(header.base_offset));
    }
    let mut data = Vec::new();
    let mut control = Vec::new();
    for (delta, record) in (0..).zip(records) {
        let record = record?;
        let offset = offset_at(delta);
        if record.offset_delta != delta || !record.headers.is_empty() {
            return Err(MetadataBatchError::Malformed(offset));
        }
        if header.is_control() {
            control.push(ControlRecord::parse(&record)?);
            continue;
        }
        let (None, Some(value)) = (record.key, record.value) else {
            return Err(MetadataBatchError::Malformed(offset));
        };
        // Copied, because an image may keep slices of the record, which would pin the whole batch.
        let record = MetadataRecord::decode(Bytes::copy_from_slice(value));
        data.push(record.map_err(|error| MetadataBatchError::Record { offset, error })?);
    }
    Ok(if header.is_control() { BatchContent::Control(control) } else { BatchContent::Data(data) })
}
