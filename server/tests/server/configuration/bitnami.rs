//! The variables, files and volumes of Bitnami's image.

use std::fs;
use std::path::Path;

use millrace::config::{BrokerConfig, Level};
use millrace::sasl::client::Login;
use millrace::sasl::jaas;

use super::container::{addresses, config, load, mount, new_root, write};

const SASL: [&str; 3] = [
    "KAFKA_CFG_LISTENERS=CLIENT://:9092",
    "KAFKA_CFG_ADVERTISED_LISTENERS=CLIENT://localhost:9092",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT",
];
const CLUSTER: [&str; 10] = [
    "KAFKA_CFG_NODE_ID=0",
    "KAFKA_CFG_PROCESS_ROLES=controller,broker",
    "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@a:9093,1@b:9093",
    "KAFKA_CFG_LISTENERS=CLIENT://:9092,CONTROLLER://:9093,INTERNAL://:9094",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT",
    "KAFKA_CFG_INTER_BROKER_LISTENER_NAME=INTERNAL",
    "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=SCRAM-SHA-256",
    "KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN",
    "KAFKA_CLIENT_PASSWORDS=hunter2",
    "ALLOW_PLAINTEXT_LISTENER=yes",
];
const TLS: &str = "KAFKA_CFG_LISTENERS=SSL://:9092";

