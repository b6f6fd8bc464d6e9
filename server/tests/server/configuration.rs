//! Loading configurations: Kafka's sample file, invalid settings, warnings, and the generated documentation.

mod bitnami;
mod cluster;
mod cluster_effects;
mod console_effects;
mod container;
mod controller;
mod effects;
mod files;
mod group_effects;
mod host;
mod sasl;
mod tiering;
mod tiering_effects;
mod token_effects;
mod topic_defaults;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use millrace::config::broker_config::{Durability, RecordValidation};
use millrace::config::definitions::{self, DIFFERENCES};
use millrace::config::describe::describe_broker;
use millrace::config::{
    self, BrokerConfig, ConfigErrors, HostEnvironment, Level, LoadedConfig, document, dynamic,
};
use millrace_metadata::topic_config::{CleanupPolicy, TopicCompression};
use proptest::prelude::*;

fn environment() -> HostEnvironment {
    HostEnvironment { cores: 3, host_name: Some("box".to_owned()) }
}

fn load(text: &str) -> Result<LoadedConfig, ConfigErrors> {
    config::load(text.as_bytes(), &[], &environment())
}

fn start(text: &str) -> BrokerConfig {
    load(text).map_err(|errors| errors.to_string()).expect("starts").config
}

fn problems(text: &str) -> Vec<String> {
    let errors = load(text).map(|_| text.to_owned()).expect_err("does not start");
    errors.problems.iter().map(ToString::to_string).collect()
}

fn notices(text: &str, level: Level) -> Vec<String> {
    let loaded = load(text).map_err(|errors| errors.to_string()).expect("starts");
    let notices = loaded.notices.iter().filter(|notice| notice.level == level);
    notices.map(ToString::to_string).collect()
}

/// The settings of Apache Kafka's config/server.properties, without its comments.
const SAMPLE: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/tmp/kraft-combined-logs
num.partitions=1
num.recovery.threads.per.data.dir=2
offsets.topic.replication.factor=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

#[test]
fn defaults_are_those_of_a_single_node() {
    let loaded = load("").expect("starts");
    assert_eq!(loaded.notices, []);
    let config = loaded.config;
    assert_eq!(
        (config.node_id, config.log_dirs.as_slice()),
        (1, &[PathBuf::from("./millrace-data")][..])
    );
    let listener = &config.listeners[..];
    assert_eq!(listener.len(), 1);
    assert_eq!(listener[0].name, "PLAINTEXT");
    assert_eq!(listener[0].bind.to_string(), "127.0.0.1:9092");
    assert_eq!(
        listener[0].advertised.as_ref().map(ToString::to_string).as_deref(),
        Some("localhost:9092")
    );
    assert!(listener[0].bind.is_loopback());
    assert_eq!((config.topics.partitions, config.topics.replication_factor), (1, 1));
    assert!(config.topics.auto_create && config.topics.delete);
    assert_eq!(config.network.request_bytes_max, 104_857_600);
    assert_eq!(config.network.queued_bytes_max, None);
    assert_eq!(config.network.idle_ms_max, Some(600_000));
    assert_eq!(config.groups.session_timeout_ms_min, 6_000);
    assert_eq!(config.groups.session_timeout_ms_max, 1_800_000);
    assert_eq!(config.groups.initial_rebalance_delay_ms, 3_000);
    assert_eq!(config.offsets.topic_partitions, 50);
    assert_eq!(config.replication_factor_for(config.offsets.topic_replication_factor, 1), 1);
    assert_eq!(config.replication_factor_for(config.offsets.topic_replication_factor, 5), 3);
    assert_eq!(config.offsets.retention_ms, 604_800_000);
    assert_eq!(config.topic_defaults.retention_ms, 604_800_000);
    assert_eq!(config.topic_defaults.segment_ms, 604_800_000);
    assert_eq!(config.topic_defaults.max_message_bytes, 1_048_588);
    assert_eq!(config.topic_defaults.flush_ms, i64::MAX);
    assert_eq!(config.topic_defaults.compression_type, TopicCompression::Producer);
    let millrace = config.millrace;
    assert_eq!((millrace.shards, millrace.pin_cores.len()), (2, 0));
    assert_eq!((millrace.memory_bytes, millrace.wal_bytes), (512 << 20, 256 << 20));
    assert_eq!(
        (millrace.durability, millrace.validation),
        (Durability::Fsync, RecordValidation::Deep)
    );
}

