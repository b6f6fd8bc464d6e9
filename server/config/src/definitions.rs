//! Definitions of all broker settings: those of Apache Kafka 4.4, and millrace's own.
//!
//! Names, types, defaults and validators are the same as in Kafka, except for [`DIFFERENCES`]. A test compares them with
//! `kafka-4.3.1.tsv` and `kafka-4.4.0.tsv`, which were generated from Kafka's `AbstractKafkaConfig.CONFIG_DEF`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use Importance::{High, Low, Medium};
use Validator::{
    Any, AtLeast, Between, DistinctList, GzipLevel, ListOf, NonEmpty, NonEmptyItems, NonNull,
    OneOf, OneOfIgnoreCase, UpTo,
};
use millrace_metadata::topic_config::value::{
    self, ConfigType, ConfigValue, ConfigValueError, Validator,
};

#[doc(hidden)]
pub use super::released::definitions::*;

/// The importance of a setting, as in Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Importance {
    /// Relevant for most users.
    High,
    /// Relevant for tuning.
    Medium,
    /// Rarely relevant.
    Low,
}

/// What this broker does with a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The setting works as documented.
    Supported,
    /// The setting works in a cluster. A single node has nothing that it could change, for the given reason.
    Cluster(&'static str),
    /// The setting has no effect, because what it tunes does not exist here. The text gives the reason.
    Ignored(&'static str),
    /// The feature is missing, for the given reason. The broker warns about values other than the default.
    Unsupported(&'static str),
    /// The feature is missing, for the given reason, and ignoring the setting would be unsafe. The broker does not start with a value
    /// other than the default.
    Refused(&'static str),
    /// The setting works on a controller of a quorum. Other nodes have nothing that it could change, for the given reason.
    Controller(&'static str),
}

/// The definition of a broker setting.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    /// The name, such as `log.segment.bytes`.
    pub name: &'static str,
    /// The type of its values.
    pub config_type: ConfigType,
    /// The default as text. `None` means null.
    pub default: Option<&'static str>,
    /// The constraint on its values.
    pub validator: Validator,
    /// Its importance.
    pub importance: Importance,
    /// What this broker does with it.
    pub status: Status,
    /// Whether it exists only for Kafka's tests, or only since Kafka 4.4. Such settings are accepted, but neither listed nor documented.
    pub internal: bool,
    /// The documentation.
    pub doc: &'static str,
}

/// The lists that may have empty items in Kafka 3. Scripts that join lists rely on that. An empty item of another list, such as the
/// voters, is probably a missing one.
const LENIENT_LISTS: [&str; 8] = [
    "listeners",
    "advertised.listeners",
    "controller.listener.names",
    "early.start.listeners",
    "log.dirs",
    "log.dir",
    "kafka.metrics.reporters",
    "sasl.enabled.mechanisms",
];

impl Definition {
    /// Whether the value is secret.
    #[must_use]
    pub fn is_sensitive(&self) -> bool {
        self.config_type == ConfigType::Password
    }

    /// Parses a value of this setting.
    ///
    /// # Errors
    /// If the text is not a valid value of this setting.
    pub fn parse(&self, text: &str) -> Result<ConfigValue, ConfigValueError> {
        let items = text.split(',').filter(|item| !item.trim_ascii().is_empty());
        let compact =
            LENIENT_LISTS.contains(&self.name).then(|| items.collect::<Vec<_>>().join(","));
        // A list of nothing but commas must not become the empty list, which is often the default.
        let text = compact.as_deref().filter(|it| !it.is_empty()).unwrap_or(text);
        value::parse(self.name, text, self.config_type, self.validator)
    }

    /// The default as a value.
    #[must_use]
    pub fn default_value(&self) -> ConfigValue {
        let Some(text) = self.default else { return ConfigValue::Null };
        self.parse(text).expect("the table's defaults are valid")
    }

    /// The valid values, for error messages.
    #[must_use]
    pub fn allowed(&self) -> String {
        let list = |texts: &[&str]| texts.join(", ");
        let kind = match self.config_type {
            ConfigType::Boolean => return "true or false".to_owned(),
            ConfigType::Int => "a 32-bit integer",
            ConfigType::Short => "a 16-bit integer",
            ConfigType::Long => "a 64-bit integer",
            ConfigType::Double => "a number",
            ConfigType::String => "a string",
            ConfigType::List => "a comma-separated list",
            ConfigType::Class => "the name of a Java class",
            ConfigType::Password => "a string",
        };
        match self.validator {
            Any | DistinctList | NonNull => kind.to_owned(),
            AtLeast(min) => format!("{kind} of at least {min}"),
            Between(min, max) => format!("{kind} from {min} to {max}"),
            UpTo(max) => format!("{kind} from 0 to {max}"),
            OneOf(texts) => format!("one of {}", list(texts)),
            OneOfIgnoreCase(texts) => format!("one of {} (case-insensitive)", list(texts)),
            ListOf(texts) => format!("a comma-separated list of {}", list(texts)),
            NonEmptyItems => format!("{kind} without empty items"),
            NonEmpty => format!("{kind} that is not empty"),
            GzipLevel => "-1 or an integer from 1 to 9".to_owned(),
            Validator::ThrottledReplicas => format!("* or {}", self.validator),
        }
    }
}

macro_rules! definitions {
    ($(
        $name:literal $config_type:ident $default:tt [$validator:expr] $importance:ident
        $status:ident $($why:ident)* $doc:literal;
    )+) => {
        pub(super) const ROWS: &[Definition] = &[$(Definition {
            name: $name,
            config_type: ConfigType::$config_type,
            default: definitions!(@default $default),
            validator: $validator,
            importance: $importance,
            status: definitions!(@status $status $($why)*),
            internal: definitions!(@internal $($why)*),
            doc: $doc,
        }),+];
    };
    (@default null) => { None };
    (@default $default:literal) => { Some($default) };
    (@status supported $(internal)?) => { Status::Supported };
    (@status cluster $why:ident) => { Status::Cluster($why) };
    (@status controller $why:ident $($internal:ident)?) => { Status::Controller($why) };
    (@status ignored $why:ident $($internal:ident)?) => { Status::Ignored($why) };
    (@status unsupported $why:ident $($internal:ident)?) => { Status::Unsupported($why) };
    (@status refused $why:ident $($internal:ident)?) => { Status::Refused($why) };
    (@internal) => { false };
    (@internal internal) => { true };
    (@internal $why:ident) => { false };
    (@internal $why:ident internal) => { true };
}

mod broker;
mod console;
mod groups;
mod kraft;
mod log;
mod millrace;
mod network;
mod remote;
mod replication;
mod security;
mod share;
mod throttles;
mod transactions;

const EARLY_START: &str = "listeners open when the broker has the ACLs";
const SINGLE_BROKER: &str = "a single node has no other brokers";
const CONTROLLERS: &str = "only the controllers of a cluster use it";
const SOCKETS: &str = "the operating system sizes these buffers";
const SETUP: &str = "all attempts have the same timeout";
const FETCHERS: &str = "each shard replicates with one connection to each other broker";
const REPLICATION_QUOTAS: &str = "the size of each transfer decides when the next one may begin";
const CLASSES: &str = "millrace cannot load Java classes";
const CORDONED: &str = "a single node has no other broker for new partitions";
const CLEANER_THREADS: &str =
    "one log is cleaned at a time for every 32 MiB of `log.cleaner.dedupe.buffer.size`";
const CLEANER_BUFFERS: &str = "the log cleaner reads and writes in large blocks of a fixed size";
const FLUSH: &str = "records are flushed before they are acknowledged, see `millrace.durability`";
const IN_FLIGHT: &str = "requests in flight are limited by size, see `queued.max.request.bytes`";
const WAL: &str = "the write-ahead log makes these checkpoints unnecessary";
const FENCED: &str = "the controllers fence a broker whose heartbeats do not reach them";
const BUFFERS: &str = "buffers are part of `millrace.memory.bytes`";
const METADATA_DIR: &str =
    "only a controller of a quorum has its metadata log outside the first of `log.dirs`";
const METRICS: &str = "metrics are available at `millrace.admin.listener`";
const KERBEROS: &str =
    "a login gets a new ticket from the keytab once half of the old one's life is over";
const ASSERTIONS: &str = "the broker gets its tokens with a client secret or from a file";
const TOKEN_RENEWAL: &str = "a token is fetched when a connection needs one";
const OFFSETS_CODEC: &str = "the offsets topic is stored uncompressed";
const REPLICA_MOVES: &str = "each shard moves one partition at a time";
const PREALLOCATION: &str = "segment files are always allocated in large steps";
const PURGATORY: &str = "completed requests leave the purgatory immediately";
const QUORUM: &str = "the embedded controller needs no quorum protocol";
const SHARE_STATE_CODEC: &str = "the state of share groups is stored uncompressed";
const PLUG_IN: &str = "millrace loads no Java classes";
const SHARE_PLUG_IN: &str =
    "it loads no Java classes, so it refuses share groups until you remove the setting";
const WARM_UP: &str = "as in Kafka, no warm-up tasks are assigned";
const TELEMETRY: &str = "client metrics (KIP-714) are not implemented";
const TESTS: &str = "the setting exists for Kafka's tests";
const THREADS: &str = "each shard has a single thread, see `millrace.shards`";
const REMOTE_MEMORY: &str = "reads from the store share a part of `millrace.memory.bytes`";
const REMOTE_RETRIES: &str = "each round of uploads retries what has failed";
const REMOTE_METADATA: &str =
    "the broker itself writes `__remote_log_metadata`, on the inter-broker listener";
const QUORUM_COMMIT: &str = "the active controller batches concurrent changes automatically";
const ELECTION_BACKOFF: &str =
    "each election waits for a random time, see `controller.quorum.election.timeout.ms`";
const EVENT_LOG: &str = "the controller does not time its events";
const GROUP_COMMIT: &str = "each shard batches concurrent writes automatically";
const TWO_PHASE: &str = "as in Kafka, only an unstable version of InitProducerId can ask for it";
const UNSTABLE: &str = "there are no unstable versions";

/// All settings by area, with the titles for the documentation.
pub const SECTIONS: &[(&str, &[Definition])] = &[
    ("Settings of millrace", millrace::ROWS),
    ("Web console", console::ROWS),
    ("Broker, topics and limits", broker::ROWS),
    ("Listeners and connections", network::ROWS),
    ("Logs", log::ROWS),
    ("Consumer groups and offsets", groups::ROWS),
    ("Controller and metadata", kraft::ROWS),
    ("Replication and quotas", replication::ROWS),
    ("Transactions", transactions::ROWS),
    ("Security", security::ROWS),
    ("Share groups", share::ROWS),
    ("Tiered storage", remote::ROWS),
];

/// Settings that can only be set at runtime.
pub const THROTTLES: &[Definition] = throttles::ROWS;

/// A deliberate difference from Kafka.
#[derive(Debug, Clone, Copy)]
pub struct Difference {
    /// The setting.
    pub name: &'static str,
    /// Kafka's default if it is different here. `Some(None)` means that Kafka requires a value.
    pub kafka_default: Option<Option<&'static str>>,
    /// The difference and its reason.
    pub why: &'static str,
}

/// All deliberate differences from Kafka.
pub const DIFFERENCES: &[Difference] = &[
    Difference {
        name: "process.roles",
        kafka_default: Some(None),
        why: "A single node starts without configuration.",
    },
    Difference {
        name: "node.id",
        kafka_default: Some(None),
        why: "A single node starts without configuration.",
    },
    Difference {
        name: "controller.listener.names",
        kafka_default: Some(None),
        why: "The embedded controller needs no listener, and the controllers of a cluster use `PLAINTEXT` by default.",
    },
    Difference {
        name: "listeners",
        kafka_default: Some(Some("PLAINTEXT://:9092")),
        why: "Without configuration, only local clients can connect, because there is no authentication.",
    },
    Difference {
        name: "log.dir",
        kafka_default: Some(Some("/tmp/kafka-logs")),
        why: "`/tmp` may be deleted when the machine restarts.",
    },
    Difference {
        name: "default.replication.factor",
        kafka_default: None,
        why: "A single node creates topics with one replica if the value is higher. Kafka does not create them.",
    },
    Difference {
        name: "offsets.topic.replication.factor",
        kafka_default: None,
        why: "A single node creates the topic with one replica if the value is higher. Kafka does not create it.",
    },
    Difference {
        name: "transaction.state.log.replication.factor",
        kafka_default: None,
        why: "A single node creates the topic with one replica if the value is higher. Kafka does not create it.",
    },
    Difference {
        name: "share.coordinator.state.topic.replication.factor",
        kafka_default: None,
        why: "A single node creates the topic with one replica if the value is higher. Kafka does not create it.",
    },
    Difference {
        name: "authorizer.class.name",
        kafka_default: None,
        why: "Without an authorizer, the broker does not start while the cluster has ACLs. Kafka gives every client full access.",
    },
    Difference {
        name: "config.providers",
        kafka_default: None,
        why: "The broker does not start with a reference that its provider cannot resolve. Kafka uses the reference as the value.",
    },
];

/// Settings outside of Kafka's definitions that occur in configuration files, with the reason why they are not supported.
pub const UNSUPPORTED_SETTINGS: &[(&str, &str)] = &[
    ("metrics.jmx.include", METRICS),
    ("metrics.jmx.exclude", METRICS),
    ("advertised.host.name", "removed in Kafka 3.0, use `advertised.listeners`"),
    ("advertised.port", "removed in Kafka 3.0, use `advertised.listeners`"),
    ("host.name", "removed in Kafka 3.0, use `listeners`"),
    ("port", "removed in Kafka 3.0, use `listeners`"),
    ("broker.id.generation.enable", REMOVED),
    ("control.plane.listener.name", REMOVED),
    ("controlled.shutdown.max.retries", REMOVED),
    ("controlled.shutdown.retry.backoff.ms", REMOVED),
    (
        "delegation.token.master.key",
        "rename it to delegation.token.secret.key, or delegation tokens will not work",
    ),
    ("eligible.leader.replicas.enable", REMOVED),
    ("group.coordinator.new.enable", REMOVED),
    ("inter.broker.protocol.version", REMOVED),
    ("log.message.downconversion.enable", REMOVED),
    ("log.message.format.version", REMOVED),
    ("log.message.timestamp.difference.max.ms", REMOVED),
    ("offsets.commit.required.acks", REMOVED),
    ("password.encoder.cipher.algorithm", REMOVED),
    ("password.encoder.iterations", REMOVED),
    ("password.encoder.key.length", REMOVED),
    ("password.encoder.keyfactory.algorithm", REMOVED),
    ("password.encoder.old.secret", REMOVED),
    ("password.encoder.secret", REMOVED),
    ("reserved.broker.max.id", REMOVED),
    ("zookeeper.clientCnxnSocket", REMOVED),
    ("zookeeper.connect", REMOVED),
    ("zookeeper.connection.timeout.ms", REMOVED),
    ("zookeeper.max.in.flight.requests", REMOVED),
    ("zookeeper.metadata.migration.enable", REMOVED),
    ("zookeeper.session.timeout.ms", REMOVED),
    ("zookeeper.set.acl", REMOVED),
];
const REMOVED: &str = "removed in Kafka 4.0";

/// Prefixes of unsupported settings, with the reason.
pub const UNSUPPORTED_PREFIXES: &[(&str, &str)] =
    &[("confluent.", "it is specific to Confluent Platform"), ("zookeeper.ssl.", REMOVED)];

/// All settings, by area.
pub fn all() -> impl Iterator<Item = &'static Definition> {
    SECTIONS.iter().flat_map(|(_, rows)| rows.iter())
}

/// Finds a setting by name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Definition> {
    static BY_NAME: LazyLock<BTreeMap<&str, &Definition>> =
        LazyLock::new(|| all().map(|definition| (definition.name, definition)).collect());
    BY_NAME.get(name).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_one_definition() {
        for definition in all() {
            let found = find(definition.name);
            assert!(found.is_some_and(|it| std::ptr::eq(it, definition)), "{}", definition.name);
        }
    }
}
