//! The configuration of topics, with the names, types, defaults and validators of Apache Kafka 4.3.
//!
//! The server builds the default [`TopicConfig`] from `server.properties`. The values that are set
//! for a topic are then parsed on top of it. All partitions of a topic share the result by `Arc`.

use std::collections::BTreeMap;

mod tiering;
pub mod value;

use millrace_formats::record::batch::TimestampType;
use value::{ConfigType, ConfigValue, ConfigValueError, Validator};

/// The conversion of a broker setting into the default of a topic setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SynonymUnit {
    /// Both settings have the same unit.
    Same,
    /// The broker setting is in minutes, the topic setting in milliseconds.
    Minutes,
    /// The broker setting is in hours, the topic setting in milliseconds.
    Hours,
}

impl SynonymUnit {
    /// Converts a value of the broker setting. Negative times mean "no limit" and become -1.
    #[must_use]
    pub fn convert(self, value: ConfigValue) -> ConfigValue {
        let unit_ms = match self {
            Self::Same => return value,
            Self::Minutes => 60_000,
            Self::Hours => 3_600_000,
        };
        match value.integer() {
            Some(count) if count < 0 => ConfigValue::Long(-1),
            Some(count) => ConfigValue::Long(count.saturating_mul(unit_ms)),
            None => value,
        }
    }
}

/// The definition of a topic setting.
#[derive(Debug, Clone, Copy)]
pub struct TopicConfigDef {
    /// The name, such as `retention.ms`.
    pub name: &'static str,
    /// The type.
    pub config_type: ConfigType,
    /// The default value; `None` is null.
    pub default: Option<&'static str>,
    /// The constraint on values.
    pub validator: Validator,
    /// The broker settings that determine the default. The first one that is set wins.
    pub synonyms: &'static [(&'static str, SynonymUnit)],
    /// Whether it is listed only where it is set: it exists for tests, or only since Kafka 4.4.
    pub internal: bool,
    /// The reason why the setting has no effect, if that is so.
    pub no_effect: Option<&'static str>,
    /// The documentation.
    pub doc: &'static str,
}

/// A topic configuration is invalid. The messages are those of Kafka, and the error code is always
/// `INVALID_CONFIG`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopicConfigError {
    /// There is no topic setting of this name.
    #[error("Unknown topic config name: {name}")]
    Unknown {
        /// The name of the setting.
        name: String,
    },
    /// A value is invalid.
    #[error(transparent)]
    Value(#[from] ConfigValueError),
    /// The two compaction lags contradict each other.
    #[error(
        "conflict topic config setting min.compaction.lag.ms ({min_ms}) > max.compaction.lag.ms ({max_ms})"
    )]
    CompactionLags {
        /// The minimum lag in milliseconds.
        min_ms: i64,
        /// The maximum lag in milliseconds.
        max_ms: i64,
    },
    /// The broker has no store for tiered storage.
    #[error(
        "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage."
    )]
    TieredStorage,
}

/// How old records are removed (`cleanup.policy`). Without any policy they are kept forever.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Keep only the latest record of each key.
    pub compact: bool,
    /// Delete old segments by age and size.
    pub delete: bool,
}

/// The compression of stored batches (`compression.type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicCompression {
    /// The compression that the producer chose.
    Producer,
    /// No compression.
    Uncompressed,
    /// gzip.
    Gzip,
    /// snappy.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl TopicCompression {
    /// The valid names, in Kafka's order.
    pub const NAMES: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
}

/// The type of a field of [`TopicConfig`].
trait Setting: Sized {
    fn from_value(value: &ConfigValue) -> Option<Self>;
    fn to_value(&self) -> ConfigValue;
}

macro_rules! plain_setting {
    ($($type:ty => $variant:ident),+ $(,)?) => {$(
        impl Setting for $type {
            fn from_value(value: &ConfigValue) -> Option<Self> {
                match value {
                    ConfigValue::$variant(value) => Some(value.clone()),
                    _ => None,
                }
            }
            fn to_value(&self) -> ConfigValue {
                ConfigValue::$variant(self.clone())
            }
        }
    )+};
}
plain_setting! { bool => Boolean, i32 => Int, i64 => Long, f64 => Double, Vec<String> => List }

