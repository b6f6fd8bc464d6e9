//! Checkpoint files with one offset for each partition: Kafka's, which name topics, and this broker's own, which
//! identify logs.
//!
//! A name can be reused by another topic, and a log can be truncated. An offset of the earlier log must not be applied
//! to the later one, so this broker's files say which log an offset belongs to.

use std::collections::BTreeMap;
use std::fmt::Write;

use millrace_formats::types::{LogId, Offset, TopicPartition};

use super::text_file::{TextFileError, format_header, parse_entry_lines};

/// Kafka's file of recovery points: offsets below which a partition is flushed. In each log directory.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// Kafka's file of log start offsets that differ from the first segment's base offset. In each log directory.
pub const LOG_START_OFFSETS: &str = "log-start-offset-checkpoint";
/// Kafka's file of high watermarks. In each log directory.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// Kafka's file of the offsets up to which compacted partitions are clean. In each log directory.
pub const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";

const VERSION: i32 = 0;

/// An entry of one of Kafka's files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionOffset {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// The offset.
    pub offset: Offset,
}

/// Offsets of partitions whose log is identified.
pub type LogOffsets = BTreeMap<LogId, Offset>;

/// Formats one of Kafka's files.
#[must_use]
pub fn format_offsets(offsets: &[PartitionOffset]) -> String {
    let mut text = format_header(VERSION, offsets.len());
    for entry in offsets {
        // Writing to a string cannot fail.
        writeln!(text, "{} {} {}", entry.topic, entry.partition, entry.offset).unwrap_or_default();
    }
    text
}

/// Parses one of Kafka's files.
///
/// # Errors
/// If the text is malformed.
pub fn parse_offsets(text: &str) -> Result<Vec<PartitionOffset>, TextFileError> {
    parse_entries(text, |mut fields| {
        let topic = fields.next()?.to_owned();
        let partition = fields.next()?.parse().ok()?;
        let offset = fields.next()?.parse().ok()?;
        fields.next().is_none().then_some(PartitionOffset { topic, partition, offset })
    })
}

/// Formats one of this broker's files: topic id, partition, generation and offset in each line.
#[must_use]
pub fn format_log_offsets(offsets: &LogOffsets) -> String {
    let mut text = format_header(VERSION, offsets.len());
    for (LogId { partition: TopicPartition { topic_id, partition }, generation }, offset) in offsets
    {
        writeln!(text, "{topic_id} {partition} {generation} {offset}").unwrap_or_default();
    }
    text
}

/// Parses one of this broker's files.
///
/// # Errors
/// If the text is malformed.
pub fn parse_log_offsets(text: &str) -> Result<LogOffsets, TextFileError> {
    let entries = parse_entries(text, |mut fields| {
        let topic_id = fields.next()?.parse().ok()?;
        let partition = TopicPartition { topic_id, partition: fields.next()?.parse().ok()? };
        let log = LogId { partition, generation: fields.next()?.parse().ok()? };
        let offset = fields.next()?.parse().ok()?;
        fields.next().is_none().then_some((log, offset))
    })?;
    Ok(entries.into_iter().collect())
}

fn parse_entries<T>(
    text: &str,
    parse: impl Fn(std::str::SplitWhitespace<'_>) -> Option<T>,
) -> Result<Vec<T>, TextFileError> {
    parse_entry_lines(text, VERSION)?
        .into_iter()
        .map(|(number, line)| {
            parse(line.split_whitespace()).ok_or(TextFileError::MalformedLine(number))
        })
        .collect()
}

/// Adds offsets to others. Where both have one for the same log, the larger one wins.
pub fn merge_offsets(known: &mut LogOffsets, more: LogOffsets) {
    for (log, offset) in more {
        let known = known.entry(log).or_insert(offset);
        *known = offset.max(*known);
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Uuid;

    use super::*;
    use crate::log::text_file::{verify_checksum, with_checksum};

    #[test]
    fn offsets_have_the_format_of_kafka() {
        let offsets = vec![
            PartitionOffset { topic: "orders".to_owned(), partition: 0, offset: 17 },
            PartitionOffset { topic: "a.b_c-d".to_owned(), partition: 12, offset: 0 },
        ];
        let text = "0\n2\norders 0 17\na.b_c-d 12 0\n";
        assert_eq!(format_offsets(&offsets), text);
        assert_eq!(parse_offsets(text), Ok(offsets));
        assert_eq!(parse_offsets(""), Ok(vec![]));
        assert_eq!(parse_offsets("0\n"), Ok(vec![]));
        assert_eq!(parse_offsets("0\n1\nt  1\t5\n").map(|o| o.len()), Ok(1));
    }

    #[test]
    fn offsets_of_logs_round_trip() {
        let log = |generation| LogId {
            partition: TopicPartition { topic_id: Uuid(7), partition: 3 },
            generation,
        };
        let offsets = LogOffsets::from([(log(1), 5), (log(u32::MAX), 4)]);
        let text = "0\n2\nAAAAAAAAAAAAAAAAAAAABw 3 1 5\nAAAAAAAAAAAAAAAAAAAABw 3 4294967295 4\n";
        assert_eq!(format_log_offsets(&offsets), text);
        assert_eq!(parse_log_offsets(text), Ok(offsets));
        for bad in ["orders 0 1 5", "AAAAAAAAAAAAAAAAAAAABw 0 5", "AAAAAAAAAAAAAAAAAAAABw 0 -1 5"] {
            let text = format!("0\n1\n{bad}\n");
            assert_eq!(parse_log_offsets(&text), Err(TextFileError::MalformedLine(3)), "{bad}");
        }
    }

    #[test]
    fn every_flipped_bit_in_a_file_with_a_checksum_is_detected() {
        let text = "0\n2\norders 0 17\na.b_c-d 12 0\n";
        let whole = with_checksum(text.to_owned());
        assert_eq!(verify_checksum(&whole), Ok(text));
        assert_eq!(verify_checksum(text), Ok(text), "Kafka's files have no checksum");
        for bit in 0..whole.len() * 8 {
            let mut bytes = whole.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let text = String::from_utf8_lossy(&bytes).into_owned();
            assert!(verify_checksum(&text).and_then(parse_offsets).is_err(), "bit {bit}: {text}");
        }
    }

    #[test]
    fn malformed_files_are_rejected_with_the_reason() {
        let count = |declared: &str, found| TextFileError::CountMismatch {
            declared: declared.to_owned(),
            found,
        };
        for (text, error) in [
            ("0\n2\nt 0 1\n", count("2", 1)),
            ("0\nx\n", count("x", 0)),
            ("0\n99999999999999999999\n", count("99999999999999999999", 0)),
            ("0\n1\nt 0\n", TextFileError::MalformedLine(3)),
            ("0\n1\nt 0 1 2\n", TextFileError::MalformedLine(3)),
            ("0\n2\nt 0 1\nt x 1\n", TextFileError::MalformedLine(4)),
        ] {
            assert_eq!(parse_offsets(text), Err(error), "{text:?}");
        }
        assert!(matches!(parse_offsets("7\n0\n"), Err(TextFileError::UnsupportedVersion { .. })));
        assert!(matches!(parse_offsets("\0\0\0"), Err(TextFileError::UnsupportedVersion { .. })));
    }
}
