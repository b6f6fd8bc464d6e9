//! The settings of share groups (KIP-932), of their coordinators and of dead letters (KIP-1191).

use millrace_coordinators::group::ShareGroupConfig;
use millrace_coordinators::share::config::{Overridable, ShareConfig};
use millrace_coordinators::share::coordinator::ShareCoordinatorConfig;
use millrace_metadata::controller::internal_topics::InternalTopicConfig;

use super::groups::{self, DELIVERY_LIMIT, LOCK_DURATION, RECORD_LOCKS};
use super::settings::Settings;
use super::{definitions, internal_topic};

/// With other classes than Kafka's, the progress of groups or their dead letters are somewhere else.
const PLUG_INS: [&str; 2] =
    ["group.share.persister.class.name", "group.share.dlq.manager.class.name"];

/// Everything about share groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareSettings {
    /// For group coordinators.
    pub groups: ShareGroupConfig,
    /// For the leaders of partitions.
    pub delivery: ShareConfig,
    /// For share coordinators.
    pub coordinator: ShareCoordinatorConfig,
    /// `share.coordinator.state.topic.*`. A single node caps the replication factor.
    pub topic: InternalTopicConfig,
    /// `errors.deadletterqueue.topic.name.prefix`.
    pub dead_letter_prefix: String,
    /// `errors.deadletterqueue.auto.create.topics.enable`.
    pub creates_dead_letter_topics: bool,
}

pub(super) fn read(s: &Settings) -> ShareSettings {
    let [timing, timing_min, timing_max] = groups::timings(s, "share");
    let retry_ms = s.count("group.share.initialize.retry.interval.ms");
    let prefix = s.text("errors.deadletterqueue.topic.name.prefix");
    ShareSettings {
        groups: ShareGroupConfig {
            timing,
            timing_min,
            timing_max,
            members_max: groups::size(s, "group.share.max.size"),
            initialize_retry_ms: retry_ms.max(s.count("offsets.commit.timeout.ms")),
        },
        delivery: ShareConfig {
            lock_ms: overridable(LOCK_DURATION, |key| s.count(key)),
            delivery_limit: overridable(DELIVERY_LIMIT, |key| {
                i16::try_from(s.integer(key)).unwrap_or(i16::MAX)
            }),
            locks_max: overridable(RECORD_LOCKS, |key| s.integer(key)),
            sessions_max: groups::size(s, "group.share.max.share.sessions"),
        },
        coordinator: ShareCoordinatorConfig {
            updates_per_snapshot: s
                .count_u32("share.coordinator.snapshot.update.records.per.snapshot"),
            write_timeout_ms: s.count("share.coordinator.write.timeout.ms"),
            prune_interval_ms: s.count("share.coordinator.state.topic.prune.interval.ms"),
            cold_snapshot_interval_ms: s
                .count("share.coordinator.cold.partition.snapshot.interval.ms"),
        },
        topic: internal_topic::read(s, "share.coordinator.state.topic"),
        dead_letter_prefix: prefix.unwrap_or_default().to_owned(),
        creates_dead_letter_topics: s.boolean("errors.deadletterqueue.auto.create.topics.enable"),
    }
}

/// Whether share groups could skip or drop records, because they rely on a Java class.
#[doc(hidden)]
pub fn needs_plug_in(s: &Settings) -> bool {
    let configured = PLUG_INS.into_iter().filter(|key| s.is_explicit(key));
    configured.filter_map(definitions::find).any(|it| s.text(it.name) != it.default)
}

fn overridable<T>(end: &str, value: impl Fn(&str) -> T) -> Overridable<T> {
    let [default, min, max] = groups::names_with_bounds("share", end).map(|key| value(&key));
    Overridable { default, min, max }
}