/// Lists the variants in the order of the type's `NAMES`.
macro_rules! named_setting {
    ($type:ident { $($variant:ident),+ }) => {
        impl Setting for $type {
            fn from_value(value: &ConfigValue) -> Option<Self> {
                let ConfigValue::Text(text) = value else { return None };
                let at = Self::NAMES.iter().position(|name| name == text)?;
                [$(Self::$variant),+].get(at).copied()
            }
            fn to_value(&self) -> ConfigValue {
                let mut named = [$(Self::$variant),+].into_iter().zip(Self::NAMES);
                let name = named.find_map(|(variant, name)| (variant == *self).then_some(*name));
                ConfigValue::Text(name.unwrap_or_default().to_owned())
            }
        }
    };
}
named_setting! { TimestampType { CreateTime, LogAppendTime } }
named_setting! { TopicCompression { Uncompressed, Zstd, Lz4, Snappy, Gzip, Producer } }

impl Setting for Option<i32> {
    fn from_value(value: &ConfigValue) -> Option<Self> {
        if *value == ConfigValue::Null { Some(None) } else { i32::from_value(value).map(Some) }
    }
    fn to_value(&self) -> ConfigValue {
        self.map_or(ConfigValue::Null, ConfigValue::Int)
    }
}

impl Setting for CleanupPolicy {
    fn from_value(value: &ConfigValue) -> Option<Self> {
        let ConfigValue::List(items) = value else { return None };
        let has = |name: &str| items.iter().any(|item| item == name);
        Some(Self { compact: has("compact"), delete: has("delete") })
    }
    fn to_value(&self) -> ConfigValue {
        let names = [(self.compact, "compact"), (self.delete, "delete")];
        ConfigValue::List(names.iter().filter(|n| n.0).map(|n| n.1.to_owned()).collect())
    }
}

macro_rules! topic_settings {
    ($(
        $field:ident: $type:ty = $name:literal $config_type:ident $default:tt
        [$validator:expr] [$($synonym:literal $unit:ident),*] $($mark:ident)? $(($why:expr))?
        $doc:literal;
    )+) => {
        /// The configuration of a topic. Times are in milliseconds, sizes in bytes.
        #[derive(Debug, Clone, PartialEq)]
        pub struct TopicConfig {$(
            #[doc = concat!("`", $name, "`: ", $doc)]
            pub $field: $type,
        )+
            /// Whether the broker has a store for tiered storage.
            pub has_store: bool,
            /// The last recovery of the quorum, which may have removed `remote.storage.enable=true`. 0 without one, or without a store.
            pub quorum_recovery: i64,
            /// `millrace.tiering.roll.ms` of the broker; negative for no limit.
            pub tiering_roll_ms: i64,
            /// Whether only a mirror may write to the topic.
            pub is_mirrored: bool,
        }

        /// All topic settings in alphabetical order.
        pub const DEFINITIONS: &[TopicConfigDef] = &[$(TopicConfigDef {
            name: $name,
            config_type: ConfigType::$config_type,
            default: topic_settings!(@default $default),
            validator: $validator,
            synonyms: &[$(($synonym, SynonymUnit::$unit)),*],
            internal: topic_settings!(@internal $($mark)?),
            no_effect: topic_settings!(@why $(($why))?),
            doc: $doc,
        }),+];

        impl Default for TopicConfig {
            fn default() -> Self {
                Self {$($field: default_of($name),)+ has_store: false, quorum_recovery: 0, tiering_roll_ms: -1, is_mirrored: false}
            }
        }

        impl TopicConfig {
            /// Looks up the value of a setting; `None` if the setting does not exist.
            #[must_use]
            pub fn get(&self, name: &str) -> Option<ConfigValue> {
                match name {
                    $($name => Some(Setting::to_value(&self.$field)),)+
                    _ => None,
                }
            }

            /// The type of `value` must be that of the definition.
            fn set(&mut self, name: &str, value: &ConfigValue) {
                match name {
                    $($name => if let Some(value) = Setting::from_value(value) {
                        self.$field = value;
                    },)+
                    _ => {}
                }
            }
        }
    };
    (@default null) => { None };
    (@default $default:literal) => { Some($default) };
    (@internal) => { false };
    (@internal internal) => { true };
    (@why) => { None };
    (@why ($why:expr)) => { Some($why) };
}

const CONTROLLERS: &str = "only the controllers of a cluster use it";
const ALLOCATED_IN_STEPS: &str = "segment files are always allocated in large steps";
const FLUSHED_BEFORE_ACK: &str =
    "records are flushed before they are acknowledged, see `millrace.durability`";

