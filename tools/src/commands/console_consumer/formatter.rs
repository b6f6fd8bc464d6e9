//! Formats a record like Kafka's `DefaultMessageFormatter`. Its content is not escaped.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_client::consumer::ConsumerRecord;
use millrace_client::properties::{ClientProperties, SettingError};
use millrace_formats::record::batch::TimestampType;
use serde_json::{Value, json};

use crate::commands::double::java_double;
use crate::commands::line_settings::{skip_remaining, take_switch};

/// The present and the earlier name of Kafka's class.
const CLASSES: [&str; 2] = [
    "org.apache.kafka.tools.consumer.DefaultMessageFormatter",
    "kafka.tools.DefaultMessageFormatter",
];

#[derive(Clone, Copy)]
enum Column {
    Timestamp,
    Partition,
    Offset,
    Delivery,
    Epoch,
    Headers,
    Key,
    Value,
}

/// In the order of the output, with their settings and whether they are printed by default.
const COLUMNS: [(Column, &str, bool); 8] = [
    (Column::Timestamp, "print.timestamp", false),
    (Column::Partition, "print.partition", false),
    (Column::Offset, "print.offset", false),
    (Column::Delivery, "print.delivery", false),
    (Column::Epoch, "print.epoch", false),
    (Column::Headers, "print.headers", false),
    (Column::Key, "print.key", false),
    (Column::Value, "print.value", true),
];

#[derive(Clone, Copy, Debug)]
enum Deserializer {
    String,
    Short,
    Integer,
    Long,
    Double,
}

const DESERIALIZERS: [(&str, Deserializer); 5] = [
    ("org.apache.kafka.common.serialization.StringDeserializer", Deserializer::String),
    ("org.apache.kafka.common.serialization.ShortDeserializer", Deserializer::Short),
    ("org.apache.kafka.common.serialization.IntegerDeserializer", Deserializer::Integer),
    ("org.apache.kafka.common.serialization.LongDeserializer", Deserializer::Long),
    ("org.apache.kafka.common.serialization.DoubleDeserializer", Deserializer::Double),
];

#[derive(Debug, thiserror::Error)]
#[error("the {0:?}Deserializer cannot read {1} bytes")]
pub(super) struct UndecodableRecord(Deserializer, usize);

impl Deserializer {
    fn read(self, bytes: &[u8]) -> Result<String, UndecodableRecord> {
        self.text(bytes).ok_or(UndecodableRecord(self, bytes.len()))
    }

    fn text(self, bytes: &[u8]) -> Option<String> {
        Some(match self {
            Self::String => String::from_utf8_lossy(bytes).into_owned(),
            Self::Short => i16::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Integer => i32::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Long => i64::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Double => java_double(f64::from_be_bytes(bytes.try_into().ok()?)),
        })
    }
}

pub(super) struct Formatter {
    columns: Vec<Column>,
    column_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    key_deserializer: Option<Deserializer>,
    value_deserializer: Option<Deserializer>,
    headers_deserializer: Option<Deserializer>,
}

impl Formatter {
    pub(super) fn new(
        class: Option<&str>,
        mut properties: ClientProperties,
    ) -> Result<Self, SettingError> {
        if let Some(class) = class.filter(|class| !CLASSES.contains(class)) {
            return Err(SettingError(format!(
                "--formatter {class} is not supported: use {}",
                CLASSES[0]
            )));
        }
        let mut columns = Vec::new();
        for (column, key, default) in COLUMNS {
            columns.extend(take_switch(&mut properties, key).unwrap_or(default).then_some(column));
        }
        let mut text = |key, default: &str| properties.take(key).unwrap_or_else(|| default.into());
        let formatter = Self {
            columns,
            column_separator: text("key.separator", "\t"),
            line_separator: text("line.separator", "\n"),
            headers_separator: text("headers.separator", ","),
            null_literal: text("null.literal", "null"),
            key_deserializer: properties.take_choice("key.deserializer", &DESERIALIZERS)?,
            value_deserializer: properties.take_choice("value.deserializer", &DESERIALIZERS)?,
            headers_deserializer: properties.take_choice("headers.deserializer", &DESERIALIZERS)?,
        };
        // Kafka removes a prefix such as `key.deserializer.` before a deserializer sees its settings.
        let is_encoding = |key: &str| {
            key.ends_with(".deserializer.encoding") && key.matches("deserializer").count() == 2
        };
        let encodings: Vec<_> =
            properties.remaining().filter(|key| is_encoding(key)).map(str::to_owned).collect();
        for key in encodings {
            let name = properties.take_name(&key).unwrap_or_default();
            if !name.replace('-', "").eq_ignore_ascii_case("utf8") {
                return Err(SettingError(format!("{key} is not supported, except for UTF-8")));
            }
        }
        skip_remaining(properties, |_| false).map(|()| formatter)
    }

