//! A batch that is encoded once and sent many times. Only its header and the stamp in its first record change.
//!
//! Compressed batches have no stamp, because it would be part of the compressed data. The load generator therefore
//! spends no CPU on compression, unlike a real client.

use std::ops::Range;
use std::rc::Rc;

use millrace_formats::record::crc::CrcShift;

use super::compression::CompressionType;
use super::header::BatchHeader;
use super::record;
use super::stamp::{STAMP_BYTES, Stamp};
use super::{CRC_COVERAGE_START, CRC_OFFSET, HEADER_BYTES};

const TRANSACTIONAL_ATTRIBUTE: u8 = 0x10;

/// The fields that differ each time a batch is sent.
#[derive(Clone, Copy, Debug)]
pub struct VariableFields {
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// -1 for none.
    pub producer_id: i64,
    /// -1 for none.
    pub producer_epoch: i16,
    /// -1 for none.
    pub base_sequence: i32,
    pub is_transactional: bool,
    pub stamp: Stamp,
}

#[derive(Clone, Debug, Default)]
pub struct EncodedRecords {
    pub records: Vec<u8>,
    pub count: usize,
    pub value_bytes: u64,
    /// Length of the prefix that changes with the stamp. Zero without a stamp.
    pub mutable_bytes: usize,
}

impl EncodedRecords {
    /// Appends a record. With `stamped`, the first value of the batch starts with a stamp.
    pub fn push(&mut self, key: Option<&[u8]>, value: &[u8], stamped: bool) {
        record::encode_record(self.count as i32, key, value, &mut self.records);
        if stamped && self.count == 0 {
            // The value is followed by one byte, the number of record headers.
            self.mutable_bytes = self.records.len() - 1 - value.len() + STAMP_BYTES;
        }
        self.count += 1;
        self.value_bytes += value.len() as u64;
    }
}

#[derive(Clone, Debug)]
pub struct EncodedBatch {
    /// The encoded records, possibly compressed. Other batches may share them.
    pub bytes: Rc<[u8]>,
    /// Length of the prefix that changes with the stamp. Zero without a stamp.
    pub mutable_bytes: usize,
    pub records_end: usize,
    pub count: usize,
    pub value_bytes: u64,
    /// CRC-32C of the part that never changes.
    pub crc: u32,
    /// Combines the CRC of the preceding bytes with `crc`.
    pub crc_shift: CrcShift,
    pub compression: CompressionType,
}

impl EncodedBatch {
    pub fn new(encoded: EncodedRecords, compression: CompressionType) -> Self {
        let EncodedRecords { records, count, value_bytes, mutable_bytes } = encoded;
        let bytes: Rc<[u8]> = match compression {
            CompressionType::None => records.into(),
            _ => compress(compression, &records).into(),
        };
        let (records_end, crc) = (bytes.len(), crc32c::crc32c(&bytes[mutable_bytes..]));
        let crc_shift = CrcShift::for_len(records_end - mutable_bytes);
        Self { bytes, mutable_bytes, records_end, count, value_bytes, crc, crc_shift, compression }
    }

    /// Size of the batch including its header.
    pub fn batch_bytes(&self) -> usize {
        HEADER_BYTES + self.records_end
    }

    /// Appends the header and the prefix that changes. The bytes in `immutable_range()` follow them.
    pub fn write_mutable_prefix(&self, fields: &VariableFields, out: &mut Vec<u8>) {
        let start = out.len();
        let header = BatchHeader {
            timestamp_ms: fields.timestamp_ms,
            producer_id: fields.producer_id,
            producer_epoch: fields.producer_epoch,
            base_sequence: fields.base_sequence,
            count: self.count as i32,
            attributes: self.compression.attribute_bits()
                | if fields.is_transactional { TRANSACTIONAL_ATTRIBUTE } else { 0 },
        };
        out.extend_from_slice(&header.encode(self.records_end));
        out.extend_from_slice(&self.bytes[..self.mutable_bytes]);
        if self.mutable_bytes > 0 {
            let at = out.len() - STAMP_BYTES;
            out[at..].copy_from_slice(&fields.stamp.encode());
        }
        let crc =
            self.crc_shift.combine(crc32c::crc32c(&out[start + CRC_COVERAGE_START..]), self.crc);
        out[start + CRC_OFFSET..start + CRC_COVERAGE_START].copy_from_slice(&crc.to_be_bytes());
    }

    pub fn immutable_range(&self) -> Range<usize> {
        self.mutable_bytes..self.records_end
    }
}

/// Compression into memory fails only if memory cannot be allocated.
fn compress(codec: CompressionType, records: &[u8]) -> Vec<u8> {
    codec.compress(records).unwrap_or_else(|error| panic!("cannot compress: {error}"))
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub const FIELDS: VariableFields = VariableFields {
        timestamp_ms: 1_700_000_000_000,
        producer_id: 7,
        producer_epoch: 1,
        base_sequence: 40,
        is_transactional: false,
        stamp: Stamp { run_id: 9, producer: 3, first_number: 40, scheduled_ns: 123_456_789 },
    };

    /// All bytes of a batch.
    pub fn to_bytes(batch: &EncodedBatch) -> Vec<u8> {
        let mut out = Vec::new();
        batch.write_mutable_prefix(&FIELDS, &mut out);
        out.extend_from_slice(&batch.bytes[batch.immutable_range()]);
        out
    }
}
