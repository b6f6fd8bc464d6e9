//! Writes a batch from the records of another one. They are compressed as a stream, so there is no second uncompressed copy.

use std::io::{self, BufWriter, Write};

use super::batch::{BatchHeader, TimestampType};
use super::builder::{body_bytes, write_header};
use super::compression::{CompressError, DecompressError, XERIAL_BLOCK_BYTES, compress_stream};
use super::layout::{HEADER_BYTES, PREFIX_BYTES};
use super::recompress::RecompressError;
use super::records::Record;
use super::varint::{put_varint, put_varlong, varlong_bytes};
use crate::types::TimestampMs;

/// The timestamp of a record of the batch with this header.
pub(super) fn timestamp_of(header: &BatchHeader, record: &Record<'_>) -> TimestampMs {
    match header.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp,
        TimestampType::CreateTime => header.base_timestamp.wrapping_add(record.timestamp_delta),
    }
}

/// Appends a batch to `out`, and returns its header. That is `header` with the new size and number of records.
pub(super) fn write_batch<'a>(
    header: &BatchHeader,
    level: Option<i32>,
    mut records: impl Iterator<Item = Record<'a>> + Clone,
    out: &mut Vec<u8>,
) -> Result<BatchHeader, RecompressError> {
    let to_i32 = |number: usize| i32::try_from(number).map_err(|_| RecompressError::TooLarge);
    let codec = header.compression_type().ok_or(DecompressError::Malformed)?;
    let (mut count, mut plain_bytes) = (0, 0);
    for length in records.clone().map(|record| length_of(&record)) {
        count += 1;
        plain_bytes += varlong_bytes(length as i64) + length;
    }
    to_i32(HEADER_BYTES + plain_bytes)?;
    let start = out.len();
    out.resize(start + HEADER_BYTES, 0);
    let written = compress_stream(codec, level, plain_bytes, out, |encoder| {
        let out = BufWriter::with_capacity(XERIAL_BLOCK_BYTES.min(plain_bytes), encoder);
        let mut writer = RecordWriter { out, varints: Vec::new() };
        records.try_for_each(|record| writer.write(&record))?;
        writer.out.into_inner().map(drop).map_err(io::IntoInnerError::into_error)
    });
    written.map_err(|_| CompressError(codec))?;
    let batch = out.get_mut(start..).unwrap_or_default();
    let (batch_length, record_count) = (to_i32(batch.len() - PREFIX_BYTES)?, to_i32(count)?);
    let header = BatchHeader { batch_length, record_count, ..*header };
    write_header(&header, batch);
    Ok(header)
}

fn length_of(record: &Record<'_>) -> usize {
    let Record { timestamp_delta, offset_delta, key, value, headers } = *record;
    body_bytes(timestamp_delta, offset_delta, key, value, headers.iter())
}

struct RecordWriter<W> {
    out: W,
    /// The numbers since the last byte string, which have not been written yet.
    varints: Vec<u8>,
}

impl<W: Write> RecordWriter<W> {
    fn write(&mut self, record: &Record<'_>) -> io::Result<()> {
        put_varlong(&mut self.varints, length_of(record) as i64);
        self.varints.push(0);
        put_varlong(&mut self.varints, record.timestamp_delta);
        put_varint(&mut self.varints, record.offset_delta);
        self.write_bytes(record.key)?;
        self.write_bytes(record.value)?;
        put_varlong(&mut self.varints, record.headers.len() as i64);
        for (name, content) in record.headers.iter() {
            self.write_bytes(Some(name))?;
            self.write_bytes(content)?;
        }
        self.write_varints()
    }

    fn write_bytes(&mut self, bytes: Option<&[u8]>) -> io::Result<()> {
        put_varlong(&mut self.varints, bytes.map_or(-1, |bytes| bytes.len() as i64));
        self.write_varints()?;
        self.out.write_all(bytes.unwrap_or_default())
    }

    fn write_varints(&mut self) -> io::Result<()> {
        self.out.write_all(&self.varints)?;
        self.varints.clear();
        Ok(())
    }
}
