//! The settings of the topics in which transaction coordinators and share coordinators store their state.

use millrace_metadata::controller::internal_topics::InternalTopicConfig;

use super::broker_config::SEGMENT_BYTES_MIN;
use super::settings::Settings;

/// Reads the settings whose names begin with `prefix`.
pub(super) fn read(s: &Settings, prefix: &str) -> InternalTopicConfig {
    let int = |end| i32::try_from(s.integer(&format!("{prefix}.{end}"))).unwrap_or(i32::MAX);
    InternalTopicConfig {
        partitions: int("num.partitions"),
        replication_factor: i16::try_from(int("replication.factor")).unwrap_or(i16::MAX),
        segment_bytes: int("segment.bytes").max(SEGMENT_BYTES_MIN.cast_signed()),
        min_insync_replicas: int("min.isr"),
    }
}
