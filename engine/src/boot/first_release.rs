//! The files of release 0.1 that later releases name or format differently. The broker migrates them when it starts, and
//! `millrace-tools` reads them as they are.

use millrace_formats::types::{Generation, LogId, TopicPartition, Uuid};

use crate::log::offset_checkpoint::{LogOffsets, PartitionOffset, parse_offsets};
use crate::log::text_file::verify_checksum;
use crate::shard::event::CheckpointFile;
use crate::storage::write::checkpoint_files::{NO_SHARD, format_checkpoint, offsets_file_name};
use crate::storage::write::wal_file::{parse_wal_file_name, wal_file_name};

const JOURNAL_PREFIX: &str = "millrace-journal-";
const SEGMENT_CHECKPOINTS_PREFIX: &str = "millrace-waypoints-";

/// Whether only that release creates a file with this name, be it a temporary one.
#[must_use]
pub fn is_first_release_file_name(name: &str) -> bool {
    name.starts_with(JOURNAL_PREFIX) || is_first_release_checkpoints_name(name)
}

/// Whether this is the name of a file in which that release keeps its segment checkpoints.
#[must_use]
pub fn is_first_release_checkpoints_name(name: &str) -> bool {
    name.starts_with(SEGMENT_CHECKPOINTS_PREFIX)
}

/// The name of the WAL file that a journal file becomes. None if it is another file.
#[must_use]
pub fn converted_journal_name(name: &str) -> Option<String> {
    let (shard, file) = name.strip_prefix(JOURNAL_PREFIX)?.split_once('-')?;
    let (shard, file) = (shard.parse().ok()?, file.parse().ok()?);
    // `parse` also accepts "+1" and "01".
    (name == format!("{JOURNAL_PREFIX}{shard}-{file}")).then(|| wal_file_name(shard, file))
}

/// Parses a file of log start offsets or recovery points of that release, whose lines have no generation. None if the text has another
/// format, is corrupt, or has no entries, with which the formats are the same.
#[must_use]
pub fn parse_first_release_offsets(
    text: &str,
    generation_of: impl Fn(TopicPartition) -> Generation,
) -> Option<LogOffsets> {
    let entries = verify_checksum(text).and_then(parse_offsets).ok().filter(|it| !it.is_empty())?;
    let by_log = |PartitionOffset { topic, partition, offset }| {
        let partition = TopicPartition { topic_id: topic.parse().ok()?, partition };
        Some((LogId { partition, generation: generation_of(partition) }, offset))
    };
    entries.into_iter().map(by_log).collect()
}

/// Name of the downgrade guard, the file that keeps that release from starting on a log directory. Without it, the release would ignore
/// the WAL files and lose their records.
///
/// That release knows no directory format, but it refuses log start offsets that it cannot parse. Release 0.2 parses them and drops
/// those of unknown topics. So the guard is a file of log start offsets, of a shard that no broker has.
#[must_use]
pub fn downgrade_guard_name() -> String {
    offsets_file_name(CheckpointFile::LogStarts, NO_SHARD)
}

/// Content of the downgrade guard: one entry, which has no effect.
pub(super) fn downgrade_guard_text() -> String {
    let partition = TopicPartition { topic_id: Uuid::ZERO, partition: 0 };
    format_checkpoint(&[(LogId { partition, generation: 0 }, 0)].into())
}

/// Whether the WAL files in a log directory with these files are outdated, because that release has run on it after a later one.
#[must_use]
pub fn has_outdated_wal_files<'a>(mut names: impl Iterator<Item = &'a str> + Clone) -> bool {
    let guard = downgrade_guard_name();
    names.clone().any(|name| converted_journal_name(name).is_some())
        && names.clone().any(|name| parse_wal_file_name(name).is_some())
        && names.all(|name| name != guard)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::write::checkpoint_files::{is_offsets_file_name, parse_checkpoint};

    #[test]
    fn only_journal_files_get_the_name_of_a_wal_file() {
        let converted = converted_journal_name("millrace-journal-3-17");
        assert_eq!(converted.as_deref(), Some("millrace-wal-3-17"));
        for other in ["millrace-journal-3-17.tmp", "millrace-journal-03-1", "millrace-wal-3-17"] {
            assert_eq!(converted_journal_name(other), None, "{other}");
        }
    }

    #[test]
    fn offsets_get_the_generation_of_their_log() {
        let parse = |text: &str| parse_first_release_offsets(text, |_| 5);
        let partition = TopicPartition { topic_id: Uuid(7), partition: 3 };
        let expected = LogOffsets::from([(LogId { partition, generation: 5 }, 40)]);
        let text = "0\n1\nAAAAAAAAAAAAAAAAAAAABw 3 40\n";
        assert_eq!(parse(text).as_ref(), Some(&expected));
        assert_eq!(parse(&format_checkpoint(&expected)), None);
        assert_eq!(parse(&format!("{text}crc32c 00000000\n")), None);
        assert_eq!(parse("0\n0\n"), None);
    }

    #[test]
    fn downgrade_guard_stops_only_the_first_release() {
        let text = downgrade_guard_text();
        // This is how that release reads the file.
        assert!(verify_checksum(&text).and_then(parse_offsets).is_err());
        assert!(parse_checkpoint(&text).is_ok());
        // It must not hide Kafka's file of log start offsets.
        assert!(!is_offsets_file_name(CheckpointFile::LogStarts, &downgrade_guard_name()));
    }
}