#[test]
fn without_a_file_groups_start_without_delay() {
    let delay_ms = |path: Option<&Path>, overrides: &[String]| {
        let loaded = config::load_file(path, overrides, &environment()).expect("starts");
        assert_eq!(loaded.notices, []);
        loaded.config.groups.initial_rebalance_delay_ms
    };
    assert_eq!(delay_ms(None, &[]), 0);
    assert_eq!(delay_ms(None, &["group.initial.rebalance.delay.ms=500".to_owned()]), 500);
    let empty_file = Some(Path::new("/dev/null"));
    assert_eq!(delay_ms(empty_file, &[]), 3_000, "the default is Kafka's");
}

#[test]
fn segments_of_the_offsets_topic_are_raised_to_the_minimum() {
    let text = "offsets.topic.segment.bytes=1048575";
    assert_eq!(start(text).offsets.topic_segment_bytes, 1 << 20);
    let warning =
        "offsets.topic.segment.bytes: using 1048576, the least segment.bytes of any topic";
    assert_eq!(notices(text, Level::Warning), [warning]);
}

#[test]
fn each_log_directory_has_at_least_one_shard() {
    let loaded = load("log.dirs=/a, /b,/c\nmillrace.shards=2").expect("starts");
    assert_eq!(loaded.config.log_dirs, ["/a", "/b", "/c"].map(PathBuf::from));
    assert_eq!(loaded.config.millrace.shards, 3);
    let notices: Vec<_> = loaded.notices.iter().map(ToString::to_string).collect();
    let expected =
        "millrace.shards: using 3 shards instead of 2: each log directory needs at least one";
    assert_eq!(notices, [expected]);
    assert_eq!(start("log.dirs=/a,/b\nmillrace.shards=5").millrace.shards, 5);
    let many: Vec<_> = (0..65).map(|index| format!("/{index}")).collect();
    let error = load(&format!("log.dirs={}", many.join(","))).expect_err("is refused").to_string();
    assert!(error.contains("it names 65 directories"), "{error}");
}

#[test]
fn sample_configuration_of_kafka_is_accepted() {
    let loaded = load(SAMPLE).map_err(|errors| errors.to_string()).expect("starts");
    let config = &loaded.config;
    assert_eq!(config.log_dirs, [PathBuf::from("/tmp/kraft-combined-logs")]);
    assert_eq!(config.listeners.len(), 1, "without the listener of the controller");
    let listener = &config.listeners[0];
    assert!(listener.bind.is_wildcard() && !listener.bind.is_loopback());
    assert_eq!(
        listener.advertised.as_ref().map(ToString::to_string).as_deref(),
        Some("localhost:9092")
    );
    let warned: Vec<&str> = loaded
        .notices
        .iter()
        .filter(|notice| notice.level == Level::Warning)
        .map(|notice| notice.key.as_str())
        .collect();
    assert_eq!(warned, ["listeners"]);
    assert!(loaded.notices[0].message.starts_with("ANYONE who can connect to PLAINTEXT://:9092"));
    let silenced = format!("{SAMPLE}millrace.allow.plaintext.non.loopback=true\n");
    assert!(!notices(&silenced, Level::Warning).iter().any(|n| n.starts_with("listeners")));
    let forbidden = problems(&format!("{SAMPLE}millrace.allow.plaintext.non.loopback=false\n"));
    assert_eq!(forbidden.len(), 1);
    assert!(forbidden[0].starts_with("listeners=PLAINTEXT://:9092: other machines can connect"));
}

