//! The settings of consumer groups (KIP-848) and streams groups (KIP-1071), and the checks that also cover those of share groups.

use millrace_coordinators::group::assignor::Assignor;
use millrace_coordinators::group::{
    ConsumerGroupConfig, MemberTiming, MigrationPolicy, StreamsGroupConfig,
};
use millrace_metadata::group_config::STICKY;
use millrace_metadata::topic_config::value::ConfigValue;

use super::settings::Settings;
use super::{Notice, Problem, definitions};

const ASSIGNORS: &str = "group.consumer.assignors";
const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";

/// The ends of the names of settings that also exist with `min.` and `max.` before that end.
const HEARTBEAT_INTERVAL: &str = "heartbeat.interval.ms";
const SESSION_TIMEOUT: &str = "session.timeout.ms";
const ASSIGNMENT_INTERVAL: &str = "assignment.interval.ms";
pub(super) const LOCK_DURATION: &str = "record.lock.duration.ms";
pub(super) const DELIVERY_LIMIT: &str = "delivery.count.limit";
pub(super) const RECORD_LOCKS: &str = "partition.max.record.locks";
const OF_MEMBERS: &[&str] = &[HEARTBEAT_INTERVAL, SESSION_TIMEOUT, ASSIGNMENT_INTERVAL];
const OF_RECORDS: &[&str] = &[LOCK_DURATION, DELIVERY_LIMIT, RECORD_LOCKS];

/// The kinds of groups that have a single assignor, with its name and its class in [`KAFKA_PACKAGE`].
const SINGLE_ASSIGNORS: [(&str, &str, &str); 2] = [
    ("share", "simple", "assignor.SimpleAssignor"),
    ("streams", STICKY, "streams.assignor.StickyTaskAssignor"),
];
const KAFKA_PACKAGE: &str = "org.apache.kafka.coordinator.group.";

/// Settings, each with one that must not be larger.
const ORDER: [(&str, &str); 3] = [
    ("group.share.max.share.sessions", "group.share.max.size"),
    ("group.streams.max.standby.replicas", "group.streams.num.standby.replicas"),
    ("group.streams.task.offset.interval.ms", "group.streams.min.task.offset.interval.ms"),
];

fn name(kind: &str, bound: &str, end: &str) -> String {
    format!("group.{kind}.{bound}{end}")
}

/// The name of a setting, and those of its lower and its upper bound.
pub(super) fn names_with_bounds(kind: &str, end: &str) -> [String; 3] {
    ["", "min.", "max."].map(|bound| name(kind, bound, end))
}

fn small(s: &Settings, key: &str) -> i32 {
    i32::try_from(s.integer(key)).unwrap_or(i32::MAX)
}

pub(super) fn size(s: &Settings, key: &str) -> usize {
    usize::try_from(s.count(key)).unwrap_or(usize::MAX)
}

/// The default, the lower bounds and the upper bounds.
pub(super) fn timings(s: &Settings, kind: &str) -> [MemberTiming; 3] {
    ["", "min.", "max."].map(|bound| MemberTiming {
        heartbeat_interval_ms: small(s, &name(kind, bound, HEARTBEAT_INTERVAL)),
        session_timeout_ms: small(s, &name(kind, bound, SESSION_TIMEOUT)),
        assignment_interval_ms: small(s, &name(kind, bound, ASSIGNMENT_INTERVAL)),
    })
}

pub(super) fn streams_group_config(s: &Settings) -> StreamsGroupConfig {
    let [timing, timing_min, timing_max] = timings(s, "streams");
    let tags = s.list("group.streams.rack.aware.assignment.tags");
    StreamsGroupConfig {
        is_enabled: has_protocol(s, "streams"),
        timing,
        timing_min,
        timing_max,
        members_max: size(s, "group.streams.max.size"),
        initial_rebalance_delay_ms: s.count("group.streams.initial.rebalance.delay.ms"),
        standby_replicas: size(s, "group.streams.num.standby.replicas"),
        standby_replicas_max: size(s, "group.streams.max.standby.replicas"),
        task_offset_interval_ms: small(s, "group.streams.task.offset.interval.ms"),
        task_offset_interval_ms_min: small(s, "group.streams.min.task.offset.interval.ms"),
        acceptable_recovery_lag: s.integer("group.streams.acceptable.recovery.lag"),
        required_tags: tags.iter().map(ToString::to_string).collect(),
    }
}

pub(super) fn consumer_group_config(s: &Settings) -> ConsumerGroupConfig {
    let [timing, timing_min, timing_max] = timings(s, "consumer");
    let policy = s.text("group.consumer.migration.policy").unwrap_or_default();
    ConsumerGroupConfig {
        is_enabled: has_protocol(s, "consumer"),
        timing,
        timing_min,
        timing_max,
        members_max: size(s, "group.consumer.max.size"),
        assignors: s.list(ASSIGNORS).iter().filter_map(|one| Assignor::from_setting(one)).collect(),
        migration_policy: match policy.to_ascii_lowercase().as_str() {
            "disabled" => MigrationPolicy::Disabled,
            "upgrade" => MigrationPolicy::Upgrade,
            "downgrade" => MigrationPolicy::Downgrade,
            _ => MigrationPolicy::Bidirectional,
        },
        regex_refresh_interval_ms: s.count("group.consumer.regex.refresh.interval.ms"),
    }
}