fn with<'a>(common: &[&'a str], more: &[&'a str]) -> Vec<&'a str> {
    [common, more].concat()
}

fn assert_refused(root: &Path, variables: &[&str], expected: &str) {
    let errors = load(root, variables, &[]).expect_err(expected);
    let text = errors.to_string();
    assert!(errors.problems.len() == 1 && text.contains(expected), "{text}");
    assert!(!format!("{errors:?}").contains("hunter2"), "{text}");
}

fn warnings(root: &Path, variables: &[&str]) -> String {
    let mut notices = load(root, variables, &[]).expect("starts").notices;
    notices.retain(|notice| notice.level == Level::Warning);
    notices.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// The options for `PLAIN` on a listener, as `name=value`.
fn plain_options(config: &BrokerConfig, listener: &str) -> Vec<String> {
    let key = format!("listener.name.{listener}.plain.sasl.jaas.config");
    let text = config.settings.unknown().find(|(name, _)| *name == key).expect("is set").1;
    let options = jaas::parse_config(text).expect("is valid").options;
    options.iter().map(|(name, value)| format!("{name}={}", value.expose())).collect()
}

#[test]
fn variables_name_settings_and_the_defaults_are_bitnamis() {
    let root = new_root("bitnami-settings");
    let variables = ["KAFKA_CFG_NUM_PARTITIONS=3", "KAFKA_BROKER_RACK=a", "KAFKA_LOGS_DIRS=/x"];
    let found = config(&root, &variables);
    assert_eq!((found.topics.partitions, found.rack.as_deref()), (3, Some("a")));
    assert_eq!(found.log_dirs, [Path::new("/x")]);
    assert_eq!(addresses(&found), [":9092 box:9092"]);
    let mapped = config(&root, &["KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://a:29092"]);
    assert_eq!(addresses(&mapped), [":9092 a:29092"]);
    assert_refused(&root, &with(&variables, &["KAFKA_NUM_PARTITIONS=4"]), "remove one of them");
    assert_refused(&root, &["KAFKA_CFG_NUM_PARTITIONS=x"], "KAFKA_CFG_NUM_PARTITIONS=x: it must");
    assert_refused(&root, &with(&variables, &["KAFKA_EXTRA_FLAGS=--override"]), "KAFKA_CFG_*");
    let flags = "KAFKA_EXTRA_FLAGS=--override num.partitions=5 --override=broker.rack=b";
    let found = config(&root, &with(&variables, &[flags]));
    assert_eq!((found.topics.partitions, found.rack.as_deref()), (5, Some("b")));
    write(&root.join("docker-entrypoint-initdb.d/acls.sh"), "");
    assert_refused(&root, &variables, "does not run the scripts");
}

#[test]
fn variables_for_both_images_and_for_providers_keep_apaches_conventions() {
    let root = new_root("bitnami-twice");
    let variables = [
        "KAFKA_CFG_NUM_PARTITIONS=3",
        "KAFKA_NUM_PARTITIONS=3",
        "KAFKA_CLUSTER_ID=ignored",
        "KAFKA_CERTIFICATE_PASSWORD=a",
        "KAFKA_SSL_KEY_PASSWORD=${env:KAFKA_CERTIFICATE_PASSWORD}",
    ];
    let found = config(&root, &variables);
    assert_eq!(addresses(&found), [":9092 localhost:9092"]);
    assert_eq!(found.settings.explicit("millrace.cluster.id"), Some("5L6g3nShT-eMCtK--X86sw"));
}

#[test]
fn data_go_to_the_mounted_volume_and_keep_their_cluster_id() {
    let root = new_root("bitnami-volume");
    let (data, own) = (root.join("bitnami/kafka/data"), root.join("var/lib/kafka/data"));
    fs::create_dir_all(&data).expect("a new directory");
    mount(&root, "/bitnami/kafka/config");
    assert_eq!(config(&root, &[]).log_dirs, [own.as_path()]);
    for point in ["/bitnami", "/bitnami/kafka", "/bitnami/kafka/data"] {
        mount(&root, point);
        assert_eq!(config(&root, &[]).log_dirs, [data.as_path()]);
    }
    let variables = ["KAFKA_CFG_NODE_ID=0", "KAFKA_KRAFT_CLUSTER_ID=mine"];
    assert_eq!(config(&root, &variables).settings.explicit("millrace.cluster.id"), Some("mine"));
    write(&data.join("meta.properties"), "");
    assert_eq!(config(&root, &variables).settings.explicit("millrace.cluster.id"), None);
    write(&own.join("meta.properties"), "");
    assert_refused(&root, &variables, "KAFKA_LOG_DIRS: both");
}

#[test]
fn volume_stays_unused_only_if_it_is_empty_and_the_data_have_another_one() {
    let root = new_root("bitnami-unused");
    let points = ["/bitnami/kafka", "/var/lib/kafka/data", "/tmp", "/data"];
    let mounts = points.map(|point| format!("2 1 8:1 /a {point} rw - ext4 /dev/a rw\n"));
    write(&root.join("proc/self/mountinfo"), &mounts.concat());
    let in_dir = |dir| format!("KAFKA_CFG_LOG_DIRS={}", root.join(dir).display());
    for dir in ["x", "tmp/kafka-logs", "var/lib/kafka/data"] {
        assert_refused(&root, &[&in_dir(dir)], "is outside the volume");
    }
    let both = format!("{},{}", in_dir("bitnami/kafka/data"), root.join("x").display());
    assert_refused(&root, &[&both], "x is outside the volume");
    assert_refused(&root, &[&both], "mount a volume for it");
    assert_refused(&root, &[&in_dir("bitnami/kafka/../x")], "is outside the volume");
    let wal = format!("KAFKA_MILLRACE_WAL_DIRS={}", root.join("wal").display());
    assert_refused(&root, &[&wal], "KAFKA_MILLRACE_WAL_DIRS: ");
    let persistent = ["data/logs", "bitnami/kafka/logs"];
    for dir in persistent {
        assert_eq!(config(&root, &[&in_dir(dir)]).log_dirs, [root.join(dir)]);
    }
    write(&root.join("bitnami/kafka/data/meta.properties"), "");
    for dir in persistent {
        assert_refused(&root, &[&in_dir(dir)], "bitnami/kafka/data would be ignored");
    }
    assert_eq!(config(&root, &[&in_dir("bitnami/kafka/data/")]).log_dirs.len(), 1);
}

#[test]
fn users_come_from_variables_or_files_and_have_no_default_password() {
    let root = new_root("bitnami-users");
    write(&root.join("passwords"), "a\"\\b,c]\n");
    let users = ["KAFKA_CLIENT_USERS=alice@x;bob", "KAFKA_CLIENT_PASSWORDS_FILE=/passwords"];
    let found = config(&root, &with(&SASL, &users));
    assert_eq!(plain_options(&found, "client"), ["user_alice@x=a\"\\b", "user_bob=c]"]);
    assert_eq!(found.sasl.listeners["CLIENT"].mechanisms.len(), 3);
    assert_eq!(found.sasl.initial_users.len(), 4);
    assert_refused(&root, &SASL, "KAFKA_CLIENT_PASSWORDS: listener CLIENT has no users");
    assert_refused(
        &root,
        &with(&SASL, &[users[0], "KAFKA_CLIENT_PASSWORDS=hunter2"]),
        "one password for each",
    );
    assert_refused(
        &root,
        &with(&SASL, &["KAFKA_CLIENT_PASSWORDS_FILE=hunter2"]),
        "must name a file",
    );
    assert!(warnings(&root, &users).contains("no listener uses SASL_PLAINTEXT or SASL_SSL"));

    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required user_own=a;";
    let own = format!("KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG={module}");
    let found = config(&root, &["KAFKA_CFG_LISTENERS=SASL_PLAINTEXT://localhost:1", &own]);
    assert_eq!(plain_options(&found, "sasl_plaintext"), ["user_own=a"]);
    write(
        &root.join("bitnami/kafka/config/kafka_jaas.conf"),
        &format!("KafkaServer {{ {module} }};"),
    );
    assert_eq!(config(&root, &SASL).settings.unknown().count(), 0);
}

#[test]
fn nodes_have_their_own_users_and_clients_cannot_reach_the_controller() {
    let root = new_root("bitnami-cluster");
    let passwords = [
        "KAFKA_CONTROLLER_PASSWORD=c",
        "KAFKA_INTER_BROKER_PASSWORD=b",
        "KAFKA_INTER_BROKER_USER=peer",
    ];
    let found = config(&root, &with(&CLUSTER, &passwords));
    assert_eq!(plain_options(&found, "client"), ["user_user=hunter2"]);
    assert_eq!(
        plain_options(&found, "controller"),
        ["password=c", "user_controller_user=c", "username=controller_user"]
    );
    assert_eq!(found.sasl.listeners["CONTROLLER"].mechanisms.len(), 1);
    assert_eq!((found.sasl.initial_users.len(), found.offsets.topic_replication_factor), (3, 1));
    let login = found.cluster.expect("is a cluster").broker_security.login;
    assert!(matches!(login, Some(Login::Scram(..))), "{login:?}");
    assert_refused(
        &root,
        &with(&CLUSTER, &passwords[..1]),
        "KAFKA_INTER_BROKER_PASSWORD: nodes log in",
    );
    assert_refused(
        &root,
        &with(&CLUSTER, &passwords[1..]),
        "KAFKA_CONTROLLER_PASSWORD: nodes log in",
    );
    let comma = [passwords[0], "KAFKA_INTER_BROKER_PASSWORD=hunter2,"];
    assert_refused(&root, &with(&CLUSTER, &comma), "cannot have a comma");
}

#[test]
fn initial_controllers_form_one_quorum() {
    let root = new_root("bitnami-quorum");
    let common = [
        "KAFKA_CFG_NODE_ID=1",
        "KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093",
        "KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=localhost:9093",
    ];
    assert!(config(&root, &common).controller.is_none());
    let other = with(&common[..2], &["KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a.b:9093"]);
    assert_refused(&root, &other, "a.b:9093 seems to be another node");
    assert!(config(&root, &with(&other, &["HOSTNAME=a"])).controller.is_none());
    for (list, expected) in
        [("0@a:1:x,1@[::2]:3:y", &["a:1", "[::2]:3"][..]), ("0@a:1:x", &["a:1"])]
    {
        let found = config(&root, &with(&common, &[&format!("KAFKA_INITIAL_CONTROLLERS={list}")]));
        let servers = found.controller.expect("has a quorum").bootstrap_servers;
        assert_eq!(servers.iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
    }
    assert_refused(
        &root,
        &with(&common, &["KAFKA_INITIAL_CONTROLLERS=0@a:1"]),
        "ID@HOST:PORT:DIRECTORY",
    );
}

#[test]
fn certificates_are_found_and_clients_need_one_by_default() {
    let root = new_root("bitnami-tls");
    let (key, trust) = (
        root.join("opt/bitnami/kafka/config/certs/kafka.keystore.jks"),
        root.join("bitnami/kafka/config/certs/kafka.truststore.jks"),
    );
    assert_refused(&root, &[TLS], "needs the file kafka.keystore.jks");
    write(&key, "");
    assert_refused(&root, &[TLS], "needs the file kafka.truststore.jks");
    write(&trust, "");
    let settings = config(&root, &[TLS, "KAFKA_CERTIFICATE_PASSWORD=a"]).settings;
    let keys = ["keystore.location", "truststore.location", "truststore.password", "client.auth"];
    let found = keys.map(|key| settings.explicit(&format!("ssl.{key}")));
    assert_eq!(found, [key.to_str(), trust.to_str(), Some("a"), Some("required")]);
    let copy =
        "KAFKA_CFG_SSL_KEYSTORE_LOCATION=/opt/bitnami/kafka/config/certs/kafka.truststore.jks";
    let settings = config(&root, &[TLS, copy, "KAFKA_TLS_SSL_CLIENT_AUTH=none"]).settings;
    assert_eq!(settings.explicit("ssl.keystore.location"), trust.to_str());
    assert_eq!(
        settings.unknown().collect::<Vec<_>>(),
        [("listener.name.ssl.ssl.client.auth", "none")]
    );
    assert_refused(&root, &[TLS, "KAFKA_TLS_TYPE=P12"], "it must be JKS");
    assert_refused(
        &root,
        &[TLS, "KAFKA_TLS_CLIENT_AUTH=yes"],
        "KAFKA_TLS_CLIENT_AUTH=yes: it must",
    );
    assert_refused(&root, &[TLS, "KAFKA_TLS_SLL_CLIENT_AUTH=required"], "no listener SLL");
}

#[test]
fn mounted_file_replaces_the_variables_unless_they_protect_something() {
    let root = new_root("bitnami-file");
    write(&root.join("bitnami/kafka/config/server.properties"), "num.partitions=2\nlog.dirs=/x\n");
    let variables =
        ["KAFKA_CFG_NUM_PARTITIONS=3", "KAFKA_CFG_LOG_DIRS=/x", "KAFKA_MILLRACE_SHARDS=7"];
    let found = config(&root, &variables);
    assert_eq!((found.topics.partitions, found.millrace.shards), (2, 7));
    assert!(
        warnings(&root, &variables)
            .contains("KAFKA_CFG_NUM_PARTITIONS: this variable has no effect")
    );
    assert_refused(&root, &SASL, "differs from KAFKA_CFG_ADVERTISED_LISTENERS, ");
    write(&root.join("opt/bitnami/kafka/config/server.properties"), "num.partitions=4\n");
    assert_eq!(config(&root, &[]).topics.partitions, 4);
}

#[test]
fn files_for_clients_are_rewritten_unless_they_are_the_users() {
    let root = new_root("bitnami-clients");
    let [producer, consumer] = ["producer", "consumer"]
        .map(|name| root.join(format!("opt/bitnami/kafka/config/{name}.properties")));
    write(&consumer, "mine");
    for password in ["first", "second"] {
        let more = [&format!("KAFKA_CLIENT_PASSWORDS={password}"), "KAFKA_CFG_MAX_REQUEST_SIZE=7"];
        config(&root, &with(&SASL, &more));
        let text = fs::read_to_string(&producer).expect("is written");
        for part in ["=SASL_PLAINTEXT\n", "=SCRAM-SHA-512\n", password, "max.request.size=7\n"] {
            assert!(text.contains(part), "{text}");
        }
    }
    assert_eq!(fs::read_to_string(&consumer).expect("exists"), "mine");
}