/// Invalid configurations with their error messages.
const REFUSED: &[(&str, &str)] = &[
    (
        "log.segment.bytes=abc",
        "log.segment.bytes=abc: it must be a 32-bit integer of at least 1048576",
    ),
    (
        "log.segment.bytes=1000",
        "log.segment.bytes=1000: it must be a 32-bit integer of at least 1048576",
    ),
    (
        "compression.type=ZSTD",
        "compression.type=ZSTD: it must be one of uncompressed, zstd, lz4, snappy, gzip, producer",
    ),
    ("auto.create.topics.enable=1", "auto.create.topics.enable=1: it must be true or false"),
    (
        "millrace.durability=never",
        "millrace.durability=never: it must be one of fsync, written (case-insensitive)",
    ),
    (
        "process.roles=broker\nnode.id=4",
        "process.roles=broker: a broker needs the addresses of its controllers: set controller.quorum.bootstrap.servers, or set process.roles=broker,controller for a single node",
    ),
    ("node.id=2\nbroker.id=3", "broker.id=3: it must equal node.id, which is 2"),
    (
        "controller.quorum.voters=a:1",
        "controller.quorum.voters=a:1: it must have the form id@host:port",
    ),
    (
        "log.dirs=/a,/b\nmillrace.pin.cores=0",
        "millrace.pin.cores=0: it names 1 cores, but there are 2 shards",
    ),
    ("log.dirs=", "log.dirs: it must name at least one directory"),
    ("log.retention.ms=0", "log.retention.ms=0: it must be at least 1, or -1 for no limit"),
    ("log.roll.ms=0", "log.roll.ms=0: Value must be at least 1"),
    (
        "log.cleaner.min.compaction.lag.ms=9\nlog.cleaner.max.compaction.lag.ms=8",
        "log.cleaner.min.compaction.lag.ms: conflict topic config setting min.compaction.lag.ms (9) > max.compaction.lag.ms (8)",
    ),
    (
        "queued.max.request.bytes=5",
        "queued.max.request.bytes=5: it must be at least socket.request.max.bytes, 104857600",
    ),
    (
        "group.min.session.timeout.ms=9\ngroup.max.session.timeout.ms=8",
        "group.min.session.timeout.ms=9: it must be at most group.max.session.timeout.ms, 8",
    ),
    (
        "max.connections.per.ip=0",
        "max.connections.per.ip=0: 0 is allowed only together with max.connections.per.ip.overrides",
    ),
    (
        "max.connections.per.ip.overrides=a:x",
        "max.connections.per.ip.overrides=a:x: it must have the form host:count",
    ),
    (
        "authorizer.class.name=a.B",
        "authorizer.class.name=a.B: millrace cannot load Java classes; it implements \
         org.apache.kafka.metadata.authorizer.StandardAuthorizer: set it to that",
    ),
    (
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=alice",
        "super.users=alice: it must be principals that are separated by semicolons: User:alice;User:bob",
    ),
    (
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nallow.everyone.if.no.acl.found=yes",
        "allow.everyone.if.no.acl.found=yes: it must be true or false",
    ),
    (
        "listeners=PLAINTEXT:/x",
        "listeners=PLAINTEXT:/x: it must have the form NAME://host:port with a port from 0 to 65535",
    ),
    (
        "listeners=PLAINTEXT://a:65536",
        "listeners=PLAINTEXT://a:65536: it must have the form NAME://host:port with a port from 0 to 65535",
    ),
    ("listeners=", "listeners: it must name at least one listener"),
    (
        "listeners=PLAINTEXT://localhost:1,plaintext://localhost:2",
        "listeners=plaintext://localhost:2: listener names must be unique, but PLAINTEXT occurs twice",
    ),
    (
        "listeners=A://127.0.0.1:1,B://127.0.0.1:1\nlistener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT",
        "listeners=A://127.0.0.1:1,B://127.0.0.1:1: listener ports must be unique, but A and B both use 1",
    ),
    (
        "listeners=SSL://127.0.0.1:1",
        "ssl.keystore.location: listener SSL: a TLS listener needs a key: set this, or ssl.keystore.key and ssl.keystore.certificate.chain",
    ),
    (
        "listeners=INTERNAL://127.0.0.1:1",
        "listeners=INTERNAL://127.0.0.1:1: listener INTERNAL has no security protocol: add INTERNAL:PLAINTEXT to listener.security.protocol.map",
    ),
    (
        "listeners=C://127.0.0.1:1\ncontroller.listener.names=C",
        "listeners=C://127.0.0.1:1: all listeners belong to the controller: add a listener for clients",
    ),
    (
        "listener.security.protocol.map=A:TLS",
        "listener.security.protocol.map=A:TLS: it must have the form NAME:PROTOCOL with one of the protocols PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL",
    ),
    (
        "advertised.listeners=PLAINTEXT://0.0.0.0:9092",
        "advertised.listeners=PLAINTEXT://0.0.0.0:9092: clients cannot connect to this address: use one that they can reach",
    ),
    (
        "inter.broker.listener.name=X",
        "inter.broker.listener.name=X: it must be one of the listeners: PLAINTEXT",
    ),
    (
        "inter.broker.listener.name=PLAINTEXT\nsecurity.inter.broker.protocol=PLAINTEXT",
        "inter.broker.listener.name=PLAINTEXT: only one of inter.broker.listener.name and security.inter.broker.protocol may be set",
    ),
    ("millrace.shards=129", "millrace.shards=129: it must be a 32-bit integer from 1 to 128"),
    (
        "millrace.pin.cores=0-x",
        "millrace.pin.cores=0-x: it must be the number of a core, or a range such as 0-3",
    ),
    (
        "millrace.pin.cores=1,0-1",
        "millrace.pin.cores=1,0-1: it must name at most 128 cores, each of them once",
    ),
    (
        "millrace.pin.cores=1,2\nmillrace.shards=3",
        "millrace.pin.cores=1,2: it names 2 cores, but there are 3 shards",
    ),
    (
        "listener.name.plaintext.max.connections=x",
        "listener.name.plaintext.max.connections=x: it must be a 32-bit integer of at least 0",
    ),
    (
        "node.id=1\na=\\u12",
        "server.properties: line 2: \\u must be followed by four hexadecimal digits",
    ),
];

