//! A record as the API returns it. No other code copies the contents of a record into a response.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_client::consumer::ConsumerRecord;
use millrace_formats::record::batch::{BatchHeader, TimestampType};
use millrace_formats::record::compression::CompressionType;
use serde::Serialize;

/// The most that a batch is decompressed to, and the most that is returned of one record.
pub(super) const BATCH_BYTES_MAX: usize = 32 << 20;

/// How much of a record is returned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Only sizes.
    Hidden,
    /// The beginning of each part.
    Brief,
    Whole,
}

/// What has become of the transaction of a record.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Transaction {
    Committed,
    Aborted,
    Open,
    /// It lies behind the start of an open transaction, and its marker, if any, was not read.
    Unknown,
}

/// A key, a value, or the name or the value of a header.
#[derive(Serialize)]
pub(crate) struct Part {
    size: usize,
    base64: Option<String>,
}

#[derive(Serialize)]
struct Header {
    name: Part,
    value: Option<Part>,
}

#[derive(Default, Serialize)]
pub(crate) struct Row {
    pub(super) partition: i32,
    pub(crate) offset: i64,
    timestamp_ms: Option<i64>,
    is_append_time: bool,
    compression: Option<&'static str>,
    producer_id: Option<i64>,
    pub(super) transaction: Option<Transaction>,
    pub(crate) key: Option<Part>,
    pub(crate) value: Option<Part>,
    headers: Vec<Header>,
    header_count: usize,
    is_truncated: bool,
    /// Set in a row that stands for a batch that cannot be read.
    pub(super) problem: Option<String>,
}

impl Part {
    /// The id at the start of Confluent's wire format.
    pub(crate) fn schema_id(&self) -> Option<i32> {
        match STANDARD.decode(self.base64.as_ref()?.get(..8)?).ok()?[..] {
            [0, a, b, c, d, ..] => Some(i32::from_be_bytes([a, b, c, d])).filter(|id| *id > 0),
            _ => None,
        }
    }
}

impl Row {
    /// Has only what the header of the batch says.
    pub(super) fn of_batch(partition: i32, offset: i64, header: &BatchHeader) -> Self {
        Self {
            partition,
            offset,
            timestamp_ms: Some(header.max_timestamp).filter(|time| *time >= 0),
            is_append_time: header.timestamp_type() == TimestampType::LogAppendTime,
            compression: header.compression_type().map(|codec| match codec {
                CompressionType::None => "none",
                CompressionType::Gzip => "gzip",
                CompressionType::Snappy => "snappy",
                CompressionType::Lz4 => "lz4",
                CompressionType::Zstd => "zstd",
            }),
            producer_id: header.has_producer_id().then_some(header.producer_id),
            ..Self::default()
        }
    }

    pub(super) fn new(record: &ConsumerRecord<'_>, header: &BatchHeader, detail: Detail) -> Self {
        let (mut bytes_left, part_bytes_max, headers_max) = match detail {
            Detail::Hidden => (0, 0, 0),
            Detail::Brief => (8 << 10, 4 << 10, 32),
            Detail::Whole => (BATCH_BYTES_MAX, BATCH_BYTES_MAX, 10_000),
        };
        let content = &record.content;
        let mut is_truncated = content.headers.len() > headers_max;
        let mut part = |bytes: &[u8]| {
            let shown = &bytes[..bytes.len().min(part_bytes_max).min(bytes_left)];
            bytes_left -= shown.len();
            is_truncated |= shown.len() < bytes.len();
            let base64 = (detail != Detail::Hidden).then(|| STANDARD.encode(shown));
            Part { size: bytes.len(), base64 }
        };
        let (key, value) = (content.key.map(&mut part), content.value.map(&mut part));
        let mut headers = Vec::new();
        for (name, value) in content.headers.iter().take(headers_max) {
            headers.push(Header { name: part(name), value: value.map(&mut part) });
        }
        Self {
            timestamp_ms: record.timestamp.map(|(_, time)| time).filter(|time| *time >= 0),
            key,
            value,
            headers,
            header_count: content.headers.len(),
            is_truncated: is_truncated && detail != Detail::Hidden,
            ..Self::of_batch(record.partition, record.offset, header)
        }
    }
}
