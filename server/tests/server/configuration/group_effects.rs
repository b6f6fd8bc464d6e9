//! The rows of the table in `effects.rs` for the settings of streams groups and share groups, and for limits of memory.

use super::token_effects::Test;

const STREAMS_GROUPS: &str = "server/src/launch/settings_tests/streams_groups.rs";
const SHARE: &str = "server/src/launch/settings_tests/share_settings.rs";
const DEAD_LETTERS: &str = "server/src/launch/settings_tests/dead_letters.rs";
const REACH_THE_ENGINE: Test =
    ("server/src/launch/engine_settings.rs", "broker_settings_reach_the_engine");

pub const GROUPS: &[(&[&str], &[Test])] = &[
    (
        &[
            "group.streams.acceptable.recovery.lag",
            "group.streams.assignment.interval.ms",
            "group.streams.heartbeat.interval.ms",
            "group.streams.initial.rebalance.delay.ms",
            "group.streams.max.size",
            "group.streams.num.standby.replicas",
            "group.streams.rack.aware.assignment.tags",
            "group.streams.session.timeout.ms",
            "group.streams.task.offset.interval.ms",
        ],
        &[(STREAMS_GROUPS, "streams_groups_follow_the_broker_settings")],
    ),
    (
        &[
            "group.streams.max.assignment.interval.ms",
            "group.streams.max.heartbeat.interval.ms",
            "group.streams.max.session.timeout.ms",
            "group.streams.max.standby.replicas",
            "group.streams.min.assignment.interval.ms",
            "group.streams.min.heartbeat.interval.ms",
            "group.streams.min.session.timeout.ms",
            "group.streams.min.task.offset.interval.ms",
        ],
        &[(STREAMS_GROUPS, "contradictory_streams_group_settings_are_reconciled")],
    ),
    (
        &["millrace.group.memory.bytes"],
        &[(SHARE, "abandoned_groups_are_limited_and_do_not_stop_others")],
    ),
    (
        &["millrace.producer.memory.bytes"],
        &[(
            "server/tests/server/producer_limit.rs",
            "new_producers_wait_for_memory_while_known_ones_continue",
        )],
    ),
    (
        &["millrace.list.memory.bytes"],
        &[("server/tests/server/list_limit.rs", "a_very_long_list_delays_no_shorter_one")],
    ),
    (
        &["millrace.socket.memory.bytes"],
        &[("server/tests/server/socket_limit.rs", "stalled_readers_share_the_memory_for_sockets")],
    ),
    (
        &["millrace.partitions.max"],
        &[(
            "server/tests/server/partition_limit.rs",
            "partitions_beyond_the_limit_of_a_broker_are_refused",
        )],
    ),
    (
        &["group.streams.assignors"],
        &[(STREAMS_GROUPS, "assignor_plug_in_is_replaced_for_the_broker_and_refused_for_a_group")],
    ),
    (
        &[
            "group.share.assignment.interval.ms",
            "group.share.heartbeat.interval.ms",
            "group.share.max.size",
            "group.share.session.timeout.ms",
        ],
        &[(SHARE, "share_group_membership_follows_the_broker_settings")],
    ),
    (
        &[
            "group.share.delivery.count.limit",
            "group.share.max.share.sessions",
            "group.share.partition.max.record.locks",
            "group.share.record.lock.duration.ms",
        ],
        &[(SHARE, "delivery_follows_the_broker_settings")],
    ),
    (
        &[
            "group.share.assignors",
            "group.share.max.assignment.interval.ms",
            "group.share.max.delivery.count.limit",
            "group.share.max.heartbeat.interval.ms",
            "group.share.max.partition.max.record.locks",
            "group.share.max.record.lock.duration.ms",
            "group.share.max.session.timeout.ms",
            "group.share.min.assignment.interval.ms",
            "group.share.min.delivery.count.limit",
            "group.share.min.heartbeat.interval.ms",
            "group.share.min.partition.max.record.locks",
            "group.share.min.record.lock.duration.ms",
            "group.share.min.session.timeout.ms",
        ],
        &[(SHARE, "contradictory_share_group_settings_are_reconciled")],
    ),
    (
        &[
            "share.coordinator.state.topic.min.isr",
            "share.coordinator.state.topic.num.partitions",
            "share.coordinator.state.topic.replication.factor",
            "share.coordinator.state.topic.segment.bytes",
        ],
        &[(SHARE, "share_state_topic_follows_the_broker_settings")],
    ),
    (
        &[
            "share.coordinator.cold.partition.snapshot.interval.ms",
            "share.coordinator.snapshot.update.records.per.snapshot",
            "share.coordinator.state.topic.prune.interval.ms",
        ],
        &[(SHARE, "share_state_is_pruned_up_to_snapshots_as_configured")],
    ),
    (
        &["errors.deadletterqueue.auto.create.topics.enable"],
        &[(
            DEAD_LETTERS,
            "dead_letters_have_the_headers_of_kafka_and_go_to_a_topic_created_on_demand",
        )],
    ),
    (
        &["errors.deadletterqueue.topic.name.prefix"],
        &[(DEAD_LETTERS, "dead_letters_wait_for_a_topic_that_meets_the_rules")],
    ),
    (
        &["group.share.initialize.retry.interval.ms"],
        &[
            REACH_THE_ENGINE,
            (
                "engine/coordinators/src/group/tests/share/state_changes.rs",
                "unreported_change_is_repeated_after_the_retry_interval",
            ),
        ],
    ),
    (
        &["share.coordinator.write.timeout.ms"],
        &[
            REACH_THE_ENGINE,
            (
                "engine/tests/shard/share_state.rs",
                "share_state_waits_for_followers_until_its_own_timeout",
            ),
        ],
    ),
];