#[test]
fn invalid_settings_are_rejected() {
    for (text, expected) in REFUSED {
        assert_eq!(problems(text), [*expected], "{text}");
    }
}

#[test]
fn all_problems_are_reported_at_once() {
    let text = "num.partitions=0\nlog.dirs=\nprocess.roles=observer\nnum.partition=3\n";
    let overrides = ["nonsense".to_owned(), "=x".to_owned(), "node.id=-1".to_owned()];
    let errors = config::load(text.as_bytes(), &overrides, &environment()).expect_err("refused");
    let mut keys: Vec<&str> = errors.problems.iter().map(|p| p.key.as_str()).collect();
    keys.sort_unstable();
    assert_eq!(
        keys,
        ["--override", "--override", "log.dirs", "node.id", "num.partitions", "process.roles"]
    );
    assert_eq!(errors.notices[0].key, "num.partition", "notices are reported as well");
    assert_eq!(errors.to_string().lines().count(), 7);
    let missing = config::load_file(Some(Path::new("/nowhere/x")), &[], &environment());
    let message = missing.map(|_| ()).expect_err("no file").to_string();
    assert!(message.contains("/nowhere/x: cannot read the configuration file"), "{message}");
}

#[test]
fn questionable_settings_cause_warnings() {
    for (text, expected) in [
        ("num.partition=3", "num.partition: unknown setting; did you mean num.partitions?"),
        ("quite.another.thing=3", "quite.another.thing: unknown setting"),
        (
            "retention.ms=3",
            "retention.ms: this topic setting has no effect in the broker's configuration; did you mean log.retention.ms?",
        ),
        (
            "zookeeper.connect=a:1",
            "zookeeper.connect: millrace does not support this Kafka setting: removed in Kafka 4.0",
        ),
        (
            "super.users=User:a",
            "super.users: every client has full access, because authorizer.class.name is not set",
        ),
        (
            "metric.reporters=a.B",
            "metric.reporters: millrace does not support this Kafka setting: metrics are available at `millrace.admin.listener`",
        ),
        (
            "ssl.keystore.password=x",
            "ssl.keystore.password: this setting has no effect, because no listener uses SSL or SASL_SSL",
        ),
        (
            "listener.name.a.num.network.threads=1",
            "listener.name.a.num.network.threads: millrace does not support this setting for a single listener",
        ),
        (
            "listener.name.a.max.connection=3",
            "listener.name.a.max.connection: unknown setting; did you mean max.connections?",
        ),
        (
            "num.partitions=3\nnum.partitions=4",
            "num.partitions: set on line 1 and again on line 2; the last value is used",
        ),
        (
            "default.replication.factor=2",
            "default.replication.factor: there is only one broker: every partition has one replica, and writes wait for that one only",
        ),
        (
            "default.replication.factor=3\noffsets.topic.replication.factor=3\nmin.insync.replicas=2",
            "default.replication.factor: there is only one broker: every partition has one replica, and writes wait for that one only; the same applies to offsets.topic.replication.factor and min.insync.replicas",
        ),
    ] {
        assert_eq!(notices(text, Level::Warning), [expected], "{text}");
    }
    // These values ask for nothing that is missing.
    for text in [
        "remote.log.storage.system.enable=false",
        "authorizer.class.name=",
        "ssl.client.auth=none",
        "min.insync.replicas=1",
    ] {
        assert_eq!(notices(text, Level::Warning), [""; 0], "{text}");
    }
    let infos = notices("num.io.threads=16", Level::Info);
    assert_eq!(
        infos,
        [
            "num.io.threads: this setting has no effect: each shard has a single thread, see `millrace.shards`"
        ]
    );
}

