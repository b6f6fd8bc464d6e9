//! `partition.metadata`: the topic that a partition's directory belongs to, and which generation of the log it holds.
//!
//! Kafka writes the version and the topic id and ignores further lines. This broker adds lines of its own. The file is
//! replaced atomically, which makes it the commit point of changes that remove or rewrite existing records: the change
//! is recorded here before any segment file is touched, and removed from here when all of them are done. If the broker
//! fails in between, opening the partition completes the change.

use std::fmt::Write;
use std::str::FromStr;

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::{Generation, Offset, Uuid};

use super::text_file::TextFileError;

/// Name of the file, in the directory of each partition.
pub const PARTITION_METADATA: &str = "partition.metadata";

const GENERATION: &str = "millrace.generation";
const REDO_START: &str = "millrace.redo.start";
const TRUNCATE: &str = "millrace.truncate";
const RESTART: &str = "millrace.restart";
const REPLACE: &str = "millrace.replace";
const COMPACTED: &str = "millrace.compacted";
const TRANSACTION_INDEXES: &str = "millrace.txnindex";
const GAPS_END: &str = "millrace.gaps.end";
const LOG_START: &str = "millrace.log.start";
const TIERED: &str = "millrace.tiered";
const TIERED_RECOVERY: &str = "millrace.tiered.recovery";
const LOST_END: &str = "millrace.lost.end";

/// Contents of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The topic's id.
    pub topic_id: Uuid,
    /// Generation of the log; while a truncation is pending, that of the truncated log.
    pub generation: Generation,
    /// Redo records for segments with a smaller base offset are void, because those segments may have been rewritten.
    pub redo_start: Offset,
    /// Whether the log was ever compacted, so that offsets may be missing.
    pub is_compacted: bool,
    /// Whether the `.txnindex` files have been kept up to date. Early releases of this broker do not write them.
    pub has_transaction_indexes: bool,
    /// Offsets may be missing before this one, because Kafka wrote that part of the log and may have compacted it.
    pub gaps_end: Option<Offset>,
    /// The log start offset when this generation began, unless it was 0. Checkpoint files have it only later.
    pub log_start: Option<Offset>,
    /// Whether the log may start before its first segment. `log_start` is kept up to date then.
    pub is_tiered: bool,
    /// The last recovery of the quorum after which the topic was still known to be tiered.
    pub tiered_recovery: i64,
    /// An operator has accepted the loss of the records between the last remote segment and this offset.
    pub lost_end: Option<Offset>,
    /// A change of the segment files that was started and may be incomplete.
    pub pending_change: Option<LogChange>,
}

/// A change that removes or rewrites records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogChange {
    /// Remove the records from this offset on.
    Truncate {
        /// The offset.
        end_offset: Offset,
    },
    /// Remove all records, and continue at this offset.
    Restart {
        /// The offset.
        start_offset: Offset,
    },
    /// Replace segments by one that is complete, under the name of the first of them and `.cleaned`.
    Replace {
        /// Base offset of the first segment, and of the new one.
        first_offset: Offset,
        /// Offset after the last segment.
        end_offset: Offset,
    },
}

impl PartitionMetadata {
    /// A log of which nothing was ever truncated or rewritten.
    #[must_use]
    pub const fn new(topic_id: Uuid, generation: Generation) -> Self {
        Self {
            topic_id,
            generation,
            redo_start: 0,
            is_compacted: false,
            has_transaction_indexes: false,
            gaps_end: None,
            log_start: None,
            is_tiered: false,
            tiered_recovery: 0,
            lost_end: None,
            pending_change: None,
        }
    }

    /// Whether Kafka made the log, and this broker has not yet recorded where Kafka's part of it ends.
    #[must_use]
    pub const fn is_new_from_kafka(&self) -> bool {
        self.recorded_generation() == 0 && self.gaps_end.is_none()
    }

    /// The same log while it is truncated to `end_offset`. Its first segment begins at `first_segment`.
    #[must_use]
    pub fn begin_truncation(self, first_segment: Offset, end_offset: Offset) -> Self {
        let change = match self.pending_change {
            Some(LogChange::Truncate { end_offset: earlier }) => {
                LogChange::Truncate { end_offset: end_offset.min(earlier) }
            }
            Some(LogChange::Restart { start_offset }) => {
                LogChange::Restart { start_offset: end_offset.min(start_offset) }
            }
            _ => LogChange::Truncate { end_offset },
        };
        Self {
            generation: self.next_generation(),
            // If the truncation removes all segments, the redo records of those that retention deleted must not bring
            // them back.
            redo_start: self.redo_start.max(first_segment),
            pending_change: Some(change),
            ..self
        }
    }