topic_settings! {
    cleanup_policy: CleanupPolicy = "cleanup.policy" List "delete"
        [Validator::ListOf(&["compact", "delete"])] ["log.cleanup.policy" Same]
        "How old records are removed: `delete` deletes old segments, `compact` keeps only the latest record of each key. Both can be combined; an empty list keeps everything.";
    compression_gzip_level: i32 = "compression.gzip.level" Int "-1"
        [Validator::GzipLevel] ["compression.gzip.level" Same]
        "The compression level if `compression.type` is `gzip`.";
    compression_lz4_level: i32 = "compression.lz4.level" Int "9"
        [Validator::Between(1, 17)] ["compression.lz4.level" Same]
        "The compression level if `compression.type` is `lz4`.";
    compression_type: TopicCompression = "compression.type" String "producer"
        [Validator::OneOf(TopicCompression::NAMES)] ["compression.type" Same]
        "The compression of stored batches; `producer` keeps that of the producer.";
    compression_zstd_level: i32 = "compression.zstd.level" Int "3"
        [Validator::Between(-131_072, 22)] ["compression.zstd.level" Same]
        "The compression level if `compression.type` is `zstd`.";
    delete_retention_ms: i64 = "delete.retention.ms" Long "86400000"
        [Validator::AtLeast(0)] ["log.cleaner.delete.retention.ms" Same]
        "How long a compacted topic keeps tombstones, so that slow consumers still see them.";
    errors_deadletterqueue_group_enable: bool = "errors.deadletterqueue.group.enable" Boolean "false"
        [Validator::Any] [] internal
        "Whether share groups can use the topic as a dead-letter queue.";
    file_delete_delay_ms: i64 = "file.delete.delay.ms" Long "60000"
        [Validator::AtLeast(0)] ["log.segment.delete.delay.ms" Same]
        "How long the renamed files of a deleted segment stay on disk.";
    flush_messages: i64 = "flush.messages" Long "9223372036854775807"
        [Validator::AtLeast(1)] ["log.flush.interval.messages" Same] (FLUSHED_BEFORE_ACK)
        "The number of records after which Kafka forces a flush.";
    flush_ms: i64 = "flush.ms" Long "9223372036854775807"
        [Validator::AtLeast(0)] ["log.flush.interval.ms" Same, "log.flush.scheduler.interval.ms" Same]
        (FLUSHED_BEFORE_ACK)
        "The time after which Kafka forces a flush.";
    follower_replication_throttled_replicas: Vec<String> =
        "follower.replication.throttled.replicas" List ""
        [Validator::ThrottledReplicas] []
        "The replicas with throttled replication on the follower side, as `partition:broker` pairs or `*`.";
    index_interval_bytes: i32 = "index.interval.bytes" Int "4096"
        [Validator::AtLeast(0)] ["log.index.interval.bytes" Same]
        "The size of the batches between two entries of the offset index. Values below 32 KiB count as 32 KiB.";
    internal_segment_bytes: Option<i32> = "internal.segment.bytes" Int null
        [Validator::AtLeast(1)] [] internal
        "A segment size below the minimum of `segment.bytes`, for tests.";
    leader_replication_throttled_replicas: Vec<String> =
        "leader.replication.throttled.replicas" List ""
        [Validator::ThrottledReplicas] []
        "The replicas with throttled replication on the leader side, as `partition:broker` pairs or `*`.";
    local_retention_bytes: i64 = "local.retention.bytes" Long "-2"
        [Validator::AtLeast(-2)] ["log.local.retention.bytes" Same]
        "The local size limit of a partition with tiered storage; -2 means `retention.bytes`.";
    local_retention_ms: i64 = "local.retention.ms" Long "-2"
        [Validator::AtLeast(-2)] ["log.local.retention.ms" Same]
        "The local retention time with tiered storage; -2 means `retention.ms`.";
    max_compaction_lag_ms: i64 = "max.compaction.lag.ms" Long "9223372036854775807"
        [Validator::AtLeast(1)] ["log.cleaner.max.compaction.lag.ms" Same]
        "The maximum time before a record becomes eligible for compaction.";
    max_decompressed_message_bytes: i32 = "max.decompressed.message.bytes" Int "2147483639"
        [Validator::Between(1, 2_147_483_639)] ["max.decompressed.message.bytes" Same] internal
        "The maximum size of a record in a compressed batch, after decompression.";
    max_message_bytes: i32 = "max.message.bytes" Int "1048588"
        [Validator::AtLeast(0)] ["message.max.bytes" Same]
        "The maximum size of a record batch after compression. Values above 100 MiB count as 100 MiB.";
    message_timestamp_after_max_ms: i64 = "message.timestamp.after.max.ms" Long "3600000"
        [Validator::AtLeast(0)] ["log.message.timestamp.after.max.ms" Same]
        "How far the timestamp of a record can be ahead of the broker's clock. Not used with `LogAppendTime`.";
    message_timestamp_before_max_ms: i64 = "message.timestamp.before.max.ms" Long "9223372036854775807"
        [Validator::AtLeast(0)] ["log.message.timestamp.before.max.ms" Same]
        "How far the timestamp of a record can be behind the broker's clock. Not used with `LogAppendTime`.";
    message_timestamp_type: TimestampType = "message.timestamp.type" String "CreateTime"
        [Validator::OneOf(TimestampType::NAMES)] ["log.message.timestamp.type" Same]
        "Whether the timestamp of a record is set by the producer (`CreateTime`) or by the broker when it appends the record (`LogAppendTime`).";
    min_cleanable_dirty_ratio: f64 = "min.cleanable.dirty.ratio" Double "0.5"
        [Validator::Between(0, 1)] ["log.cleaner.min.cleanable.ratio" Same]
        "The uncompacted fraction of a log at which compaction starts.";
    min_compaction_lag_ms: i64 = "min.compaction.lag.ms" Long "0"
        [Validator::AtLeast(0)] ["log.cleaner.min.compaction.lag.ms" Same]
        "The minimum time before a record can be compacted.";
    min_insync_replicas: i32 = "min.insync.replicas" Int "1"
        [Validator::AtLeast(1)] ["min.insync.replicas" Same]
        "The number of in-sync replicas that a write with `acks=all` needs, or all replicas if the partition has fewer.";
    preallocate: bool = "preallocate" Boolean "false"
        [Validator::Any] ["log.preallocate" Same] (ALLOCATED_IN_STEPS)
        "Whether new segment files are allocated at their full size.";
    remote_copy_lag_bytes: i64 = "remote.copy.lag.bytes" Long "-1"
        [Validator::AtLeast(-1)] ["log.remote.copy.lag.bytes" Same] internal
        "With tiered storage, how many bytes follow a segment before it is copied.";
    remote_copy_lag_ms: i64 = "remote.copy.lag.ms" Long "0"
        [Validator::AtLeast(-1)] ["log.remote.copy.lag.ms" Same] internal
        "With tiered storage, the age at which a segment is copied.";
    remote_log_copy_disable: bool = "remote.log.copy.disable" Boolean "false"
        [Validator::Any] []
        "Whether tiered storage stops copying segments to the remote tier.";
    remote_log_delete_on_disable: bool = "remote.log.delete.on.disable" Boolean "false"
        [Validator::Any] []
        "Allows setting `remote.storage.enable` back to `false`, which deletes the remote records.";
    remote_storage_enable: bool = "remote.storage.enable" Boolean "false"
        [Validator::Any] []
        "Whether the topic uses tiered storage. The brokers need a store, and the topic must not be compacted.";
    retention_bytes: i64 = "retention.bytes" Long "-1"
        [Validator::Any] ["log.retention.bytes" Same]
        "The size at which the oldest segments of a partition are deleted; -1 is no limit.";
    retention_ms: i64 = "retention.ms" Long "604800000"
        [Validator::AtLeast(-1)]
        ["log.retention.ms" Same, "log.retention.minutes" Minutes, "log.retention.hours" Hours]
        "The age at which segments are deleted; -1 is no limit.";
    segment_bytes: i32 = "segment.bytes" Int "1073741824"
        [Validator::AtLeast(1_048_576)] ["log.segment.bytes" Same]
        "The size at which a segment is closed and the next one starts.";
    segment_index_bytes: i32 = "segment.index.bytes" Int "10485760"
        [Validator::AtLeast(4)] ["log.index.size.max.bytes" Same]
        "The maximum size of the offset index of a segment. A full index closes the segment.";
    segment_jitter_ms: i64 = "segment.jitter.ms" Long "0"
        [Validator::AtLeast(0)] ["log.roll.jitter.ms" Same, "log.roll.jitter.hours" Hours]
        "The maximum random reduction of `segment.ms`, which keeps segments from rolling at the same time.";
    segment_ms: i64 = "segment.ms" Long "604800000"
        [Validator::AtLeast(1)] ["log.roll.ms" Same, "log.roll.hours" Hours]
        "The age at which a segment is closed even if it is not full.";
    unclean_leader_election_enable: bool = "unclean.leader.election.enable" Boolean "false"
        [Validator::Any] ["unclean.leader.election.enable" Same] (CONTROLLERS)
        "Whether an out-of-sync replica can become the leader if no in-sync replica is left.";
}

