//! The settings of single groups (`kafka-configs --entity-type groups`), as Kafka 4.4 defines them, and millrace's own.

use ConfigType::{Boolean, Int, List, Long, String as Text};
use Validator::{Any, AtLeast, DistinctList, OneOf};
use millrace_coordinators::share::config::OffsetReset;
use millrace_metadata::configs::ConfigMap;
use millrace_metadata::group_config::{DEAD_LETTER_TOPIC, STICKY, STREAMS_ASSIGNOR};
use millrace_metadata::topic_config::value::{self, ConfigType, ConfigValue, Validator};

use super::definitions;
use super::settings::Settings;

/// A setting of a group, or of a subscription to client metrics.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResourceSetting {
    pub(super) name: &'static str,
    pub(super) config_type: ConfigType,
    pub(super) default: &'static str,
    pub(super) validator: Validator,
    pub(super) doc: &'static str,
}

impl ResourceSetting {
    pub(super) const fn new(
        name: &'static str,
        config_type: ConfigType,
        default: &'static str,
        validator: Validator,
        doc: &'static str,
    ) -> Self {
        Self { name, config_type, default, validator, doc }
    }

    pub(super) fn parse(&self, text: &str) -> Result<ConfigValue, String> {
        value::parse(self.name, text, self.config_type, self.validator).map_err(|it| it.to_string())
    }
}

const OFFSET_RESET: &str = "share.auto.offset.reset";
const RACK_TAGS: &str = "streams.rack.aware.assignment.tags";

const ASSIGNMENT: &str = "Minimum time between two assignments of the group.";
const HEARTBEAT: &str = "How often the members of the group send heartbeats.";
const SESSION: &str =
    "How long the coordinator waits for a heartbeat before it removes a member from the group.";
const OFFLOAD: &str = "Whether Kafka computes assignments on background threads. It has no effect.";

/// The settings that are always described, sorted by name.
#[rustfmt::skip]
pub(super) const PUBLIC: &[ResourceSetting] = &[
    ResourceSetting::new("consumer.assignment.interval.ms", Int, "1000", AtLeast(0), ASSIGNMENT),
    ResourceSetting::new("consumer.heartbeat.interval.ms", Int, "5000", AtLeast(1), HEARTBEAT),
    ResourceSetting::new("consumer.session.timeout.ms", Int, "45000", AtLeast(1), SESSION),
    ResourceSetting::new("errors.deadletterqueue.copy.record.enable", Boolean, "false", Any,
        "Whether a dead letter has the key and the value of its record."),
    ResourceSetting::new(DEAD_LETTER_TOPIC, Text, "", Any,
        "The topic for dead letters of rejected records, and of records at the delivery limit."),
    ResourceSetting::new("share.assignment.interval.ms", Int, "1000", AtLeast(0), ASSIGNMENT),
    ResourceSetting::new(OFFSET_RESET, Text, "latest", Any,
        "Where the group starts in a partition: earliest, latest or by_duration:PnDTnHnMn.nS."),
    ResourceSetting::new("share.delivery.count.limit", Int, "5", AtLeast(2),
        "Maximum number of times that a record is delivered."),
    ResourceSetting::new("share.heartbeat.interval.ms", Int, "5000", AtLeast(1), HEARTBEAT),
    ResourceSetting::new("share.isolation.level", Text, "read_uncommitted", OneOf(&["read_committed", "read_uncommitted"]),
        "Whether the group gets records of open and aborted transactions."),
    ResourceSetting::new("share.partition.max.record.locks", Int, "2000", AtLeast(100),
        "How far beyond its oldest unfinished record the group gets records of a partition."),
    ResourceSetting::new("share.record.lock.duration.ms", Int, "30000", AtLeast(1000),
        "How long a fetched record stays locked."),
    ResourceSetting::new("share.renew.acknowledge.enable", Boolean, "true", Any,
        "Whether members may renew their locks."),
    ResourceSetting::new("share.session.timeout.ms", Int, "45000", AtLeast(1), SESSION),
    ResourceSetting::new("streams.assignment.interval.ms", Int, "1000", AtLeast(0), ASSIGNMENT),
    ResourceSetting::new(STREAMS_ASSIGNOR, Text, STICKY, OneOf(&[STICKY]),
        "The assignor of the group."),
    ResourceSetting::new("streams.heartbeat.interval.ms", Int, "5000", AtLeast(1), HEARTBEAT),
    ResourceSetting::new("streams.initial.rebalance.delay.ms", Int, "3000", AtLeast(0),
        "How long the empty group waits for more members."),
    ResourceSetting::new("streams.num.standby.replicas", Int, "0", AtLeast(0),
        "How many standby replicas each task with state has."),
    ResourceSetting::new(RACK_TAGS, List, "", DistinctList,
        "The client tags that members should have. They do not affect the assignment."),
    ResourceSetting::new("streams.session.timeout.ms", Int, "45000", AtLeast(1), SESSION),
];

