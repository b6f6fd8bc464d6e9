//! The settings of tiered storage. Loading them opens no store.

use std::sync::Arc;

use millrace::config::describe::describe_broker;
use millrace::config::dynamic::ServerProperties;
use millrace::config::resource_limits::ResourceLimits;
use millrace::config::{Level, document};
use millrace_metadata::broker_config::{BrokerOverrides, DynamicBrokerConfig};
use millrace_tiering::settings::TieringSettings;

use super::{container, load, notices, start};

const STORE: &str = "rsm.config.storage.root=/store\n";
const ENABLE: &str = "remote.log.storage.system.enable";
const AIVEN: &str =
    "remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager\n";
const CLUSTER: &str =
    "process.roles=broker\nnode.id=1\ncontroller.quorum.bootstrap.servers=localhost:9093\n";

fn settings(text: &str) -> TieringSettings {
    start(&format!("{STORE}{text}")).tiering.expect("has a store").settings
}

#[test]
fn store_alone_turns_tiering_on_unless_the_file_is_written_for_kafka() {
    let renamed = "remote.log.storage.manager.impl.prefix=a.\na.storage.root=/store\n\
        remote.log.metadata.manager.impl.prefix=b.\nb.remote.log.metadata.topic.min.isr=1";
    for (text, is_on) in [
        (STORE.to_owned(), true),
        (renamed.to_owned(), true),
        (format!("{STORE}{AIVEN}{ENABLE}=true"), true),
        (format!("{STORE}{AIVEN}"), false),
        (format!("{STORE}{ENABLE}=false"), false),
        (format!("{ENABLE}=true"), false),
    ] {
        let config = start(&text);
        assert_eq!(
            [config.tiering.is_some(), config.topic_defaults.has_store],
            [is_on; 2],
            "{text}"
        );
        assert_eq!(notices(&text, Level::Warning).is_empty(), is_on, "{text}");
    }
    assert_eq!(settings(""), TieringSettings::default());
}

#[test]
fn broker_starts_without_a_store_that_it_cannot_honour_and_names_the_cause() {
    for (line, cause) in [
        ("remote.log.storage.manager.class.name=example.Store", "example.Store"),
        ("remote.log.metadata.manager.class.name=example.Catalog", "example.Catalog"),
        ("rsm.config.encryption.enabled=true", "rsm.config.encryption.enabled"),
        ("rsm.config.chunk.size=hunter2", "rsm.config.chunk.size"),
        ("rlmm.config.remote.log.metadata.topic.min.isr=0", "min.isr"),
    ] {
        let text = format!("{STORE}{ENABLE}=true\n{line}");
        let (config, warning) = (start(&text), notices(&text, Level::Warning).concat());
        assert!(config.tiering.is_none() && !config.topic_defaults.has_store, "{line}");
        assert!(warning.contains("TIERED STORAGE IS OFF") && warning.contains(cause), "{warning}");
        assert!(!warning.contains("hunter2"), "{warning}");
    }
}

#[test]
fn controller_accepts_tiered_topics_without_a_store_of_its_own() {
    let config = start(&format!(
        "process.roles=controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:9093\n\
         listeners=CONTROLLER://localhost:9093\ncontroller.listener.names=CONTROLLER\n{ENABLE}=true"
    ));
    assert!(config.tiering.is_none() && config.topic_defaults.has_store);
}

#[test]
fn metadata_topic_has_the_replicas_of_the_other_topics_by_default() {
    let own = ["num.partitions=5", "replication.factor=4", "min.isr=3"]
        .map(|it| format!("rlmm.config.remote.log.metadata.topic.{it}\n"))
        .concat();
    for (text, expected) in [
        (CLUSTER.to_owned(), (50, 3, 2)),
        (format!("{CLUSTER}offsets.topic.replication.factor=2"), (50, 2, 1)),
        (format!("{CLUSTER}{own}"), (5, 4, 3)),
        (own, (5, 1, 1)),
    ] {
        let topic = settings(&text).metadata_topic;
        assert_eq!(
            (topic.partitions, topic.replication_factor, topic.min_insync_replicas),
            expected
        );
    }
}

#[test]
fn limits_change_at_run_time_but_the_store_does_not() {
    let properties = ServerProperties(Arc::new(start(STORE)));
    let values = [
        ("remote.log.manager.copy.max.bytes.per.second", "1"),
        ("remote.log.manager.fetch.max.bytes.per.second", "2"),
        ("remote.log.manager.copier.thread.pool.size", "3"),
        ("remote.log.manager.expiration.thread.pool.size", "4"),
        ("remote.log.reader.threads", "5"),
        ("remote.fetch.max.wait.ms", "6"),
        ("remote.list.offsets.request.timeout.ms", "7"),
        ("follower.fetch.last.tiered.offset.enable", "true"),
    ];
    let default = Arc::new(values.map(|(key, text)| (key.to_owned(), text.to_owned())).into());
    let overrides = BrokerOverrides { default, ..Default::default() };
    let expected = TieringSettings {
        upload_bytes_per_second: Some(1),
        read_bytes_per_second: Some(2),
        uploads_max: 3,
        deletions_max: 4,
        downloads_max: 5,
        fetch_wait_ms: 6,
        list_offsets_timeout_ms: 7,
        follower_skips_uploaded: true,
        ..TieringSettings::default()
    };
    assert_eq!(
        properties.current(&overrides).tiering.as_ref().map(|it| it.settings),
        Some(expected)
    );
    let changes = [("rsm.config.key.prefix".to_owned(), Some("other/".to_owned()))].into();
    assert!(properties.validate(&changes, true, &overrides).unwrap_err().contains("restart"));
}

#[test]
fn memory_follows_the_limit_of_the_container() {
    let limits =
        ResourceLimits { memory_bytes: 256 << 20, discardable_bytes: 0, open_files: u64::MAX };
    let config = limits.fit(load(STORE).unwrap()).unwrap().config;
    assert!(config.millrace.memory_bytes < 256 << 20);
    assert_eq!(config.tiering.unwrap().settings.memory_bytes, config.millrace.memory_bytes / 4);
}

#[test]
fn variables_configure_a_store_whose_secrets_stay_hidden() {
    let variables = [
        "KAFKA_RSM_CONFIG_STORAGE_S3_BUCKET_NAME=records",
        "KAFKA_RSM_CONFIG_STORAGE_S3_ENDPOINT_URL=http://127.0.0.1:1",
        "KAFKA_RSM_CONFIG_STORAGE_AWS_ACCESS_KEY_ID=hunter2",
        "KAFKA_RSM_CONFIG_STORAGE_AWS_SECRET_ACCESS_KEY=hunter2",
        "KAFKA_RLMM_CONFIG_REMOTE_LOG_METADATA_COMMON_CLIENT_SASL_JAAS_CONFIG=hunter2",
    ];
    let loaded = container::load(&container::new_root("tiering"), &variables, &[]).unwrap();
    let config = &loaded.config;
    assert!(config.tiering.as_ref().unwrap().store.location().starts_with("s3://records"));
    let shown =
        (&loaded.notices, &config.tiering, describe_broker(config), document::properties(config));
    assert!(!format!("{shown:?}").contains("hunter2"));
}
