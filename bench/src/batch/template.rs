//! Batches of records that all have the same size and no keys. One full batch is encoded, and every smaller batch is a
//! prefix of it.

use std::cell::OnceCell;
use std::rc::Rc;

use millrace_formats::record::crc::CrcShift;

use super::HEADER_BYTES;
use super::encoded_batch::{EncodedBatch, EncodedRecords};
use super::payload::{self, Prng};
use super::record;
use super::record_spec::RecordSpec;

pub struct BatchTemplate {
    spec: RecordSpec,
    records: Rc<[u8]>,
    value_size: usize,
    /// Bytes at the front of `records` that change with the stamp.
    mutable_bytes: usize,
    /// `prefixes[n - 1]` describes the first `n` records.
    prefixes: Vec<Prefix>,
}

struct Prefix {
    /// End of the last record.
    end: usize,
    /// CRC-32C of the bytes after the mutable part.
    crc: u32,
    batch: OnceCell<Rc<EncodedBatch>>,
}

impl BatchTemplate {
    /// Encodes a full batch of values of `value_size` bytes.
    pub fn new(spec: &RecordSpec, value_size: usize, prng: &mut Prng) -> Self {
        let mut encoded = EncodedRecords::default();
        let mut prefixes: Vec<Prefix> = Vec::new();
        let mut value = Vec::new();
        while encoded.count < spec.batch_records.max(1) {
            let record_len = record::encoded_len(encoded.count as i32, None, value_size);
            let batch_len = HEADER_BYTES + encoded.records.len() + record_len;
            if encoded.count > 0 && batch_len > spec.batch_bytes {
                break;
            }
            value.clear();
            payload::append_payload(spec.payload, value_size, prng, &mut value);
            encoded.push(None, &value, spec.has_stamps());
            let (start, crc) =
                prefixes.last().map_or((encoded.mutable_bytes, 0), |last| (last.end, last.crc));
            let end = encoded.records.len();
            let crc = crc32c::crc32c_append(crc, &encoded.records[start..]);
            prefixes.push(Prefix { end, crc, batch: OnceCell::new() });
        }
        let EncodedRecords { records, mutable_bytes, .. } = encoded;
        Self { spec: spec.clone(), records: records.into(), value_size, mutable_bytes, prefixes }
    }

    /// At least one.
    pub fn full_batch_records(&self) -> usize {
        self.prefixes.len()
    }

    /// The batch of the first `count` records, which must be between 1 and `full_batch_records()`.
    pub fn batch(&self, count: usize) -> Rc<EncodedBatch> {
        let prefix = &self.prefixes[count - 1];
        Rc::clone(prefix.batch.get_or_init(|| Rc::new(self.encode_prefix(count, prefix))))
    }

    fn encode_prefix(&self, count: usize, prefix: &Prefix) -> EncodedBatch {
        let value_bytes = (count * self.value_size) as u64;
        if self.spec.is_compressed() {
            let records = self.records[..prefix.end].to_vec();
            return EncodedBatch::new(
                EncodedRecords { records, count, value_bytes, mutable_bytes: 0 },
                self.spec.compression,
            );
        }
        EncodedBatch {
            bytes: Rc::clone(&self.records),
            mutable_bytes: self.mutable_bytes,
            records_end: prefix.end,
            count,
            value_bytes,
            crc: prefix.crc,
            crc_shift: CrcShift::for_len(prefix.end - self.mutable_bytes),
            compression: self.spec.compression,
        }
    }
}