    /// The same log while all its records are removed. It continues at `start_offset`.
    #[must_use]
    pub fn begin_restart(self, start_offset: Offset) -> Self {
        let pending_change = Some(LogChange::Restart { start_offset });
        Self { generation: self.next_generation(), pending_change, ..self }
    }

    /// The same log in its next generation, for which all redo records and checkpoints are void. It starts at `log_start`. This completes
    /// a pending truncation.
    #[must_use]
    pub fn begin_generation(self, log_start: Offset) -> Self {
        let is_replacement = |change: &LogChange| matches!(change, LogChange::Replace { .. });
        Self {
            generation: self.next_generation(),
            // No redo record of a generation that begins now can describe a segment that was rewritten before.
            redo_start: 0,
            log_start: Some(log_start).filter(|start| *start > 0),
            pending_change: self.pending_change.filter(is_replacement),
            ..self
        }
    }

    /// The generation after records are removed from the end.
    const fn next_generation(&self) -> Generation {
        match self.pending_change {
            // Nothing was appended to the new generation yet.
            Some(LogChange::Truncate { .. } | LogChange::Restart { .. }) => self.generation,
            _ => self.generation.wrapping_add(1),
        }
    }

    /// The same log while the segments from `first_offset` to `end_offset` are replaced.
    #[must_use]
    pub fn begin_replacement(self, first_offset: Offset, end_offset: Offset) -> Self {
        Self {
            redo_start: self.redo_start.max(end_offset),
            is_compacted: true,
            pending_change: Some(LogChange::Replace { first_offset, end_offset }),
            ..self
        }
    }

    /// The same log when the pending replacement is complete.
    #[must_use]
    pub const fn complete_change(self) -> Self {
        Self { pending_change: None, ..self }
    }

    /// The generation whose redo records and checkpoints describe what is on disk.
    #[must_use]
    pub const fn recorded_generation(&self) -> Generation {
        match self.pending_change {
            // Nothing was appended to the new generation yet.
            Some(LogChange::Truncate { .. } | LogChange::Restart { .. }) => {
                self.generation.wrapping_sub(1)
            }
            _ => self.generation,
        }
    }

    /// The offset at which a pending change ends the log.
    #[must_use]
    pub const fn end_offset_max(&self) -> Offset {
        match self.pending_change {
            Some(LogChange::Truncate { end_offset }) => end_offset,
            Some(LogChange::Restart { start_offset }) => start_offset,
            _ => Offset::MAX,
        }
    }

    /// Whether a pending change removes all batches of a redo record. The segment may already lack what is between the cut and them.
    #[must_use]
    pub fn removes(&self, batches: &[u8]) -> bool {
        BatchHeader::parse_stored(batches)
            .is_ok_and(|first| first.base_offset >= self.end_offset_max())
    }

    /// Whether a redo record describes this log: its generation, and the base offset of its segment.
    #[must_use]
    pub const fn is_redo_valid(&self, generation: Generation, segment: Offset) -> bool {
        let end = match self.pending_change {
            Some(LogChange::Truncate { end_offset }) => end_offset,
            Some(LogChange::Restart { .. }) => Offset::MIN,
            _ => Offset::MAX,
        };
        generation == self.recorded_generation() && self.redo_start <= segment && segment < end
    }

