//! The settings of a consumer, with Kafka's names.

use std::time::Duration;

use crate::admin::OffsetSpec;
use crate::blocking_client::RESPONSE_BYTES_MAX;
use crate::properties::{ClientProperties, SettingError};

/// How a consumer reads records.
#[derive(Clone, Debug)]
pub struct ConsumerSettings {
    /// Without a group, the consumer reads all partitions and commits nothing.
    pub(super) group: Option<String>,
    /// Whether `group.protocol` is `consumer` (KIP-848), in which the coordinator assigns the partitions.
    pub(super) is_incremental: bool,
    /// `group.remote.assignor`.
    pub(super) remote_assignor: Option<String>,
    /// `None` if offsets are not committed.
    pub(super) commit_interval: Option<Duration>,
    /// Where to start without a valid offset. `None` is an error.
    pub(super) offset_reset: Option<OffsetSpec>,
    /// If there are records of at most this age, the first of them takes the place of `offset_reset`.
    pub(super) reset_age_ms: Option<i64>,
    pub(super) is_read_committed: bool,
    pub(super) creates_topics: bool,
    pub(super) excludes_internal_topics: bool,
    pub(super) session_timeout_ms: i32,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) heartbeat_interval: Duration,
    pub(super) fetch_wait_ms: i32,
    pub(super) fetch_bytes_min: i32,
    pub(super) fetch_bytes_max: i32,
    pub(super) partition_bytes_max: i32,
}

impl ConsumerSettings {
    /// Takes the settings of a consumer from `properties`.
    pub fn new(properties: &mut ClientProperties) -> Result<Self, SettingError> {
        let protocols = [("classic", false), ("consumer", true)];
        let is_incremental = properties.take_choice("group.protocol", &protocols)?.unwrap_or(false);
        let (protocol, of_other_protocol): (_, &[&str]) = if is_incremental {
            (
                "consumer",
                &["partition.assignment.strategy", "session.timeout.ms", "heartbeat.interval.ms"],
            )
        } else {
            ("classic", &["group.remote.assignor"])
        };
        if let Some(key) = of_other_protocol.iter().find(|key| properties.take(key).is_some()) {
            return Err(SettingError(format!(
                "{key} cannot be set when group.protocol={protocol}"
            )));
        }
        let range = [("org.apache.kafka.clients.consumer.RangeAssignor", ())];
        properties.take_choice("partition.assignment.strategy", &range)?;
        // An upper limit: the caller gets one record at a time.
        properties.take_number::<u32>("max.poll.records")?;
        let levels = [("read_uncommitted", false), ("read_committed", true)];
        let is_read_committed =
            properties.take_choice("isolation.level", &levels)?.unwrap_or(false);
        let latest =
            Some(if is_read_committed { OffsetSpec::LastStable } else { OffsetSpec::Latest });
        let resets = [("earliest", Some(OffsetSpec::Earliest)), ("latest", latest), ("none", None)];
        let commits = properties.take_bool("enable.auto.commit")?.unwrap_or(true);
        let interval =
            properties.take_millis("auto.commit.interval.ms")?.unwrap_or(Duration::from_secs(5));
        let mut number = |key, default: i32| Ok(properties.take_number(key)?.unwrap_or(default));
        let session_timeout_ms = number("session.timeout.ms", 45_000)?;
        let heartbeat_interval_ms = number("heartbeat.interval.ms", 3_000)?;
        if heartbeat_interval_ms >= session_timeout_ms {
            return Err(SettingError(
                "heartbeat.interval.ms must be less than session.timeout.ms".into(),
            ));
        }
        Ok(Self {
            session_timeout_ms,
            rebalance_timeout_ms: number("max.poll.interval.ms", 300_000)?,
            heartbeat_interval: Duration::from_millis(heartbeat_interval_ms as u64),
            fetch_wait_ms: number("fetch.max.wait.ms", 500)?,
            fetch_bytes_min: number("fetch.min.bytes", 1)?,
            fetch_bytes_max: number("fetch.max.bytes", 50 << 20)?
                .min(RESPONSE_BYTES_MAX as i32 / 2),
            partition_bytes_max: number("max.partition.fetch.bytes", 1 << 20)?,
            group: properties.take_name("group.id"),
            is_incremental,
            remote_assignor: properties.take_name("group.remote.assignor"),
            commit_interval: commits.then_some(interval),
            offset_reset: properties.take_choice("auto.offset.reset", &resets)?.unwrap_or(latest),
            reset_age_ms: None,
            is_read_committed,
            creates_topics: properties.take_bool("allow.auto.create.topics")?.unwrap_or(true),
            excludes_internal_topics: properties
                .take_bool("exclude.internal.topics")?
                .unwrap_or(true),
        })
    }

    /// Without a valid offset, starts at the first record of at most this age. `auto.offset.reset` applies if there is none.
    #[must_use]
    pub fn with_reset_age(self, age_ms: Option<i64>) -> Self {
        Self { reset_age_ms: age_ms, ..self }
    }
}
