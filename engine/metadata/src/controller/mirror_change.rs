//! The changes of mirrors that brokers ask of the controller. Each may be repeated.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::{LeaderEpoch, Offset, TopicId};

use crate::record::AccessControlEntry;

message! {
    /// Changes a mirror, either completely or not at all.
    pub struct ChangeMirror(0..=0, flexible 0..) {
        /// One of the constants of this type.
        action: i8,
        mirror: Str,
        validate_only: bool,
        /// The cluster id of the source.
        source_id: Str,
        settings: Vec<ChangedSetting>,
        /// A further pattern for the topics to copy.
        pattern: Option<Str> [.., null ..] = None,
        /// Whether the action applies to all topics of the mirror.
        is_whole: bool,
        topics: Vec<ChangedTopic>,
        acls: Vec<AccessControlEntry>,
    }

    /// A setting of a mirror or a topic.
    pub struct ChangedSetting {
        name: Str,
        /// Null removes it.
        value: Option<Str> [.., null ..] = None,
    }

    /// A mirrored topic.
    pub struct ChangedTopic {
        name: Str,
        /// Its id in this cluster, or zero if it has to be created.
        id: TopicId,
        source_id: TopicId,
        partition_count: i32,
        replication_factor: i16,
        settings: Vec<ChangedSetting>,
        /// The new partitions whose first records the source has deleted.
        late_starts: Vec<i32>,
        partitions: Vec<ChangedPartition>,
    }

    /// A mirrored partition.
    pub struct ChangedPartition {
        index: i32,
        /// The report of a leader counts only in this epoch.
        leader_epoch: LeaderEpoch,
        offset: Offset,
        text: Str,
    }
}

impl ChangeMirror {
    /// Creates the mirror with `source_id` and `settings`.
    pub const CREATE: i8 = 0;
    /// Replaces its `settings`.
    pub const ALTER: i8 = 1;
    /// Deletes the mirror, but not its topics.
    pub const DELETE: i8 = 2;
    /// Adds `pattern` and `topics`. A topic with an id exists, and continues the source at the offsets of its partitions.
    pub const START: i8 = 3;
    /// Creates and changes `topics` as the source has.
    pub const FOLLOW: i8 = 4;
    /// Replaces the ACLs that the mirror has copied.
    pub const COPY_ACLS: i8 = 5;
    /// Pauses topics.
    pub const PAUSE: i8 = 6;
    /// Resumes topics.
    pub const RESUME: i8 = 7;
    /// Begins to open topics for writes.
    pub const STOP: i8 = 8;
    /// Lets the failed partitions of topics try again.
    pub const RETRY: i8 = 9;
    /// Lets them quarantine their records, and copy the source from its start.
    pub const COPY_AGAIN: i8 = 10;
    /// Leaders report why partitions have failed.
    pub const REPORT_FAILURE: i8 = 11;
    /// Leaders report that all in-sync replicas have been truncated to an offset.
    pub const REPORT_CUT: i8 = 12;
    /// Leaders report where their logs end, and the open transactions.
    pub const REPORT_END: i8 = 13;

    /// An action without arguments.
    #[must_use]
    pub fn new(action: i8, mirror: &str) -> Self {
        Self { action, mirror: mirror.into(), ..Self::default() }
    }
}
