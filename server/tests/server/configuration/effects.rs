//! Every setting that is documented as supported has a test that changes it and observes the effect. This table names them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millrace::config::definitions::{self, Status};
use millrace_metadata::topic_config;

use super::cluster_effects::CLUSTER;
use super::console_effects::CONSOLE;
use super::group_effects::GROUPS;
use super::tiering_effects::{TIERED_TOPICS, TIERING};
use super::token_effects::{TOKENS, Test};

/// The broker settings that set the defaults of topics. The effect of a default is that of the topic setting.
pub const DEFAULTS: Test = (
    "server/tests/server/configuration/topic_defaults.rs",
    "broker_settings_are_the_defaults_of_topics",
);

const CONFIGURATION: &str = "server/tests/server/configuration.rs";
const SIMULATED: &str = "server/src/launch/settings_tests.rs";
const METADATA_SNAPSHOTS: &str = "server/src/launch/settings_tests/metadata_snapshots.rs";
const CONSUMER_GROUPS: &str = "server/src/launch/settings_tests/consumer_groups.rs";
const LOG_CLEANER: &str = "server/src/launch/settings_tests/log_cleaner.rs";
const TRANSACTION_COORDINATOR: &str = "server/src/launch/settings_tests/transaction_coordinator.rs";
const ENGINE_SETTINGS: &str = "server/src/launch/engine_settings.rs";
const CLEANING: &str = "engine/src/partition/cleaning.rs";
const COMPACTION_JOBS: &str = "engine/tests/jobs/compaction.rs";
const TLS: &str = "server/security/src/tls/tests.rs";
const TLS_LISTENERS: &str = "server/src/launch/settings_tests/tls.rs";
const SASL: &str = "server/src/launch/settings_tests/sasl.rs";
const QUOTAS: &str = "server/src/launch/settings_tests/quotas.rs";
const LISTENER: &str = "server/src/net/listener.rs";

