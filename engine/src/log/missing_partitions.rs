//! `millrace-missing-partitions`: the partitions of a log directory whose records were missing at the last start.
//!
//! Checkpoints and the write-ahead log show that a partition had records, but they are replaced while the broker runs. This file
//! preserves what they showed until the records are back or their loss is accepted.

use std::fmt::Write;

use millrace_formats::types::{LogId, Offset, TopicPartition};

use super::file_names::{DirectoryKind, PartitionDirectoryName, directory_name};
use super::text_file::{
    TextFileError, format_header, parse_entry_lines, verify_checksum, with_checksum,
};

/// Name of the file, in each log directory with missing partitions.
pub const MISSING_PARTITIONS: &str = "millrace-missing-partitions";

const VERSION: i32 = 0;

/// A partition whose directory, or all of whose segments, are missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingPartition {
    /// The topic's name.
    pub topic: String,
    /// The log that is missing.
    pub log: LogId,
    /// The offset that it had at least reached.
    pub end_offset: Offset,
}

impl MissingPartition {
    /// The name of the partition's directory.
    #[must_use]
    pub fn directory_name(&self) -> String {
        directory_name(&self.topic, self.log.partition.partition)
    }
}

/// Formats the file: directory name, topic id, generation and end offset in each line.
#[must_use]
pub fn format_missing_partitions(partitions: &[MissingPartition]) -> String {
    let mut text = format_header(VERSION, partitions.len());
    for missing in partitions {
        let LogId { partition: TopicPartition { topic_id, .. }, generation } = missing.log;
        let (name, end_offset) = (missing.directory_name(), missing.end_offset);
        writeln!(text, "{name} {topic_id} {generation} {end_offset}").unwrap_or_default();
    }
    with_checksum(text)
}

/// Parses the file.
///
/// # Errors
/// If it is malformed, or its checksum is wrong.
pub fn parse_missing_partitions(text: &str) -> Result<Vec<MissingPartition>, TextFileError> {
    let lines = parse_entry_lines(verify_checksum(text)?, VERSION)?.into_iter();
    lines
        .map(|(number, line)| parse_line(line).ok_or(TextFileError::MalformedLine(number)))
        .collect()
}

fn parse_line(line: &str) -> Option<MissingPartition> {
    let mut fields = line.split(' ');
    let name = fields.next().filter(|name| !name.contains('/'))?;
    let name =
        PartitionDirectoryName::parse(name).filter(|name| name.kind == DirectoryKind::Current)?;
    let topic_id = fields.next()?.parse().ok()?;
    let partition = TopicPartition { topic_id, partition: name.partition };
    let log = LogId { partition, generation: fields.next()?.parse().ok()? };
    let end_offset = fields.next()?.parse().ok().filter(|offset| *offset >= 0)?;
    fields.next().is_none().then_some(MissingPartition { topic: name.topic, log, end_offset })
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Uuid;

    use super::*;

    #[test]
    fn the_file_is_read_as_it_was_written_or_not_at_all() {
        let partition = TopicPartition { topic_id: Uuid(7), partition: 2 };
        let log = LogId { partition, generation: 5 };
        let missing = [MissingPartition { topic: "a-1".to_owned(), log, end_offset: 30 }];
        let text = format_missing_partitions(&missing);
        assert!(text.starts_with("0\n1\na-1-2 AAAAAAAAAAAAAAAAAAAABw 5 30\ncrc32c "), "{text}");
        assert_eq!(parse_missing_partitions(&text).as_deref(), Ok(&missing[..]));
        let changed = parse_missing_partitions(&text.replace(" 30\n", " 20\n"));
        assert_eq!(changed, Err(TextFileError::ChecksumMismatch));
        for line in ["../a-1 AAAAAAAAAAAAAAAAAAAABw 5 30", "a-1 AAAAAAAAAAAAAAAAAAAABw 5 -1", "a-1"]
        {
            let parsed = parse_missing_partitions(&format!("0\n1\n{line}\n"));
            assert_eq!(parsed, Err(TextFileError::MalformedLine(3)), "{line}");
        }
    }
}