#[test]
fn settings_are_converted_to_types() {
    let config = start(
        "broker.id = 7\nbroker.rack=r1\nlog.dirs=/data\nlog.dir=/other\nlog.retention.hours=1\n\
         log.retention.minutes=2\nlog.roll.ms=5\nlog.roll.hours=9\nlog.cleanup.policy=compact, delete\n\
         connections.max.idle.ms=-1\nsocket.send.buffer.bytes=-1\n\
         max.connections.per.ip.overrides=127.0.0.1:5, ::1:6\nmillrace.pin.cores=0-2, 5\n\
         millrace.durability=written\nmillrace.validate.records=headers\noffsets.retention.minutes=2\n\
         listeners=in://127.0.0.1:0, OUT://[::1]:9094\nadvertised.listeners=OUT://a.example:443\n\
         listener.security.protocol.map=IN:PLAINTEXT,out:PLAINTEXT\ninter.broker.listener.name=in\n",
    );
    assert_eq!((config.node_id, config.rack.as_deref()), (7, Some("r1")));
    assert_eq!(config.log_dirs, [PathBuf::from("/data")]);
    assert_eq!(config.topic_defaults.retention_ms, 120_000, "minutes before hours");
    assert_eq!(config.topic_defaults.segment_ms, 5, "milliseconds before hours");
    assert_eq!(config.topic_defaults.cleanup_policy, CleanupPolicy { compact: true, delete: true });
    assert_eq!((config.network.idle_ms_max, config.network.send_buffer_bytes), (None, None));
    let per_ip = [("127.0.0.1".to_owned(), 5), ("::1".to_owned(), 6)];
    assert_eq!(config.network.connections_per_ip_overrides, BTreeMap::from(per_ip));
    assert_eq!((config.millrace.shards, &config.millrace.pin_cores[..]), (4, &[0, 1, 2, 5][..]));
    assert_eq!(config.millrace.durability, Durability::Written);
    assert_eq!(config.millrace.validation, RecordValidation::Headers);
    assert_eq!(config.offsets.retention_ms, 120_000);
    let shown: Vec<String> = config
        .listeners
        .iter()
        .map(|l| {
            format!("{} {} {:?}", l.name, l.bind, l.advertised.as_ref().map(ToString::to_string))
        })
        .collect();
    assert_eq!(shown, ["IN 127.0.0.1:0 None", "OUT [::1]:9094 Some(\"a.example:443\")"]);

    let overrides = ["num.partitions=5".to_owned(), "num.partitions = 6".to_owned()];
    let loaded = config::load(b"num.partitions=4", &overrides, &environment()).expect("starts");
    assert_eq!(loaded.config.topics.partitions, 6, "the last override is used");
    let wild = start("listeners=PLAINTEXT://0.0.0.0:1\n");
    let advertised = wild.listeners[0].advertised.as_ref().map(ToString::to_string);
    assert_eq!(advertised.as_deref(), Some("box:1"));
    let explicit = start("listeners=PLAINTEXT://127.0.0.1:1\n");
    let advertised = explicit.listeners[0].advertised.as_ref().map(ToString::to_string);
    assert_eq!(advertised.as_deref(), Some("127.0.0.1:1"));
}