/// Broker settings, in the order of `docs/reference/settings.md`.
const BROKER: &[(&[&str], &[Test])] = &[
    (&["millrace.shards"], &[(ENGINE_SETTINGS, "broker_settings_reach_the_engine")]),
    (
        &["millrace.shards.active", "millrace.shards.shuffle.ms"],
        &[(ENGINE_SETTINGS, "active_shards_follow_the_load_unless_they_are_set")],
    ),
    (&["millrace.pin.cores"], &[(ENGINE_SETTINGS, "broker_settings_reach_the_engine")]),
    (
        &["millrace.memory.bytes"],
        &[
            (ENGINE_SETTINGS, "memory_is_divided_between_requests_and_the_engine"),
            ("tools/interop/checks/memory.py", "limit"),
        ],
    ),
    (
        &["millrace.read.cache.bytes"],
        &[
            (ENGINE_SETTINGS, "memory_is_divided_between_requests_and_the_engine"),
            ("engine/tests/jobs/read_cache.rs", "second_replay_is_served_from_memory"),
        ],
    ),
    (
        &["millrace.wal.bytes"],
        &[
            (ENGINE_SETTINGS, "broker_settings_reach_the_engine"),
            ("engine/src/wal/tests.rs", "flush_pressure_grows_with_the_number_of_full_files"),
        ],
    ),
    (
        &["millrace.wal.dirs"],
        &[
            (ENGINE_SETTINGS, "broker_settings_reach_the_engine"),
            ("engine/tests/broker/wal_dirs.rs", "records_are_recovered_from_the_wal_directory"),
        ],
    ),
    (&["millrace.durability"], &[(SIMULATED, "only_durable_acknowledgements_flush_the_disk")]),
    (
        &["millrace.commit.strategy"],
        &[
            (ENGINE_SETTINGS, "commit_strategy_is_pinned_by_its_name"),
            (
                "engine/tests/shard/write_path.rs",
                "pinned_strategy_decides_how_medium_appends_are_committed",
            ),
        ],
    ),
    (
        &["millrace.wal.sharing"],
        &[
            (ENGINE_SETTINGS, "sharing_of_the_wal_is_pinned_by_its_name"),
            (
                "engine/tests/broker/shared_wal.rs",
                "only_the_first_shard_writes_a_log_unless_sharing_is_off",
            ),
        ],
    ),
    (&["millrace.segment.recycle.ms"], &[("tools/interop/checks/recycling.py", "turned_off")]),
    (&["millrace.mirror.token.urls"], &[("tools/interop/checks/mirroring_security.py", "logins")]),
    (
        &["millrace.mirror.files.dir"],
        &[("tools/interop/checks/mirroring_security.py", "with_kerberos")],
    ),
    (&["millrace.io.backend"], &[("tools/interop/checks/io_backends.py", "choice")]),
    (
        &["millrace.validate.records"],
        &[(
            "server/src/launch/settings_tests/validation.rs",
            "records_are_validated_as_configured",
        )],
    ),
    (
        &["millrace.pacing.us"],
        &[("server/src/pacer.rs", "steady_small_requests_are_paced_as_configured")],
    ),
    (
        &["millrace.watchdog.ms"],
        &[("tools/interop/checks/supervision.py", "stuck_shard_is_logged")],
    ),
    (
        &["millrace.watchdog.action"],
        &[("tools/interop/checks/supervision.py", "stuck_shard_aborts")],
    ),
    (
        &["millrace.admin.listener"],
        &[("server/tests/server/admin.rs", "port_is_opened_as_configured_or_the_start_fails")],
    ),
    (
        &["millrace.admin.tls", "millrace.admin.users"],
        &[(
            "server/tests/server/connections/secrets.rs",
            "the_admin_port_serves_only_probes_without_a_login",
        )],
    ),
    (
        &["millrace.admin.remote.access"],
        &[("server/config/src/admin.rs", "remote_access_to_metrics_needs_consent")],
    ),
    (
        &["millrace.metrics.partitions.max"],
        &[("server/src/http/cluster_view_tests.rs", "cardinality_is_limited")],
    ),
    (
        &["millrace.scrub.interval.ms", "millrace.scrub.bytes.per.second"],
        &[(SIMULATED, "segments_are_scrubbed_as_often_and_as_fast_as_configured")],
    ),
    (
        &["millrace.cluster.id"],
        &[
            (ENGINE_SETTINGS, "broker_settings_reach_the_engine"),
            (
                "engine/tests/broker/log_dirs.rs",
                "configured_cluster_id_is_given_to_new_log_dirs_and_required_of_used_ones",
            ),
        ],
    ),
    (
        &["config.providers"],
        &[(
            "server/tests/server/configuration/container.rs",
            "providers_resolve_references_and_secrets_stay_hidden",
        )],
    ),
    (
        &["millrace.allow.plaintext.non.loopback"],
        &[(CONFIGURATION, "sample_configuration_of_kafka_is_accepted")],
    ),
    (
        &["transaction.partition.verification.enable"],
        &[(
            "server/src/api/transactions/tests/produce.rs",
            "verification_can_be_turned_off_for_the_classic_protocol",
        )],
    ),
    (
        &["add.partitions.to.txn.retry.backoff.ms", "add.partitions.to.txn.retry.backoff.max.ms"],
        &[(
            "server/src/api/transactions/tests/other_brokers.rs",
            "errors_of_a_remote_coordinator_reach_producers_as_their_version_requires",
        )],
    ),
    (
        &["ssl.allow.dn.changes", "ssl.allow.san.changes"],
        &[(TLS, "bad_new_certificate_keeps_the_old_one")],
    ),
    (
        &["ssl.cipher.suites", "ssl.enabled.protocols", "ssl.protocol"],
        &[(TLS, "versions_and_cipher_suites_are_negotiated_as_configured")],
    ),
    (
        &["ssl.client.auth", "ssl.principal.mapping.rules"],
        &[(TLS_LISTENERS, "certificate_decides_the_principal_unless_sasl_does")],
    ),
    (
        &[
            "ssl.endpoint.identification.algorithm",
            "ssl.keystore.certificate.chain",
            "ssl.keystore.key",
            "ssl.truststore.certificates",
        ],
        &[(TLS_LISTENERS, "nodes_verify_each_other_with_the_settings_of_their_listeners")],
    ),
    (
        &[
            "ssl.key.password",
            "ssl.keystore.location",
            "ssl.keystore.password",
            "ssl.truststore.location",
            "ssl.truststore.password",
        ],
        &[(TLS, "content_decides_the_format_of_a_store")],
    ),
    (
        &[
            "ssl.keymanager.algorithm",
            "ssl.keystore.type",
            "ssl.trustmanager.algorithm",
            "ssl.truststore.type",
        ],
        &[(TLS, "what_is_not_implemented_is_refused")],
    ),
    (
        &["authorizer.class.name"],
        &[(
            "server/src/api/authorization/standard_tests.rs",
            "decisions_follow_random_changes_of_the_acls",
        )],
    ),
    (
        &["sasl.enabled.mechanisms", "sasl.jaas.config", "millrace.initial.scram.credentials"],
        &[(SASL, "users_authenticate_with_the_enabled_mechanisms")],
    ),
    (
        &["connection.failed.authentication.delay.ms"],
        &[(SASL, "failures_are_delayed_counted_and_reveal_no_user")],
    ),
    (
        &["millrace.handshake.timeout.ms", "sasl.server.max.receive.size"],
        &[(SASL, "handshakes_are_limited_in_time_and_memory")],
    ),
    (
        &["sasl.mechanism.inter.broker.protocol", "sasl.mechanism.controller.protocol"],
        &[
            (
                "server/tests/server/configuration/sasl.rs",
                "broker_logs_in_with_the_modules_of_the_listener_that_it_connects_to",
            ),
            (SASL, "connections_to_other_nodes_authenticate_and_renew_their_sessions"),
        ],
    ),
    (&["connections.max.reauth.ms"], &[(SASL, "sessions_expire_unless_the_same_user_renews_them")]),
    (&["process.roles"], &[(CONFIGURATION, "invalid_settings_are_rejected")]),
    (
        &["node.id", "broker.rack", "num.partitions", "max.request.partition.size.limit"],
        &[(SIMULATED, "new_topics_follow_the_broker_settings")],
    ),
    (&["broker.id"], &[(CONFIGURATION, "settings_are_converted_to_types")]),
    (
        &["auto.create.topics.enable", "delete.topic.enable"],
        &[(SIMULATED, "topics_are_neither_created_nor_deleted_if_that_is_off")],
    ),
    (
        &["message.max.bytes"],
        &[(SIMULATED, "dynamic_settings_take_effect_at_once_and_survive_a_power_failure")],
    ),
    (
        &[
            "compression.type",
            "compression.gzip.level",
            "compression.lz4.level",
            "compression.zstd.level",
            "max.decompressed.message.bytes",
        ],
        &[DEFAULTS],
    ),
    (
        &["fetch.max.bytes", "max.incremental.fetch.session.cache.slots"],
        &[(SIMULATED, "fetches_follow_the_broker_settings")],
    ),
    (&["listeners", "advertised.listeners"], &[(CONFIGURATION, "settings_are_converted_to_types")]),
    (&["listener.security.protocol.map"], &[(CONFIGURATION, "settings_are_converted_to_types")]),
    (
        &["socket.request.max.bytes"],
        &[(
            "server/tests/server/session.rs",
            "invalid_requests_close_the_connection_with_a_logged_reason",
        )],
    ),
    (
        &["socket.send.buffer.bytes", "socket.receive.buffer.bytes"],
        &[(LISTENER, "socket_buffers_are_set_only_if_they_are_configured")],
    ),
    (
        &["socket.listen.backlog.size"],
        &[(
            "server/tests/server/connections.rs",
            "backlog_limits_the_connections_that_wait_to_be_accepted",
        )],
    ),
    (
        &["connections.max.idle.ms"],
        &[(
            "server/tests/server/session.rs",
            "many_stalled_clients_use_little_memory_and_do_not_affect_others",
        )],
    ),
    (
        &["max.connections", "max.connections.per.ip", "max.connections.per.ip.overrides"],
        &[(
            "server/tests/server/connections.rs",
            "connection_limits_can_be_changed_while_the_broker_runs",
        )],
    ),
    (
        &["max.connection.creation.rate"],
        &[(QUOTAS, "connections_wait_for_the_rate_of_the_broker_and_the_listener")],
    ),
    (
        &["quota.window.num", "quota.window.size.seconds"],
        &[(QUOTAS, "producers_can_save_up_their_quota_for_the_window")],
    ),
    (
        &["controller.quota.window.num", "controller.quota.window.size.seconds"],
        &[(QUOTAS, "mutations_are_rejected_or_delayed_beyond_the_quota")],
    ),
    (
        &["queued.max.request.bytes"],
        &[(ENGINE_SETTINGS, "memory_is_divided_between_requests_and_the_engine")],
    ),
    (&["log.dirs", "log.dir"], &[(ENGINE_SETTINGS, "broker_settings_reach_the_engine")]),
    (
        &[
            "log.cleanup.policy",
            "log.retention.ms",
            "log.retention.minutes",
            "log.retention.hours",
            "log.roll.ms",
            "log.roll.hours",
            "log.roll.jitter.ms",
            "log.roll.jitter.hours",
            "log.index.interval.bytes",
            "log.index.size.max.bytes",
            "log.message.timestamp.type",
            "log.message.timestamp.before.max.ms",
            "log.message.timestamp.after.max.ms",
            "log.cleaner.delete.retention.ms",
            "log.cleaner.min.compaction.lag.ms",
            "log.cleaner.max.compaction.lag.ms",
        ],
        &[DEFAULTS],
    ),
    (
        &[
            "log.retention.bytes",
            "log.segment.bytes",
            "log.retention.check.interval.ms",
            "log.segment.delete.delay.ms",
        ],
        &[(SIMULATED, "old_segments_are_deleted_as_configured")],
    ),
    (
        &["log.cleaner.enable", "log.cleaner.backoff.ms", "log.cleaner.min.cleanable.ratio"],
        &[(LOG_CLEANER, "compacted_topics_are_cleaned_as_configured")],
    ),
    (
        &["log.cleaner.dedupe.buffer.size", "log.cleaner.io.buffer.load.factor"],
        &[(COMPACTION_JOBS, "keys_that_exceed_the_offset_map_are_sorted_on_disk")],
    ),
    (
        &["log.cleaner.io.max.bytes.per.second"],
        &[(COMPACTION_JOBS, "the_bandwidth_limit_holds_for_reads_and_writes")],
    ),
    (
        &["log.flush.offset.checkpoint.interval.ms"],
        &[
            (ENGINE_SETTINGS, "broker_settings_reach_the_engine"),
            ("engine/tests/broker/checkpoints.rs", "recovery_points_are_written_periodically"),
        ],
    ),
    (
        &["producer.id.expiration.ms", "producer.id.expiration.check.interval.ms"],
        &[(SIMULATED, "idle_producers_are_forgotten_as_configured")],
    ),
    (
        &[
            "group.min.session.timeout.ms",
            "group.max.session.timeout.ms",
            "group.initial.rebalance.delay.ms",
            "group.max.size",
            "offset.metadata.max.bytes",
            "offsets.retention.minutes",
            "offsets.retention.check.interval.ms",
        ],
        &[(SIMULATED, "groups_follow_the_broker_settings")],
    ),
    (
        &[
            "group.coordinator.rebalance.protocols",
            "group.consumer.assignment.interval.ms",
            "group.consumer.assignors",
            "group.consumer.heartbeat.interval.ms",
            "group.consumer.max.size",
            "group.consumer.migration.policy",
            "group.consumer.session.timeout.ms",
        ],
        &[(CONSUMER_GROUPS, "consumer_groups_follow_the_broker_settings")],
    ),
    (
        &[
            "group.consumer.max.assignment.interval.ms",
            "group.consumer.max.heartbeat.interval.ms",
            "group.consumer.max.session.timeout.ms",
            "group.consumer.min.assignment.interval.ms",
            "group.consumer.min.heartbeat.interval.ms",
            "group.consumer.min.session.timeout.ms",
        ],
        &[(CONSUMER_GROUPS, "consumer_group_settings_outside_their_bounds_are_refused")],
    ),
    (
        &["group.consumer.regex.refresh.interval.ms"],
        &[(CONSUMER_GROUPS, "hidden_topics_are_matched_only_when_a_refresh_finds_them_allowed")],
    ),
    (
        &["offsets.topic.num.partitions", "offsets.topic.segment.bytes"],
        &[(SIMULATED, "new_topics_follow_the_broker_settings")],
    ),
    (
        &[
            "transaction.state.log.num.partitions",
            "transaction.state.log.segment.bytes",
            "transaction.state.log.min.isr",
        ],
        &[(TRANSACTION_COORDINATOR, "transaction_log_follows_its_settings")],
    ),
    (
        &["transaction.state.log.replication.factor"],
        &[(TRANSACTION_COORDINATOR, "cluster_asks_for_the_configured_replicas")],
    ),
    (
        &[
            "transaction.max.timeout.ms",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            "transaction.remove.expired.transaction.cleanup.interval.ms",
            "transactional.id.expiration.ms",
        ],
        &[(TRANSACTION_COORDINATOR, "transactions_time_out_and_ids_expire_as_configured")],
    ),
    (
        &["controller.listener.names"],
        &[(CONFIGURATION, "sample_configuration_of_kafka_is_accepted")],
    ),
    (
        &["controller.quorum.voters", "controller.quorum.bootstrap.servers"],
        &[(CONFIGURATION, "invalid_settings_are_rejected")],
    ),
    (
        &["metadata.log.segment.bytes", "metadata.log.segment.ms"],
        &[(SIMULATED, "metadata_log_has_segments_of_the_configured_size_and_age")],
    ),
    (
        &["metadata.log.max.record.bytes.between.snapshots", "metadata.max.retention.bytes"],
        &[(METADATA_SNAPSHOTS, "snapshots_replace_the_start_of_the_metadata_log")],
    ),
    (
        &["metadata.log.max.snapshot.interval.ms", "metadata.max.retention.ms"],
        &[(METADATA_SNAPSHOTS, "snapshots_are_written_and_deleted_after_the_configured_time")],
    ),
];

