//! Settings of the group coordinator.

use super::assignor::Assignor;
use crate::coordinator::budget::StateBudget;

/// Settings of the group coordinator. The defaults are Kafka's, and each comment names Kafka's setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u64,
    /// `group.max.size`. Members.
    pub members_max: usize,
    /// How long a new member may wait for its first join to complete. Kafka has no setting for it.
    pub new_member_join_timeout_ms: u64,
    /// `offset.metadata.max.bytes`, which Kafka applies to UTF-16 code units.
    pub offset_metadata_units_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_ms: u64,
    /// `offsets.commit.timeout.ms`: how long a call waits for followers of `__consumer_offsets`.
    pub commit_timeout_ms: u64,
    /// `max.message.bytes` of `__consumer_offsets`.
    pub batch_bytes_max: usize,
    /// `millrace.group.memory.bytes`, which share coordinators use too.
    pub budget: StateBudget,
    /// `group.consumer.*`.
    pub consumer: ConsumerGroupConfig,
    /// `group.streams.*`.
    pub streams: StreamsGroupConfig,
    /// `group.share.*`.
    pub share: ShareGroupConfig,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            initial_rebalance_delay_ms: 3_000,
            members_max: i32::MAX as usize,
            new_member_join_timeout_ms: 5 * 60 * 1000,
            offset_metadata_units_max: 4096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1000,
            offsets_retention_check_ms: 600_000,
            commit_timeout_ms: 5_000,
            batch_bytes_max: 1_048_588,
            budget: StateBudget::default(),
            consumer: ConsumerGroupConfig::default(),
            streams: StreamsGroupConfig::default(),
            share: ShareGroupConfig::default(),
        }
    }
}

/// Settings of groups that use the consumer protocol (KIP-848).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// Whether `group.coordinator.rebalance.protocols` contains `consumer`.
    pub is_enabled: bool,
    /// The timing of groups without settings of their own.
    pub timing: MemberTiming,
    /// `group.consumer.min.*`: the lower bounds for a group's own settings.
    pub timing_min: MemberTiming,
    /// `group.consumer.max.*`: the upper bounds for a group's own settings.
    pub timing_max: MemberTiming,
    /// `group.consumer.max.size`. Members.
    pub members_max: usize,
    /// `group.consumer.assignors`. The first is the default.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`.
    pub migration_policy: MigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval_ms: u64,
}

impl Default for ConsumerGroupConfig {
    fn default() -> Self {
        let timing = |session_timeout_ms, heartbeat_interval_ms, assignment_interval_ms| {
            MemberTiming { session_timeout_ms, heartbeat_interval_ms, assignment_interval_ms }
        };
        Self {
            is_enabled: true,
            timing: timing(45_000, 5_000, 1_000),
            timing_min: timing(45_000, 5_000, 0),
            timing_max: timing(60_000, 15_000, 15_000),
            members_max: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration_policy: MigrationPolicy::Bidirectional,
            regex_refresh_interval_ms: 600_000,
        }
    }
}

/// Settings of groups that use the streams protocol (KIP-1071).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroupConfig {
    /// Whether `group.coordinator.rebalance.protocols` contains `streams`.
    pub is_enabled: bool,
    /// The timing of groups without settings of their own.
    pub timing: MemberTiming,
    /// `group.streams.min.*`: the lower bounds for a group's own settings.
    pub timing_min: MemberTiming,
    /// `group.streams.max.*`: the upper bounds for a group's own settings.
    pub timing_max: MemberTiming,
    /// `group.streams.max.size`. Members.
    pub members_max: usize,
    /// `group.streams.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u64,
    /// `group.streams.num.standby.replicas`.
    pub standby_replicas: usize,
    /// `group.streams.max.standby.replicas`.
    pub standby_replicas_max: usize,
    /// `group.streams.task.offset.interval.ms`.
    pub task_offset_interval_ms: i32,
    /// `group.streams.min.task.offset.interval.ms`.
    pub task_offset_interval_ms_min: i32,
    /// `group.streams.acceptable.recovery.lag`. Records.
    pub acceptable_recovery_lag: i64,
    /// `group.streams.rack.aware.assignment.tags`.
    pub required_tags: Vec<String>,
}

impl Default for StreamsGroupConfig {
    fn default() -> Self {
        let ConsumerGroupConfig { timing, timing_min, timing_max, members_max, .. } =
            ConsumerGroupConfig::default();
        Self {
            is_enabled: true,
            timing,
            timing_min,
            timing_max,
            members_max,
            initial_rebalance_delay_ms: 3_000,
            standby_replicas: 0,
            standby_replicas_max: 2,
            task_offset_interval_ms: 60_000,
            task_offset_interval_ms_min: 15_000,
            acceptable_recovery_lag: 10_000,
            required_tags: Vec::new(),
        }
    }
}

/// Settings of the membership of share groups (KIP-932). Those of their records are in [`crate::share::config`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// The timing of groups without settings of their own.
    pub timing: MemberTiming,
    /// `group.share.min.*`: the lower bounds for a group's own settings.
    pub timing_min: MemberTiming,
    /// `group.share.max.*`: the upper bounds for a group's own settings.
    pub timing_max: MemberTiming,
    /// `group.share.max.size`. Members.
    pub members_max: usize,
    /// `group.share.initialize.retry.interval.ms`, but at least `offsets.commit.timeout.ms`.
    pub initialize_retry_ms: u64,
}

impl Default for ShareGroupConfig {
    fn default() -> Self {
        let ConsumerGroupConfig { timing, timing_min, timing_max, .. } =
            ConsumerGroupConfig::default();
        Self { timing, timing_min, timing_max, members_max: 200, initialize_retry_ms: 30_000 }
    }
}

/// The times that a consumer, share or streams group can override.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberTiming {
    /// `group.*.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `group.*.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `group.*.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
}

/// The directions in which a group with members may change its protocol. An empty group always may.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Both.
    Bidirectional,
    /// From the classic to the consumer protocol.
    Upgrade,
    /// From the consumer to the classic protocol.
    Downgrade,
    /// Neither, and classic members cannot join a consumer group.
    Disabled,
}

impl MigrationPolicy {
    pub(super) fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub(super) fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}
