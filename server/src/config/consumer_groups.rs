//! The settings of groups that use the consumer protocol (KIP-848).

use millrace_engine::group::assignor::Assignor;
use millrace_engine::group::{ConsumerGroupConfig, ConsumerTiming, MigrationPolicy};

use super::Problem;
use super::settings::Settings;

const ASSIGNORS: &str = "group.consumer.assignors";
const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";

/// The ends of the names of settings that also exist with `min.` and `max.` before that end.
const HEARTBEAT_INTERVAL: &str = "heartbeat.interval.ms";
const SESSION_TIMEOUT: &str = "session.timeout.ms";
const ASSIGNMENT_INTERVAL: &str = "assignment.interval.ms";

fn name(bound: &str, end: &str) -> String {
    format!("group.consumer.{bound}{end}")
}

/// Converts the settings.
pub(super) fn consumer_group_config(s: &Settings) -> ConsumerGroupConfig {
    let timing = |bound| {
        let ms = |end| i32::try_from(s.integer(&name(bound, end))).unwrap_or(i32::MAX);
        ConsumerTiming {
            heartbeat_interval_ms: ms(HEARTBEAT_INTERVAL),
            session_timeout_ms: ms(SESSION_TIMEOUT),
            assignment_interval_ms: ms(ASSIGNMENT_INTERVAL),
        }
    };
    let policy = s.text("group.consumer.migration.policy").unwrap_or_default();
    ConsumerGroupConfig {
        is_enabled: has_protocol(s, "consumer"),
        timing: timing(""),
        timing_min: timing("min."),
        timing_max: timing("max."),
        members_max: usize::try_from(s.count("group.consumer.max.size")).unwrap_or(usize::MAX),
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

/// Rejects what Kafka rejects, and assignors that are plug-ins.
pub(super) fn check(s: &Settings, problems: &mut Vec<Problem>) {
    let mut refuse = |key: &str, message: String| {
        problems.push(Problem::new(key, s.display_text(key), message));
    };
    for end in [HEARTBEAT_INTERVAL, SESSION_TIMEOUT, ASSIGNMENT_INTERVAL] {
        let [key, min_key, max_key] = ["", "min.", "max."].map(|bound| name(bound, end));
        let (min, max) = (s.integer(&min_key), s.integer(&max_key));
        if !(min..=max).contains(&s.integer(&key)) {
            refuse(&key, format!("it must be between {min_key}, {min}, and {max_key}, {max}"));
        }
    }
    let (interval_key, timeout_key) = (name("", HEARTBEAT_INTERVAL), name("", SESSION_TIMEOUT));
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