/// Topic settings.
const TOPIC: &[(&[&str], &[Test])] = &[
    (
        &["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"],
        &[
            (
                "server/src/cluster/throttle.rs",
                "throttles_hold_back_named_replicas_that_are_not_in_sync",
            ),
            ("tools/interop/checks/cluster_tools.py", "move_throttled"),
        ],
    ),
    (
        &["min.insync.replicas"],
        &[(
            "engine/tests/shard/in_sync.rs",
            "lower_minimum_of_in_sync_replicas_completes_waiting_appends",
        )],
    ),
    (
        &["cleanup.policy", "min.cleanable.dirty.ratio"],
        &[(LOG_CLEANER, "compacted_topics_are_cleaned_as_configured")],
    ),
    (
        &["delete.retention.ms"],
        &[("engine/src/compaction/tests.rs", "tombstones_stay_until_their_delete_horizon")],
    ),
    (&["min.compaction.lag.ms"], &[(CLEANING, "recent_segments_wait_for_the_minimum_lag")]),
    (
        &["max.compaction.lag.ms"],
        &[(CLEANING, "dirty_records_become_overdue_after_the_maximum_lag")],
    ),
    (
        &["compression.type"],
        &[("tools/interop/checks/daily_use.py", "batches_get_the_compression_of_their_topic")],
    ),
    (
        &["compression.gzip.level", "compression.lz4.level", "compression.zstd.level"],
        &[("engine/formats/src/record/tests/convert.rs", "compression_levels_have_an_effect")],
    ),
    (
        &["file.delete.delay.ms", "retention.bytes", "retention.ms", "segment.bytes"],
        &[(SIMULATED, "old_segments_are_deleted_as_configured")],
    ),
    (&["index.interval.bytes"], &[("engine/src/log/index_tests.rs", "entries_follow_kafkas_rule")]),
    (
        &["max.message.bytes"],
        &[(SIMULATED, "dynamic_settings_take_effect_at_once_and_survive_a_power_failure")],
    ),
    (
        &["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"],
        &[("engine/formats/src/record/tests/validate.rs", "invalid_records_are_listed")],
    ),
    (
        &["message.timestamp.type"],
        &[(
            "engine/formats/src/record/tests/validate.rs",
            "log_append_time_is_set_by_the_broker_only",
        )],
    ),
    (
        &["segment.index.bytes", "segment.jitter.ms", "segment.ms"],
        &[(SIMULATED, "segments_roll_by_age_and_index_size_as_configured")],
    ),
];

