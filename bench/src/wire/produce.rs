//! Encodes Produce requests and decodes their responses, versions 3 to 12.

use super::key;
use super::reader::{Malformed, Reader};
use super::writer::Writer;

/// Version 13 identifies topics by id.
pub const VERSIONS: (i16, i16) = (3, 12);

const FLEXIBLE_VERSION_MIN: i16 = 9;

/// The fields that all Produce requests of a run have in common.
#[derive(Clone, Debug)]
pub struct ProduceCodec {
    pub version: i16,
    /// -1 (all), 0 or 1.
    pub acks: i16,
    /// Broker-side timeout, milliseconds.
    pub timeout_ms: i32,
    pub topic: String,
}

impl ProduceCodec {
    fn is_flexible(&self) -> bool {
        self.version >= FLEXIBLE_VERSION_MIN
    }

    /// Writes everything before the first partition. Exactly `partitions` partitions must follow.
    pub fn begin_request(
        &self,
        correlation: i32,
        transactional_id: Option<&str>,
        partitions: usize,
        out: &mut Vec<u8>,
    ) {
        let mut writer =
            Writer::request(out, key::PRODUCE, self.version, correlation, self.is_flexible());
        match transactional_id {
            Some(id) => writer.string(id),
            None => writer.null_string(),
        }
        writer.i16(self.acks);
        writer.i32(self.timeout_ms);
        writer.array_len(1);
        writer.string(&self.topic);
        writer.array_len(partitions);
    }

    /// Writes the fields before the records of a partition.
    pub fn begin_partition(&self, partition: i32, record_bytes: usize, out: &mut Vec<u8>) {
        let mut writer = Writer::append_to(out, self.is_flexible());
        writer.i32(partition);
        writer.records_len(record_bytes);
    }

    /// Writes the fields after the records of a partition.
    pub fn end_partition(&self, out: &mut Vec<u8>) {
        Writer::append_to(out, self.is_flexible()).empty_tagged_fields();
    }

    /// Writes the fields after the last partition.
    pub fn end_request(&self, out: &mut Vec<u8>) {
        let mut writer = Writer::append_to(out, self.is_flexible());
        writer.empty_tagged_fields(); // topic
        writer.empty_tagged_fields(); // request
    }

    /// Calls `on_partition` with partition, error code and base offset of each partition. Returns the correlation id.
    pub fn decode_response(
        &self,
        frame: &[u8],
        mut on_partition: impl FnMut(i32, i16, i64),
    ) -> Result<i32, Malformed> {
        let (correlation, mut reader) =
            Reader::response(frame, self.is_flexible(), self.is_flexible())?;
        for _ in 0..reader.array_len()? {
            reader.skip_string()?;
            for _ in 0..reader.array_len()? {
                let partition = reader.i32()?;
                let error = reader.i16()?;
                let base_offset = reader.i64()?;
                reader.i64()?; // log append time
                if self.version >= 5 {
                    reader.i64()?; // log start offset
                }
                if self.version >= 8 {
                    for _ in 0..reader.array_len()? {
                        reader.i32()?;
                        reader.skip_string()?;
                        reader.skip_tagged_fields()?;
                    }
                    reader.skip_string()?; // error message
                }
                reader.skip_tagged_fields()?;
                on_partition(partition, error, base_offset);
            }
            reader.skip_tagged_fields()?;
        }
        Ok(correlation)
    }
}
