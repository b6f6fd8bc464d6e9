//! Prints records. Records of internal topics are decoded.

use std::io::{self, Write};

use bytes::Bytes;
use millrace_engine::group::record::{GroupRecord, decode};
use millrace_engine::log::file_names::METADATA_TOPIC;
use millrace_engine::log::scan::ScannedBatch;
use millrace_engine::metadata::record::MetadataRecord;
use millrace_engine::record::batches::RecordBatch;
use millrace_engine::record::control::ControlRecord;
use millrace_engine::record::records::Record;
use millrace_engine::transaction::record as transaction_record;

use crate::quantity::quantity;

/// Maximum size of a decompressed batch in bytes.
const DECOMPRESSED_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Maximum number of bytes to print of a key or value.
const PRINTED_BYTES_MAX: usize = 120;

pub(super) fn print(batch: &ScannedBatch<'_>, topic: &str, out: &mut dyn Write) -> io::Result<()> {
    let decoded = match RecordBatch::decode(batch.header, batch.bytes, DECOMPRESSED_BYTES_MAX) {
        Ok(decoded) => decoded,
        Err(error) => return writeln!(out, "    {error}"),
    };
    let header = decoded.header;
    for record in decoded.records() {
        let record = match record {
            Ok(record) => record,
            Err(error) => return writeln!(out, "    {error}"),
        };
        let offset = header.base_offset + i64::from(record.offset_delta);
        let text = if header.is_control() {
            match ControlRecord::parse(&record) {
                Ok(control) => format!("{control:?}"),
                Err(error) => error.to_string(),
            }
        } else {
            match topic {
                METADATA_TOPIC => format_metadata_record(&record),
                "__consumer_offsets" => format_group_record(&record),
                "__transaction_state" => format_transaction_record(&record),
                _ => format_record(&record),
            }
        };
        writeln!(out, "    {offset}: {text}")?;
    }
    Ok(())
}

fn format_metadata_record(record: &Record<'_>) -> String {
    let value = Bytes::copy_from_slice(record.value.unwrap_or_default());
    match MetadataRecord::decode(value) {
        Ok(record) => format!("{record:?}"),
        Err(error) => error.to_string(),
    }
}

fn format_group_record(record: &Record<'_>) -> String {
    let bytes = |part: Option<&[u8]>| part.map(Bytes::copy_from_slice);
    match decode(bytes(record.key).as_ref(), bytes(record.value).as_ref()) {
        Ok(GroupRecord::Unknown(kind)) => format!("a record of type {kind}"),
        Ok(record) => format!("{record:?}"),
        Err(error) => error.to_string(),
    }
}

fn format_transaction_record(record: &Record<'_>) -> String {
    match transaction_record::decode(record.key.unwrap_or_default(), record.value) {
        Ok(record) => format!("{record:?}"),
        Err(error) => error.to_string(),
    }
}

fn format_record(record: &Record<'_>) -> String {
    let headers = record.headers.iter().count();
    let headers = match headers {
        0 => String::new(),
        count => format!(", {}", quantity(count, "header")),
    };
    format!("key {}, value {}{headers}", format_bytes(record.key), format_bytes(record.value))
}

/// Formats bytes as text, with escapes where they are not printable.
fn format_bytes(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "null".to_owned() };
    let cut = bytes.get(..PRINTED_BYTES_MAX).unwrap_or(bytes);
    let text = String::from_utf8_lossy(cut);
    let more = if cut.len() < bytes.len() { "..." } else { "" };
    format!("{text:?}{more} ({})", quantity(bytes.len(), "byte"))
}