    /// Formats the file.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = format!("version: 0\ntopic_id: {}", self.topic_id);
        let mut line = |key: &str, value: &dyn std::fmt::Display| {
            write!(text, "\n{key}: {value}").unwrap_or_default();
        };
        if self.generation != 0 {
            line(GENERATION, &self.generation);
        }
        if self.redo_start != 0 {
            line(REDO_START, &self.redo_start);
        }
        if self.is_compacted {
            line(COMPACTED, &true);
        }
        if let Some(gaps_end) = self.gaps_end {
            line(GAPS_END, &gaps_end);
        }
        if let Some(log_start) = self.log_start {
            line(LOG_START, &log_start);
        }
        if self.is_tiered {
            line(TIERED, &true);
        }
        if self.tiered_recovery != 0 {
            line(TIERED_RECOVERY, &self.tiered_recovery);
        }
        if let Some(lost_end) = self.lost_end {
            line(LOST_END, &lost_end);
        }
        if self.has_transaction_indexes {
            line(TRANSACTION_INDEXES, &true);
        }
        match self.pending_change {
            Some(LogChange::Truncate { end_offset }) => line(TRUNCATE, &end_offset),
            Some(LogChange::Restart { start_offset }) => line(RESTART, &start_offset),
            Some(LogChange::Replace { first_offset, end_offset }) => {
                line(REPLACE, &format!("{first_offset} {end_offset}"));
            }
            None => {}
        }
        text
    }

    /// Parses the file.
    ///
    /// # Errors
    /// If the version is unknown, or a line is malformed or missing.
    pub fn from_text(text: &str) -> Result<Self, TextFileError> {
        let mut version = None;
        let mut topic_id = None;
        let mut metadata = Self::new(Uuid::ZERO, 0);
        for (i, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
            let (key, value) = line.split_once(':').ok_or(TextFileError::MalformedLine(i + 1))?;
            let value = value.trim();
            match key.trim() {
                "version" => version = Some(value),
                "topic_id" => topic_id = Some(value),
                GENERATION => metadata.generation = parse(GENERATION, value)?,
                REDO_START => metadata.redo_start = parse(REDO_START, value)?,
                COMPACTED => metadata.is_compacted = parse(COMPACTED, value)?,
                TIERED => metadata.is_tiered = parse(TIERED, value)?,
                TIERED_RECOVERY => metadata.tiered_recovery = parse(TIERED_RECOVERY, value)?,
                LOST_END => metadata.lost_end = Some(parse(LOST_END, value)?),
                GAPS_END => metadata.gaps_end = Some(parse(GAPS_END, value)?),
                LOG_START => metadata.log_start = Some(parse(LOG_START, value)?),
                TRANSACTION_INDEXES => {
                    metadata.has_transaction_indexes = parse(TRANSACTION_INDEXES, value)?;
                }
                TRUNCATE => {
                    let end_offset = parse(TRUNCATE, value)?;
                    metadata.pending_change = Some(LogChange::Truncate { end_offset });
                }
                RESTART => {
                    let start_offset = parse(RESTART, value)?;
                    metadata.pending_change = Some(LogChange::Restart { start_offset });
                }
                REPLACE => {
                    let (first, end) = value.split_once(' ').unwrap_or((value, ""));
                    let (first_offset, end_offset) = (parse(REPLACE, first)?, parse(REPLACE, end)?);
                    let change = LogChange::Replace { first_offset, end_offset };
                    metadata.pending_change = Some(change);
                }
                _ => {}
            }
        }
        let version = version.ok_or(TextFileError::MissingProperty("version"))?;
        if version != "0" {
            let found = version.to_owned();
            return Err(TextFileError::UnsupportedVersion { found, expected: 0 });
        }
        let text = topic_id.ok_or(TextFileError::MissingProperty("topic_id"))?;
        metadata.topic_id = parse("topic_id", text)?;
        if metadata.topic_id.is_zero() {
            let value = text.to_owned();
            return Err(TextFileError::InvalidProperty { key: "topic_id", value });
        }
        Ok(metadata)
    }
}

fn parse<T: FromStr>(key: &'static str, value: &str) -> Result<T, TextFileError> {
    value.parse().map_err(|_| TextFileError::InvalidProperty { key, value: value.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_without_changes_has_the_lines_of_kafka() {
        let metadata = PartitionMetadata::new(Uuid::METADATA_TOPIC, 0);
        let text = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ";
        assert_eq!(metadata.to_text(), text);
        assert_eq!(PartitionMetadata::from_text(text), Ok(metadata));
        for bad in [
            "",
            "version: 0",
            "version: 1\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ",
            "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAA",
            "version: 0\ntopic_id: hello",
            "topic",
            "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ\nmillrace.generation: -1",
            "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ\nmillrace.replace: 7",
        ] {
            assert!(PartitionMetadata::from_text(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn pending_changes_round_trip() {
        let log = PartitionMetadata::new(Uuid(9), u32::MAX);
        let replacing = log.begin_replacement(100, 300);
        assert_eq!((replacing.redo_start, replacing.recorded_generation()), (300, u32::MAX));
        let replaced = replacing.complete_change();
        assert_eq!(replaced, PartitionMetadata { redo_start: 300, is_compacted: true, ..log });
        let truncating = replaced.begin_truncation(100, 150);
        assert_eq!((truncating.redo_start, truncating.recorded_generation()), (300, u32::MAX));
        assert_eq!(truncating.begin_truncation(100, 200), truncating);
        let truncated = truncating.begin_generation(0);
        let compacted =
            PartitionMetadata { is_compacted: true, ..PartitionMetadata::new(Uuid(9), 0) };
        assert_eq!(truncated, compacted, "offsets are still missing");
        let restarting = replaced.begin_restart(900);
        assert_eq!(restarting.begin_restart(950).recorded_generation(), u32::MAX);
        assert!(!restarting.is_redo_valid(u32::MAX, 400));
        let restarted = restarting.begin_generation(900);
        assert_eq!(restarted, PartitionMetadata { log_start: Some(900), ..compacted });
        assert!(!replaced.begin_generation(0).is_redo_valid(u32::MAX, 400));
        for metadata in [log, replacing, replaced, truncating, truncated, restarting, restarted] {
            assert_eq!(PartitionMetadata::from_text(&metadata.to_text()), Ok(metadata));
        }
    }
}