#[test]
fn definitions_match_kafkas_except_for_listed_differences() {
    let [kafka, added] = ["4.3.1", "4.4.0"].map(|version| {
        let path = format!("{}/config/src/kafka-{version}.tsv", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(path).unwrap()
    });
    let mut seen = Vec::new();
    for line in kafka.lines().chain(added.lines()).filter(|line| !line.starts_with('#')) {
        let fields: Vec<&str> = line.split('\t').collect();
        let &[name, config_type, default, validator, internal, update_mode] = &fields[..] else {
            panic!("{line}");
        };
        let definition = definitions::find(name).unwrap_or_else(|| panic!("{name} is missing"));
        assert_eq!(definition.config_type.kafka_name(), config_type, "{name}");
        assert_eq!(definition.internal, internal == "true" || added.contains(line), "{name}");
        assert_eq!(
            definition.validator.to_string().to_uppercase(),
            validator.to_uppercase(),
            "{name}"
        );
        assert_eq!(dynamic::update_mode(name).to_string(), update_mode, "{name}");
        let kafka_default = (!default.starts_with('<')).then_some(default);
        let difference = DIFFERENCES.iter().find(|difference| difference.name == name);
        match difference.and_then(|difference| difference.kafka_default) {
            Some(other) => {
                assert_eq!(other, kafka_default, "{name}");
                assert_ne!(definition.default, kafka_default, "{name}: no difference");
            }
            None => {
                assert_eq!(definition.default_value().text().as_deref(), kafka_default, "{name}")
            }
        }
        seen.push(name);
    }
    let own = definitions::all().map(|d| d.name).filter(|name| !seen.contains(name));
    let stray: Vec<&str> = own.filter(|name| !name.starts_with("millrace.")).collect();
    assert_eq!(stray, [""; 0]);
    let mut names: Vec<&str> = definitions::all().map(|definition| definition.name).collect();
    names.sort_unstable();
    assert!(names.is_sorted_by(|a, b| a < b), "names are unique");
    assert!(definitions::all().all(|d| d.doc.ends_with('.')));
}

#[test]
fn printed_configuration_can_be_loaded_again() {
    let config = start(SAMPLE);
    let printed = document::properties(&config);
    assert_eq!(start(&printed), config);
    // The commented-out defaults are valid too.
    let all: String = printed
        .lines()
        .filter_map(|line| line.strip_prefix('#').filter(|line| line.contains('=')))
        .filter(|line| !line.ends_with('='))
        .map(|line| format!("{line}\n"))
        .collect();
    let sample = format!("{SAMPLE}{}", all.replace("security.inter.broker.protocol", "#"));
    assert!(load(&sample).is_ok(), "{:?}", load(&sample).map(|_| ()));
}

#[test]
fn documentation_is_up_to_date() {
    crate::compatibility::check_page("reference/settings.md", &document::markdown());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn no_file_and_no_override_panics(
        text in proptest::collection::vec(any::<u8>(), 0..200),
        overrides in proptest::collection::vec(".{0,40}", 0..4),
    ) {
        let loaded = config::load(&text, &overrides, &environment());
        prop_assert!(loaded.map_or_else(|errors| !errors.problems.is_empty(), |_| true));
    }

    #[test]
    fn no_value_of_a_known_setting_panics(
        index in 0..367_usize,
        value in prop_oneof![".{0,20}", "-?[0-9]{1,20}", "[A-Z]{1,5}://[a-z0-9.:]{0,8}:[0-9]{0,6}(,[a-z:/0-9]{0,9})?"],
    ) {
        let names: Vec<&str> = definitions::all().map(|definition| definition.name).collect();
        let name = names[index % names.len()];
        let overrides = [format!("{name}={value}")];
        if let Ok(loaded) = config::load(b"", &overrides, &environment()) {
            prop_assert!(!describe_broker(&loaded.config).is_empty());
        }
    }
}
