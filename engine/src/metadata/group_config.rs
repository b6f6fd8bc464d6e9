//! The settings of single groups, which `kafka-configs --entity-type groups` changes.

use std::sync::Arc;

use super::configs::{ConfigResource, Configs, ResourceKind};

/// The settings of one consumer group that override the broker's.
///
/// The values were within the broker's bounds when they were set. The bounds may have changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupOverrides {
    /// `consumer.session.timeout.ms`.
    pub session_timeout_ms: Option<i32>,
    /// `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Option<i32>,
    /// `consumer.assignment.interval.ms`.
    pub assignment_interval_ms: Option<i32>,
}

impl GroupOverrides {
    /// Looks up the overrides of a group.
    #[must_use]
    pub fn of(configs: &Configs, group_id: &str) -> Self {
        let resource = ConfigResource { kind: ResourceKind::GROUP, name: Arc::from(group_id) };
        let values = configs.get(&resource);
        let number = |name: &str| values?.get(name)?.trim_matches(|c| c <= ' ').parse().ok();
        Self {
            session_timeout_ms: number("consumer.session.timeout.ms"),
            heartbeat_interval_ms: number("consumer.heartbeat.interval.ms"),
            assignment_interval_ms: number("consumer.assignment.interval.ms"),
        }
    }
}