/// Kafka's internal settings and millrace's own, which are described only if they are set.
#[rustfmt::skip]
pub(super) const INTERNAL: &[ResourceSetting] = &[
    ResourceSetting::new("consumer.assignor.offload.enable", Boolean, "true", Any, OFFLOAD),
    ResourceSetting::new("millrace.share.retry.backoff.max.ms", Int, "300000", AtLeast(1),
        "Maximum delay before a record is delivered again."),
    ResourceSetting::new("millrace.share.retry.backoff.ms", Int, "0", AtLeast(0),
        "Delay before a released or expired record is delivered again. It doubles with each delivery, and 0 turns it off."),
    ResourceSetting::new("share.assignor.offload.enable", Boolean, "true", Any, OFFLOAD),
    ResourceSetting::new("streams.acceptable.recovery.lag", Long, "10000", AtLeast(0),
        "The lag up to which a task counts as caught up."),
    ResourceSetting::new("streams.assignor.offload.enable", Boolean, "true", Any, OFFLOAD),
    ResourceSetting::new("streams.num.warmup.replicas", Int, "2", Validator::Between(0, 20),
        "As in Kafka, it has no effect."),
    ResourceSetting::new("streams.task.offset.interval.ms", Int, "60000", AtLeast(15_000),
        "How often members report the offsets of their tasks."),
];

pub(super) fn find(name: &str) -> Option<&'static ResourceSetting> {
    PUBLIC.iter().chain(INTERNAL).find(|setting| setting.name == name)
}

/// The broker setting that is the default of a group setting, if there is one.
pub(super) fn broker_synonym(name: &str) -> Option<&'static definitions::Definition> {
    definitions::find(&format!("group.{name}"))
}

/// Checks all values of a group against the broker's settings. The error is a message for the client.
pub(super) fn validate(values: &ConfigMap, broker: &Settings) -> Result<(), String> {
    for (name, text) in values {
        let setting = find(name).ok_or_else(|| format!("Unknown group config name: {name}"))?;
        let value = setting.parse(text)?;
        match value.integer() {
            Some(number) => check_bounds(name, number, broker)?,
            None => check_text(name, text, &value)?,
        }
    }
    for kind in ["consumer", "share", "streams"] {
        let (session, heartbeat) =
            (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
        let own = |name: &str| find(name)?.parse(values.get(name)?).ok()?.integer();
        let effective =
            |name: &str| own(name).unwrap_or_else(|| broker.integer(&format!("group.{name}")));
        if own(&session).or(own(&heartbeat)).is_some()
            && effective(&session) <= effective(&heartbeat)
        {
            return Err(format!("{session} must be greater than {heartbeat}"));
        }
    }
    Ok(())
}

/// The bounds of `consumer.session.timeout.ms` are `group.consumer.min.session.timeout.ms` and its counterpart, and so on.
fn check_bounds(name: &str, number: i64, broker: &Settings) -> Result<(), String> {
    let Some((kind, rest)) = name.split_once('.') else { return Ok(()) };
    let rest = rest.strip_prefix("num.").unwrap_or(rest);
    let bound = |side: &str| {
        definitions::find(&format!("group.{kind}.{side}.{rest}")).map(|it| broker.integer(it.name))
    };
    match (bound("min"), bound("max")) {
        (Some(min), Some(max)) if !(min..=max).contains(&number) => {
            Err(format!("{name} must be in the range {min} to {max} inclusive."))
        }
        (None, Some(max)) if number > max => {
            Err(format!("{name} must be less than or equal to {max}"))
        }
        _ => Ok(()),
    }
}

fn check_text(name: &str, text: &str, value: &ConfigValue) -> Result<(), String> {
    match (name, value) {
        (OFFSET_RESET, ConfigValue::Text(text)) if OffsetReset::parse(text).is_none() => {
            Err(format!(
                "Invalid value {text} for configuration {name}: The value must be either 'earliest', 'latest' or of the format \
             'by_duration:<PnDTnHnMn.nS>'."
            ))
        }
        (DEAD_LETTER_TOPIC, ConfigValue::Text(text)) if text.starts_with("__") => {
            Err(format!("{name}: DLQ topic name must not start with '__'"))
        }
        // Parsing drops duplicates.
        (RACK_TAGS, ConfigValue::List(tags)) if tags.len().max(1) < text.split(',').count() => {
            Err(format!("{name} must not contain duplicate tag keys."))
        }
        _ => Ok(()),
    }
}
