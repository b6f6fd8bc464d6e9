//! The settings of a broker in a cluster.

use std::sync::Arc;

use millrace::config::Level;
use millrace::config::dynamic::ServerProperties;
use millrace_metadata::broker_config::BrokerOverrides;

use super::{load, notices, problems, start};

/// A broker of a cluster.
const BROKER: &str =
    "process.roles=broker\nnode.id=4\ncontroller.quorum.bootstrap.servers=c1:9093,c2:9093\n";

/// Settings that contradict those of [`BROKER`], with their error messages.
const REFUSED_IN_CLUSTERS: &[(&str, &str)] = &[
    (
        "controller.quorum.bootstrap.servers=c1",
        "controller.quorum.bootstrap.servers=c1: it must have the form host:port",
    ),
    (
        "controller.quorum.voters=4@c1:9093",
        "node.id=4: this id belongs to a controller: set node.id to an id that no other node has",
    ),
    (
        "controller.quorum.voters=c1:9093",
        "controller.quorum.voters=c1:9093: it must have the form id@host:port",
    ),
    (
        "controller.listener.names=SSL\nssl.truststore.type=BCFKS",
        "ssl.truststore.type: listener SSL: BCFKS is not implemented: remove the setting, or use JKS or PKCS12 or PEM",
    ),
    (
        "controller.listener.names=C\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT",
        "controller.listener.names=C: listener C has no security protocol: add C:PLAINTEXT to listener.security.protocol.map",
    ),
    (
        "controller.listener.names=C\nlisteners=PLAINTEXT://127.0.0.1:1,C://127.0.0.1:2",
        "listeners=C://127.0.0.1:2: controller.listener.names contains C, but this node is not a controller: remove the listener here, or there",
    ),
    (
        "listeners=A://127.0.0.1:1\nlistener.security.protocol.map=A:PLAINTEXT",
        "inter.broker.listener.name: other brokers connect to listener PLAINTEXT, which does not exist: set inter.broker.listener.name to one of the listeners",
    ),
    (
        "inter.broker.listener.name=X",
        "inter.broker.listener.name=X: it must be one of the listeners: PLAINTEXT",
    ),
    (
        "listeners=A://127.0.0.1:1,B://127.0.0.1:2\nlistener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT\n\
         advertised.listeners=B://127.0.0.1:2\ninter.broker.listener.name=A",
        "inter.broker.listener.name=A: other brokers cannot connect: add A to advertised.listeners",
    ),
];

#[test]
fn contradictory_settings_of_a_cluster_are_rejected() {
    for (text, expected) in REFUSED_IN_CLUSTERS {
        assert_eq!(problems(&format!("{BROKER}{text}")), [*expected], "{text}");
    }
    assert_eq!(
        problems("process.roles=broker\ncontroller.quorum.bootstrap.servers=c1:9093"),
        ["node.id: each node of a cluster needs an id of its own: set node.id"]
    );
}

#[test]
fn a_cluster_is_configured_with_kafkas_settings() {
    assert_eq!(start("").cluster, None);
    let text = "controller.listener.names=CONTROLLER\ninter.broker.listener.name=internal\n\
        listeners=PLAINTEXT://127.0.0.1:9092,INTERNAL://127.0.0.1:9094\n\
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
        controller.quorum.voters=1@c1:9093,3@c3:9093\nreplica.lag.time.max.ms=20000\n\
        replica.high.watermark.checkpoint.interval.ms=6000\n\
        broker.heartbeat.interval.ms=1000\ncontroller.quorum.fetch.timeout.ms=3000\n\
        replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n\
        default.replication.factor=3\nmin.insync.replicas=2\ncontrolled.shutdown.enable=false\n";
    let text = format!("{BROKER}{text}");
    assert_eq!(load(&text).expect("starts").notices, []);
    let cluster = start(&text).cluster.expect("a broker of a cluster");
    let controllers: Vec<_> = cluster.controllers.iter().map(ToString::to_string).collect();
    assert_eq!(controllers, ["c1:9093", "c2:9093", "c3:9093"]);
    assert_eq!(cluster.inter_broker_listener, "INTERNAL");
    assert_eq!((cluster.heartbeat_interval_ms, cluster.quorum.fetch_timeout_ms), (1_000, 3_000));
    assert!(!cluster.accepts_short_session);
    assert_eq!(cluster.replication.lag_ms_max, 20_000);
    assert_eq!(cluster.replication.checkpoint_interval_ms, 6_000);
    assert!(cluster.replication.rack_aware_reads && !cluster.controlled_shutdown);

    let timeouts = |text| {
        let found =
            start(&format!("{BROKER}{text}")).cluster.expect("a cluster").controller_timeouts;
        (found.connect_ms, found.response_ms)
    };
    assert_eq!(timeouts(""), (2_000, 5_000));
    let explicit = "socket.connection.setup.timeout.ms=10000\ncontroller.socket.timeout.ms=30000";
    assert_eq!(timeouts(explicit), (10_000, 30_000));

    let other_class = format!("{BROKER}replica.selector.class=a.B");
    let warnings = notices(&other_class, Level::Warning);
    assert!(
        warnings[0].starts_with("replica.selector.class: millrace cannot load"),
        "{warnings:?}"
    );
}

#[test]
fn cordoned_log_directories_are_some_or_all_of_them() {
    let dirs = format!("{BROKER}log.dirs=/a,/b,/c\n");
    for (text, expected) in [
        ("", vec![]),
        ("cordoned.log.dirs=/c,/a", vec![2, 0]),
        ("cordoned.log.dirs=*", vec![0, 1, 2]),
    ] {
        assert_eq!(start(&format!("{dirs}{text}")).cordoned_log_dirs, expected, "{text}");
    }
    for value in ["/d", "/a,*"] {
        let expected = format!(
            "cordoned.log.dirs={value}: it may only name directories of log.dirs, or be * for all of them"
        );
        assert_eq!(problems(&format!("{dirs}cordoned.log.dirs={value}")), [expected]);
    }
}

#[test]
fn contradictory_dynamic_setting_does_not_disable_the_others() {
    let config = start(&format!("{BROKER}log.cleaner.max.compaction.lag.ms=1000"));
    let values = [("log.cleaner.min.compaction.lag.ms", "2000"), ("log.retention.ms", "-1")];
    let default = Arc::new(values.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    let overrides = BrokerOverrides { default, ..BrokerOverrides::default() };
    let topics = &ServerProperties(Arc::new(config)).current(&overrides).topic_defaults;
    assert_eq!((topics.min_compaction_lag_ms, topics.retention_ms), (0, -1));
}