/// Compares the table with the settings that the documentation lists as supported. Returns what has to be done.
fn check(supported: &BTreeSet<&'static str>, table: &[(&[&'static str], &[Test])]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut listed: BTreeMap<&str, usize> = BTreeMap::new();
    for name in table.iter().flat_map(|(names, _)| names.iter()) {
        *listed.entry(name).or_default() += 1;
    }
    for name in supported.iter().filter(|name| !listed.contains_key(*name)) {
        problems.push(format!(
            "{name} is documented as supported, but has no row: write a test that changes the setting and observes \
             the effect, and add it; or correct the status in the setting's definition"
        ));
    }
    for (name, rows) in &listed {
        if !supported.contains(name) {
            problems.push(format!("{name} is not a supported setting: remove it from its row"));
        } else if *rows > 1 {
            problems.push(format!("{name} is in {rows} rows: keep one"));
        }
    }
    let tests: BTreeSet<Test> = table.iter().flat_map(|(_, tests)| tests.iter().copied()).collect();
    for (file, function) in tests {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
        let Ok(text) = std::fs::read_to_string(&path) else {
            problems.push(format!("{file} does not exist: name the file that has {function} now"));
            continue;
        };
        let keyword = if file.ends_with(".py") { "def" } else { "fn" };
        if !text.contains(&format!("{keyword} {function}(")) {
            problems.push(format!(
                "{file} has no function {function}: name the test that shows the same effect now"
            ));
        }
    }
    problems
}

#[test]
fn every_supported_setting_has_a_test_of_its_effect() {
    let is_supported =
        |status| matches!(status, Status::Supported | Status::Cluster(_) | Status::Controller(_));
    let of_brokers = definitions::all().filter(|definition| is_supported(definition.status));
    let of_topics =
        topic_config::DEFINITIONS.iter().filter(|def| !def.internal && def.no_effect.is_none());
    let mut problems = check(
        &of_brokers.map(|definition| definition.name).collect(),
        &[BROKER, GROUPS, TOKENS, CLUSTER, CONSOLE, TIERING].concat(),
    );
    problems
        .extend(check(&of_topics.map(|def| def.name).collect(), &[TOPIC, TIERED_TOPICS].concat()));
    assert!(
        problems.is_empty(),
        "server/tests/server/configuration/effects.rs does not match the settings and tests:\n  {}",
        problems.join("\n  ")
    );
}