fn default_of<T: Setting>(name: &str) -> T {
    let value = definition(name).map_or(ConfigValue::Null, TopicConfigDef::default_value);
    T::from_value(&value).expect("the type of a field matches its definition")
}

/// Looks up the definition of a topic setting.
#[must_use]
pub fn definition(name: &str) -> Option<&'static TopicConfigDef> {
    DEFINITIONS.iter().find(|def| def.name == name)
}

impl TopicConfigDef {
    /// Parses a value of this setting.
    ///
    /// # Errors
    /// [`ConfigValueError`] if the value is invalid.
    pub fn parse(&self, text: &str) -> Result<ConfigValue, ConfigValueError> {
        value::parse(self.name, text, self.config_type, self.validator)
    }

    /// Returns the default value.
    #[must_use]
    pub fn default_value(&self) -> ConfigValue {
        let Some(text) = self.default else { return ConfigValue::Null };
        self.parse(text).expect("the table's defaults are valid")
    }
}

impl TopicConfig {
    /// Combines the values that are set for a topic with the defaults of the broker.
    ///
    /// # Errors
    /// [`TopicConfigError`] for the first value that is invalid or contradicts another one.
    pub fn parse(
        overrides: &BTreeMap<String, String>,
        defaults: &Self,
    ) -> Result<Self, TopicConfigError> {
        let (config, errors) = Self::parse_lenient(overrides, defaults);
        errors.into_iter().next().map_or(Ok(config), Err)
    }

