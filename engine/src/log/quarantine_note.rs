//! The file in a quarantined directory that says what it is. It is written last, so a directory that has it also has the records
//! that were only in the write-ahead log.

use millrace_formats::types::Offset;

use super::file_names::{DirectoryKind, PartitionDirectoryName};

/// Name of the file.
pub const QUARANTINE_NOTE: &str = "millrace-quarantine";

/// Contents of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantineNote {
    /// The name of the topic, which the name of the directory may have shortened.
    pub topic: String,
    /// Why the records were quarantined, for the operator.
    pub reason: String,
    /// The log start offset. The first segment may still have deleted records.
    pub log_start: Offset,
}

impl QuarantineNote {
    /// Formats the file.
    #[must_use]
    pub fn to_text(&self) -> String {
        let Self { topic, reason, log_start } = self;
        format!("topic: {topic}\nreason: {reason}\nlog_start: {log_start}\n")
    }

    /// Parses the file. None if it is malformed.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        let value = |key| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
        Some(Self {
            topic: value("topic")?.to_owned(),
            reason: value("reason")?.to_owned(),
            log_start: value("log_start")?.parse().ok()?,
        })
    }
}

/// Whether this is the name of a quarantined directory.
#[must_use]
pub fn is_quarantined(name: &str) -> bool {
    PartitionDirectoryName::parse(name).is_some_and(|name| name.kind == DirectoryKind::Stray)
}
