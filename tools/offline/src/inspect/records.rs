//! Prints records. Records of internal topics are decoded.

use std::io::{self, Write};

use bytes::Bytes;
use millrace_config::describe::is_sensitive;
use millrace_coordinators::group::record::{GroupRecord, decode};
use millrace_coordinators::share::coordinator::record as share_record;
use millrace_coordinators::transaction::record as transaction_record;
use millrace_engine::log::file_names::METADATA_TOPIC;
use millrace_engine::log::scan::ScannedBatch;
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::control::ControlRecord;
use millrace_formats::record::records::Record;
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::record::MetadataRecord;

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
                "__share_group_state" => format_share_record(&record),
                _ => format_copied_secret(&record).unwrap_or_else(|| format_record(&record)),
            }
        };
        writeln!(out, "    {offset}: {text}")?;
    }
    Ok(())
}

fn format_metadata_record(record: &Record<'_>) -> String {
    let value = Bytes::copy_from_slice(record.value.unwrap_or_default());
    match MetadataRecord::decode(value) {
        Ok(record) => format!("{:?}", without_secrets(record)),
        Err(error) => error.to_string(),
    }
}

/// A copy of a metadata segment can be in any directory, so records with secrets are recognized by their content.
fn format_copied_secret(record: &Record<'_>) -> Option<String> {
    let value = record.value.filter(|_| record.key.is_none())?;
    let decoded = MetadataRecord::decode(Bytes::copy_from_slice(value)).ok()?;
    let shown = without_secrets(decoded.clone());
    (shown != decoded).then(|| format!("{shown:?}"))
}

/// Hides what the broker never shows to a client.
fn without_secrets(mut record: MetadataRecord) -> MetadataRecord {
    const HIDDEN: &str = "[hidden]";
    match &mut record {
        MetadataRecord::UserScramCredential(user) => {
            for secret in [&mut user.salt, &mut user.stored_key, &mut user.server_key] {
                *secret = Bytes::from_static(HIDDEN.as_bytes());
            }
        }
        MetadataRecord::Config(config)
            if ResourceKind(config.resource_type) == ResourceKind::BROKER
                && config.value.is_some()
                && is_sensitive(&config.name) =>
        {
            config.value = Some(HIDDEN.into());
        }
        _ => {}
    }
    record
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

fn format_share_record(record: &Record<'_>) -> String {
    match share_record::decode(record.key, record.value) {
        Some(record) => format!("{record:?}"),
        None => format!("a malformed record: {}", format_record(record)),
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

#[cfg(test)]
mod tests {
    use millrace_formats::record::builder::{BatchOptions, single_record};
    use millrace_metadata::record::{Config, UserScramCredential};

    use super::*;

    fn printed(record: impl Into<MetadataRecord>) -> String {
        let value = record.into().encode(0).unwrap();
        let batch = single_record(BatchOptions::default(), 0, None, Some(&value)).unwrap();
        let header = millrace_formats::record::batch::BatchHeader::parse(&batch).unwrap();
        let batch = RecordBatch::decode(&header, &batch, DECOMPRESSED_BYTES_MAX).unwrap();
        let record = batch.records().next().unwrap().unwrap();
        let text = format_metadata_record(&record);
        assert_eq!(format_copied_secret(&record), text.contains("[hidden]").then(|| text.clone()));
        text
    }

    #[test]
    fn secrets_in_the_metadata_are_hidden() {
        let secret = || Bytes::from_static(b"hunter2");
        let user = printed(UserScramCredential {
            name: "alice".into(),
            salt: secret(),
            stored_key: secret(),
            server_key: secret(),
            ..Default::default()
        });
        assert!(user.contains("alice") && !user.contains("hunter2"), "{user}");
        for (kind, name, is_shown) in [
            (ResourceKind::BROKER, "listener.name.a.ssl.keystore.password", false),
            (ResourceKind::BROKER, "listener.name.a.plain.sasl.jaas.config", false),
            (ResourceKind::BROKER, "listener.name.a.ssl.keystore.location", true),
            (ResourceKind::TOPIC, "cleanup.policy", true),
        ] {
            let (name, value) = (name.into(), Some("hunter2".into()));
            let text = printed(Config { resource_type: kind.0, name, value, ..Default::default() });
            assert_eq!(text.contains("hunter2"), is_shown, "{text}");
        }
    }
}