fn has_protocol(s: &Settings, protocol: &str) -> bool {
    s.list(PROTOCOLS).iter().any(|enabled| enabled.eq_ignore_ascii_case(protocol))
}

/// Resolves contradictions and plug-ins in the settings of share and streams groups, with warnings. Release 0.3 starts with these.
///
/// A default yields to a configured value. If both are configured, the bound yields.
pub(super) fn reconcile(s: &mut Settings, notices: &mut Vec<Notice>) {
    let mut pairs = ORDER.map(|(upper, lower)| (lower.to_owned(), upper.to_owned())).to_vec();
    for (kind, more) in [("share", OF_RECORDS), ("streams", &[][..])] {
        for end in OF_MEMBERS.iter().chain(more) {
            let [key, min_key, max_key] = names_with_bounds(kind, end);
            pairs.extend([(min_key, key.clone()), (key, max_key)]);
        }
    }
    // The values are final before any bound follows them.
    for moves_bounds in [false, true] {
        for (lower, upper) in &pairs {
            let (bound, key) =
                if lower.contains(".min.") { (lower, upper) } else { (upper, lower) };
            let (moved, cause) = if moves_bounds { (bound, key) } else { (key, bound) };
            if s.integer(lower) > s.integer(upper)
                && (moves_bounds || (s.is_explicit(bound) && !s.is_explicit(key)))
            {
                let value = small(s, cause);
                notices.extend(adjust(s, moved, value, cause));
            }
        }
        if !moves_bounds {
            notices.extend(
                ["share", "streams"].into_iter().filter_map(|kind| fit_heartbeats(s, kind)),
            );
        }
    }
    for (kind, assignor, class) in SINGLE_ASSIGNORS {
        let key = name(kind, "", "assignors");
        let is_known =
            |one: &str| one == assignor || one.strip_prefix(KAFKA_PACKAGE) == Some(class);
        if !matches!(s.list(&key), [one] if is_known(one))
            && let Some(definition) = definitions::find(&key)
        {
            s.set_default(definition.name, definition.default_value());
            let message = format!(
                "{kind} groups use {assignor} instead, because millrace loads no Java classes"
            );
            notices.push(Notice::warning(&key, message));
        }
    }
}

/// Gives members three heartbeats in a session, if they would have none.
fn fit_heartbeats(s: &mut Settings, kind: &str) -> Option<Notice> {
    let [interval, timeout] = [HEARTBEAT_INTERVAL, SESSION_TIMEOUT].map(|end| name(kind, "", end));
    let timeout_ms = Some(small(s, &timeout)).filter(|ms| *ms <= small(s, &interval))?;
    adjust(s, &interval, (timeout_ms / 3).max(1), &timeout)
}

/// Changes `key` because of the setting `cause`, and returns the warning.
fn adjust(s: &mut Settings, key: &str, value: i32, cause: &str) -> Option<Notice> {
    let message =
        format!("{key} is {value} instead of {}, which contradicts this setting", s.integer(key));
    s.set_default(definitions::find(key)?.name, ConfigValue::Int(value));
    Some(Notice::warning(cause, message))
}

/// Rejects contradictory values of consumer groups, and assignors that are plug-ins.
pub(super) fn check(s: &Settings, problems: &mut Vec<Problem>) {
    let mut refuse = |key: &str, message: String| {
        problems.push(Problem::new(key, s.display_text(key), message));
    };
    for end in OF_MEMBERS {
        let [key, min_key, max_key] = names_with_bounds("consumer", end);
        let (min, max) = (s.integer(&min_key), s.integer(&max_key));
        if !(min..=max).contains(&s.integer(&key)) {
            refuse(&key, format!("it must be between {min_key}, {min}, and {max_key}, {max}"));
        }
    }
    let [interval_key, timeout_key] =
        [HEARTBEAT_INTERVAL, SESSION_TIMEOUT].map(|end| name("consumer", "", end));
    let timeout = s.integer(&timeout_key);
    if s.integer(&interval_key) >= timeout {
        refuse(&interval_key, format!("it must be less than {timeout_key}, {timeout}"));
    }
    let assignors = s.list(ASSIGNORS);
    if assignors.is_empty() || assignors.iter().any(|one| Assignor::from_setting(one).is_none()) {
        let message = "it must list uniform, range or both, because millrace loads no Java classes";
        refuse(ASSIGNORS, message.to_owned());
    }
    if !has_protocol(s, "classic") {
        refuse(PROTOCOLS, "it must contain classic".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use crate::{HostEnvironment, load};

    #[test]
    fn default_bounds_yield_to_configured_values() {
        let host = HostEnvironment { cores: 1, host_name: None };
        for (key, bound, value) in [
            ("share.partition.max.record.locks", "share.max.partition.max.record.locks", 10_000),
            ("share.record.lock.duration.ms", "share.min.record.lock.duration.ms", 5000),
            ("streams.session.timeout.ms", "streams.min.session.timeout.ms", 10_000),
            ("streams.num.standby.replicas", "streams.max.standby.replicas", 3),
        ] {
            let (key, bound) = (format!("group.{key}"), format!("group.{bound}"));
            let loaded = load(format!("{key}={value}").as_bytes(), &[], &host).unwrap();
            assert_eq!(loaded.config.settings.integer(&key), value);
            assert_eq!(loaded.config.settings.integer(&bound), value);
            assert!(loaded.notices.iter().any(|it| it.key == key));
        }
    }
}