    pub(super) fn format(
        &self,
        record: &ConsumerRecord<'_>,
        delivery_count: Option<i16>,
        line: &mut Vec<u8>,
    ) -> Result<(), UndecodableRecord> {
        for (rank, column) in self.columns.iter().enumerate() {
            match column {
                Column::Timestamp => line.extend(match record.timestamp {
                    Some((TimestampType::CreateTime, ms)) => {
                        format!("CreateTime:{ms}").into_bytes()
                    }
                    Some((TimestampType::LogAppendTime, ms)) => {
                        format!("LogAppendTime:{ms}").into_bytes()
                    }
                    None => b"NO_TIMESTAMP".to_vec(),
                }),
                Column::Partition => line.extend(format!("Partition:{}", record.partition).bytes()),
                Column::Offset => line.extend(format!("Offset:{}", record.offset).bytes()),
                Column::Delivery => match delivery_count {
                    Some(count) => line.extend(format!("Delivery:{count}").bytes()),
                    None => line.extend(b"Delivery:NOT_PRESENT"),
                },
                Column::Epoch => match record.leader_epoch {
                    Some(epoch) => line.extend(format!("Epoch:{epoch}").bytes()),
                    None => line.extend(b"Epoch:NOT_PRESENT"),
                },
                Column::Headers if record.content.headers.is_empty() => line.extend(b"NO_HEADERS"),
                Column::Headers => {
                    for (rank, (key, value)) in record.content.headers.iter().enumerate() {
                        let separator = if rank == 0 { "" } else { &self.headers_separator };
                        line.extend([separator.as_bytes(), key, b":"].concat());
                        self.push_content(value, self.headers_deserializer, line)?;
                    }
                }
                Column::Key => {
                    self.push_content(record.content.key, self.key_deserializer, line)?
                }
                Column::Value => {
                    self.push_content(record.content.value, self.value_deserializer, line)?
                }
            }
            let is_last = rank + 1 == self.columns.len();
            line.extend_from_slice(
                if is_last { &self.line_separator } else { &self.column_separator }.as_bytes(),
            );
        }
        Ok(())
    }

    /// Has every part of the record. Without a deserializer, content that is not UTF-8 is an object with the field `base64`.
    pub(super) fn to_json(
        &self,
        topic: &str,
        record: &ConsumerRecord<'_>,
    ) -> Result<Value, UndecodableRecord> {
        let content = |bytes: Option<&[u8]>, deserializer: Option<Deserializer>| {
            let Some(bytes) = bytes else { return Ok(Value::Null) };
            Ok(match (deserializer, str::from_utf8(bytes)) {
                (Some(deserializer), _) => deserializer.read(bytes)?.into(),
                (None, Ok(text)) => text.into(),
                (None, Err(_)) => json!({"base64": STANDARD.encode(bytes)}),
            })
        };
        let headers = record.content.headers.iter().map(|(key, value)| {
            Ok(json!({"key": content(Some(key), None)?, "value": content(value, self.headers_deserializer)?}))
        });
        Ok(json!({
            "topic": topic,
            "partition": record.partition,
            "offset": record.offset,
            "timestamp": record.timestamp.map(|(_, ms)| ms),
            "timestamp_type": record.timestamp.map(|(kind, _)| format!("{kind:?}")),
            "key": content(record.content.key, self.key_deserializer)?,
            "value": content(record.content.value, self.value_deserializer)?,
            "headers": headers.collect::<Result<Value, UndecodableRecord>>()?,
        }))
    }

    fn push_content(
        &self,
        content: Option<&[u8]>,
        deserializer: Option<Deserializer>,
        line: &mut Vec<u8>,
    ) -> Result<(), UndecodableRecord> {
        match (content, deserializer) {
            (None, _) => line.extend_from_slice(self.null_literal.as_bytes()),
            (Some(bytes), None) => line.extend_from_slice(bytes),
            (Some(bytes), Some(deserializer)) => line.extend(deserializer.read(bytes)?.bytes()),
        }
        Ok(())
    }
}
