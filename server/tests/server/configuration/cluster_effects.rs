//! The rows of the table in `effects.rs` for the settings of clusters.

use super::token_effects::Test;

/// Settings of brokers in a cluster.
pub const CLUSTER: &[(&[&str], &[Test])] = &[
    (
        &["millrace.controller.quorum.enable"],
        &[(
            "server/tests/server/controllers.rs",
            "single_node_grows_into_a_quorum_and_cannot_go_back",
        )],
    ),
    (
        &[
            "auto.leader.rebalance.enable",
            "controller.quorum.auto.join.enable",
            "controller.quorum.election.timeout.ms",
            "leader.imbalance.check.interval.seconds",
            "metadata.log.dir",
            "metadata.max.idle.interval.ms",
            "unclean.leader.election.enable",
            "unclean.leader.election.interval.ms",
        ],
        &[("server/src/launch/controller_server.rs", "controller_settings_reach_the_quorum")],
    ),
    (&["cordoned.log.dirs"], &[("tools/interop/checks/cluster_log_dirs.py", "expect_cordoned")]),
    (
        &[
            "broker.heartbeat.interval.ms",
            "broker.session.timeout.ms",
            "controlled.shutdown.enable",
            "controller.quorum.fetch.max.bytes",
            "controller.quorum.fetch.snapshot.max.bytes",
            "controller.quorum.fetch.timeout.ms",
            "controller.quorum.request.timeout.ms",
            "controller.quorum.retry.backoff.ms",
            "controller.socket.timeout.ms",
            "default.replication.factor",
            "initial.broker.registration.timeout.ms",
            "inter.broker.listener.name",
            "min.insync.replicas",
            "offsets.commit.timeout.ms",
            "offsets.topic.replication.factor",
            "replica.fetch.backoff.ms",
            "replica.fetch.max.bytes",
            "replica.fetch.min.bytes",
            "replica.fetch.response.max.bytes",
            "replica.fetch.wait.max.ms",
            "replica.high.watermark.checkpoint.interval.ms",
            "replica.lag.time.max.ms",
            "replica.selector.class",
            "replica.socket.timeout.ms",
            "request.timeout.ms",
            "security.inter.broker.protocol",
            "socket.connection.setup.timeout.ms",
        ],
        &[(
            "server/tests/server/configuration/cluster.rs",
            "a_cluster_is_configured_with_kafkas_settings",
        )],
    ),
];