    /// Like [`TopicConfig::parse`], for values that a controller has accepted already, such as one of another version of Apache Kafka.
    /// All valid values apply despite the errors: with the defaults, retention could delete records that the topic is meant to keep.
    #[must_use]
    pub fn parse_lenient(
        overrides: &BTreeMap<String, String>,
        defaults: &Self,
    ) -> (Self, Vec<TopicConfigError>) {
        let (mut config, mut errors) = (defaults.clone(), Vec::new());
        for (name, text) in overrides {
            match definition(name).map(|def| def.parse(text)) {
                Some(Ok(value)) => config.set(name, &value),
                Some(Err(error)) => errors.push(error.into()),
                None => errors.push(TopicConfigError::Unknown { name: name.clone() }),
            }
        }
        // Kafka 3 accepted smaller segments.
        if let Some(Ok(bytes @ 14..)) = overrides.get("segment.bytes").map(|it| it.trim().parse()) {
            config.segment_bytes = bytes;
        }
        if config.min_compaction_lag_ms > config.max_compaction_lag_ms {
            let (min_ms, max_ms) = (config.min_compaction_lag_ms, config.max_compaction_lag_ms);
            errors.push(TopicConfigError::CompactionLags { min_ms, max_ms });
            // Of the two, this one keeps more records.
            config.max_compaction_lag_ms = min_ms;
        }
        if config.remote_storage_enable && !config.has_store {
            errors.push(TopicConfigError::TieredStorage);
        }
        (config, errors)
    }

    /// Whether [`TopicConfig::parse_lenient`] has applied the value that it reports.
    #[must_use]
    pub fn applies_despite(&self, error: &TopicConfigError) -> bool {
        let TopicConfigError::Value(ConfigValueError::Invalid { name, value, .. }) = error else {
            return false;
        };
        self.get(name).and_then(|it| it.text()).as_ref() == Some(value)
    }

    /// Builds the default configuration of topics from the settings of the broker, which `broker`
    /// returns by name.
    ///
    /// # Errors
    /// A [`TopicConfigError`] for each broker setting whose value is invalid for its topic setting.
    pub fn from_broker(
        broker: impl Fn(&str) -> ConfigValue,
    ) -> Result<Self, Vec<TopicConfigError>> {
        let mut config = Self::default();
        let mut errors = Vec::new();
        for def in DEFINITIONS {
            let mut synonyms =
                def.synonyms.iter().map(|(name, unit)| (name, unit.convert(broker(name))));
            let Some((name, text)) = synonyms.find_map(|(name, value)| Some((name, value.text()?)))
            else {
                continue;
            };
            match value::parse(name, &text, def.config_type, def.validator) {
                Ok(value) => config.set(def.name, &value),
                Err(error) => errors.push(error.into()),
            }
        }
        if errors.is_empty() { Ok(config) } else { Err(errors) }
    }

    /// The age in milliseconds at which a segment is closed. Only closed segments are compacted.
    #[must_use]
    pub fn segment_ms_max(&self) -> i64 {
        match self.cleanup_policy.compact {
            true => self.segment_ms.min(self.max_compaction_lag_ms),
            false => self.segment_ms,
        }
    }

    /// The size in bytes at which a segment is closed.
    #[must_use]
    pub fn segment_bytes_max(&self) -> i32 {
        self.internal_segment_bytes.unwrap_or(self.segment_bytes)
    }
}

#[cfg(test)]
mod tests;
