//! The validated settings of the broker, with types.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use millrace_coordinators::group::{ConsumerGroupConfig, StreamsGroupConfig};
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::controller::call::NewTopic;
use millrace_metadata::snapshot_schedule::SnapshotSettings;
use millrace_metadata::topic_config::value::ConfigValueError;
use millrace_metadata::topic_config::{TopicConfig, TopicConfigError};

use super::admin::{self, AdminConfig};
use super::authorizer::{self, AuthorizerConfig};
use super::cluster::{self, ClusterConfig};
use super::console::{self, ConsoleConfig};
use super::controller::{self, ControllerConfig, Mode};
use super::directories::{cordoned_log_dirs, log_dirs, wal_dirs};
use super::listeners::{self, Listener};
use super::pin_cores::pin_cores;
use super::quotas::per_ip_overrides;
#[doc(hidden)]
pub use super::released::broker_config::*;
use super::sasl::{self, SaslConfig};
use super::settings::Settings;
use super::share::{self, ShareSettings};
use super::tiering::{self, TieringConfig};
use super::tls::{self, TlsConfig};
use super::topic_policy::TopicPolicy;
use super::transactions::{self, TransactionsConfig};
use super::verification::VerificationConfig;
use super::{HostEnvironment, Notice, Problem};
use super::{groups, log_cleaner, replica_counts};
use crate::limits::LISTEN_BACKLOG;

/// A pause that ends with the commit ends after this time at the latest. Microseconds.
const COMMIT_PAUSE_US_MAX: u64 = 800;

/// The broker's configuration: `server.properties`, and the dynamic values at some time.
#[derive(Debug, Clone, PartialEq)]
pub struct BrokerConfig {
    /// `node.id`.
    pub node_id: i32,
    /// How the broker works in a cluster; `None` for a single node with an embedded controller, and for a controller without a broker.
    pub cluster: Option<ClusterConfig>,
    /// How the controller of this process works in its quorum; `None` if there is none, or it is embedded.
    pub controller: Option<ControllerConfig>,
    /// Whether the node is configured as a single node, and runs as a quorum only because a broker has joined it.
    #[doc(hidden)]
    pub is_promoted: bool,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `log.dirs` or `log.dir`. The metadata log is in the first directory.
    pub log_dirs: Vec<PathBuf>,
    /// `millrace.wal.dirs`, as absolute paths: one for each log directory, or none.
    pub wal_dirs: Vec<PathBuf>,
    /// `cordoned.log.dirs`, as indexes in `log_dirs`. Empty for a single node.
    pub cordoned_log_dirs: Vec<usize>,
    /// `listeners` and `advertised.listeners`, without those of the controller. At least one, unless the process has no broker.
    pub listeners: Vec<Listener>,
    /// The certificates of listeners and of connections to other nodes.
    pub tls: TlsConfig,
    pub(super) topic_policy: TopicPolicy,
    /// `None` allows every request.
    pub authorizer: Option<AuthorizerConfig>,
    /// How clients authenticate with SASL.
    pub sasl: SaslConfig,
    /// Defaults for the configuration of topics.
    pub topic_defaults: Arc<TopicConfig>,
    /// Limits of connections and requests.
    pub network: NetworkConfig,
    /// Creation and deletion of topics.
    pub topics: TopicsConfig,
    /// Fetches.
    pub fetch: FetchConfig,
    /// Consumer groups.
    pub groups: GroupsConfig,
    /// Groups of the consumer protocol.
    pub consumer_groups: ConsumerGroupConfig,
    /// Groups of the streams protocol.
    pub streams_groups: StreamsGroupConfig,
    /// Share groups.
    pub share: ShareSettings,
    /// Committed offsets and their topic.
    pub offsets: OffsetsConfig,
    /// Transactions and their topic.
    pub transactions: TransactionsConfig,
    /// The verification of transactional writes.
    pub verification: VerificationConfig,
    /// Tiered storage; `None` without a store.
    pub tiering: Option<TieringConfig>,
    /// The metadata log.
    pub metadata: MetadataConfig,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval_ms: u64,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub checkpoint_interval_ms: u64,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: u64,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_id_expiration_check_interval_ms: u64,
    /// `millrace.admin.listener`; `None` turns the admin port off.
    pub admin: Option<AdminConfig>,
    /// Settings that Kafka does not have.
    pub millrace: MillraceConfig,
    /// Every setting as `DescribeConfigs` shows it.
    pub settings: Settings,
    #[doc(hidden)]
    pub console: ConsoleConfig,
    /// The topics of a container's `KAFKA_CREATE_TOPICS`. Only the configuration at start-up has them.
    #[doc(hidden)]
    pub startup_topics: Vec<NewTopic>,
    /// The host that defaults depend on.
    environment: HostEnvironment,
}

/// Limits of connections and requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkConfig {
    /// `socket.request.max.bytes`.
    pub request_bytes_max: usize,
    /// `socket.send.buffer.bytes` if it is set; `None` uses the operating system's default.
    pub send_buffer_bytes: Option<u32>,
    /// `socket.receive.buffer.bytes` if it is set; `None` uses the operating system's default.
    pub receive_buffer_bytes: Option<u32>,
    /// `socket.listen.backlog.size` if it is set, and otherwise more than in Kafka.
    pub backlog: u32,
    /// `connections.max.idle.ms`; `None` keeps idle connections forever.
    pub idle_ms_max: Option<u64>,
    /// `millrace.handshake.timeout.ms`.
    pub handshake_timeout_ms: u64,
    /// `max.connections`.
    pub connections_max: u32,
    /// Whether that follows from the memory.
    #[doc(hidden)]
    pub is_connections_max_default: bool,
    /// `max.connections.per.ip`.
    pub connections_per_ip_max: u32,
    /// `max.connections.per.ip.overrides`, by address or host name.
    pub connections_per_ip_overrides: BTreeMap<String, u32>,
    /// `max.connection.creation.rate`, connections per second.
    pub connection_rate_max: u32,
    /// `queued.max.request.bytes`; `None` uses a part of [`MillraceConfig::memory_bytes`].
    pub queued_bytes_max: Option<u64>,
}

/// Creation and deletion of topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicsConfig {
    /// `num.partitions`.
    pub partitions: u32,
    /// `default.replication.factor`.
    pub replication_factor: u32,
    /// `auto.create.topics.enable`.
    pub auto_create: bool,
    /// `delete.topic.enable`.
    pub delete: bool,
    /// `max.request.partition.size.limit`: of one `DescribeTopicPartitions` response.
    pub described_partitions_max: u32,
}

/// Fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchConfig {
    /// `fetch.max.bytes`.
    pub bytes_max: u32,
    /// `max.incremental.fetch.session.cache.slots`.
    pub sessions_max: u32,
}

/// Consumer groups of the classic protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupsConfig {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: u32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: u32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u32,
    /// `group.max.size`.
    pub members_max: u32,
}

/// Committed offsets and `__consumer_offsets`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetsConfig {
    /// `offsets.topic.num.partitions`.
    pub topic_partitions: u32,
    /// `offsets.topic.replication.factor`, before [`BrokerConfig::replication_factor_for`] caps it.
    pub topic_replication_factor: u32,
    /// `offsets.topic.segment.bytes`.
    pub topic_segment_bytes: u32,
    /// `offset.metadata.max.bytes`.
    pub metadata_bytes_max: u32,
    /// `offsets.retention.minutes`, in milliseconds.
    pub retention_ms: u64,
    /// `offsets.retention.check.interval.ms`.
    pub retention_check_interval_ms: u64,
    /// `offsets.commit.timeout.ms`.
    pub commit_timeout_ms: u64,
}

/// The metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetadataConfig {
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: u32,
    /// `metadata.log.segment.ms`.
    pub segment_ms: u64,
    /// When snapshots are written, and how long they are kept.
    pub snapshots: SnapshotSettings,
}

/// When records are acknowledged (`millrace.durability`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// After they have been flushed to disk.
    Fsync,
    /// When the operating system has them. A power failure can lose acknowledged records.
    Written,
}

/// How thoroughly produced batches are checked (`millrace.validate.records`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordValidation {
    /// Only the batch header and the checksum.
    Headers,
    /// Every record, after decompression.
    Deep,
}

/// What to do when a shard is stuck (`millrace.watchdog.action`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchdogAction {
    /// Log an error.
    Log,
    /// Abort the process, so that its supervisor restarts it.
    Abort,
}

/// Settings that Kafka does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MillraceConfig {
    /// Number of shards, from 1 to 128, and at least one per log directory.
    pub shards: u16,
    /// The core of each shard. If empty, the broker chooses the cores at start-up.
    pub pin_cores: Vec<usize>,
    /// Memory of all shards together for recent records, caches and requests. Bytes.
    pub memory_bytes: u64,
    /// Size of the read caches of all shards together. Bytes.
    pub read_cache_bytes: u64,
    /// Size of each shard's write-ahead log. Bytes.
    pub wal_bytes: u64,
    /// When records are acknowledged.
    pub durability: Durability,
    /// How thoroughly produced batches are checked.
    pub validation: RecordValidation,
    /// Length of the pauses of a shard at a moderate load; 0 turns them off. It is their longest one unless `is_pacing_fixed`.
    pub pacing_us: u64,
    /// Whether pauses have their full length. Otherwise they end with the commit.
    pub is_pacing_fixed: bool,
    /// Time between two scrubs of sealed segments; 0 turns scrubbing off.
    pub scrub_interval_ms: u64,
    /// How long the bytes of a deleted segment may remain for reuse; 0 turns recycling off.
    pub segment_recycle_ms: u64,
    /// The directory of the files that the settings of mirrors may name.
    pub mirror_files_dir: Option<PathBuf>,
    /// The URLs from which mirrors may get their tokens.
    pub mirror_token_urls: Vec<String>,
    /// Maximum read rate of a shard while scrubbing.
    pub scrub_bytes_per_second: u64,
    /// How many partitions, groups and committed offsets have metrics of their own.
    pub metrics_partitions_max: usize,
    /// How long a shard may be unresponsive before it counts as stuck; 0 means forever.
    pub watchdog_ms: u64,
    /// What to do when a shard is stuck.
    pub watchdog_action: WatchdogAction,
}

/// Maximum of `millrace.shards`.
#[doc(hidden)]
pub const SHARDS_MAX: usize = 128;
/// Minimum of a topic's `segment.bytes`.
pub(super) const SEGMENT_BYTES_MIN: u32 = 1 << 20;

fn topics_config(s: &Settings) -> TopicsConfig {
    TopicsConfig {
        partitions: s.count_u32("num.partitions"),
        replication_factor: s.count_u32("default.replication.factor"),
        auto_create: s.boolean("auto.create.topics.enable"),
        delete: s.boolean("delete.topic.enable"),
        described_partitions_max: s.count_u32("max.request.partition.size.limit"),
    }
}

fn groups_config(s: &Settings) -> GroupsConfig {
    GroupsConfig {
        session_timeout_ms_min: s.count_u32("group.min.session.timeout.ms"),
        session_timeout_ms_max: s.count_u32("group.max.session.timeout.ms"),
        initial_rebalance_delay_ms: s.count_u32("group.initial.rebalance.delay.ms"),
        members_max: s.count_u32("group.max.size"),
    }
}

fn metadata_config(s: &Settings) -> MetadataConfig {
    MetadataConfig {
        segment_bytes: s.count_u32("metadata.log.segment.bytes"),
        segment_ms: s.count("metadata.log.segment.ms"),
        snapshots: SnapshotSettings {
            record_bytes_max: s.count("metadata.log.max.record.bytes.between.snapshots"),
            interval_ms: s.count("metadata.log.max.snapshot.interval.ms"),
            retention_bytes: s.integer("metadata.max.retention.bytes"),
            retention_ms: s.integer("metadata.max.retention.ms"),
        },
    }
}

impl BrokerConfig {
    /// Validates combinations of settings and converts them to types. The result must not be used if there are problems.
    pub(super) fn build(
        settings: Settings,
        environment: &HostEnvironment,
        notices: &mut Vec<Notice>,
        problems: &mut Vec<Problem>,
    ) -> Option<Self> {
        check_broker_id(&settings, problems);
        check_limits(&settings, notices, problems);
        groups::check(&settings, problems);
        log_cleaner::check(&settings, problems);
        let (listeners, of_controller) = listeners::read(&settings, environment, notices, problems);
        let all = [&listeners[..], &of_controller].concat();
        let mut cluster = cluster::read(&settings, (&listeners, &of_controller), notices, problems);
        let log_dirs = log_dirs(&settings, problems);
        let dirs = log_dirs.as_deref().unwrap_or_default();
        let mut controller = controller::read(&settings, of_controller, dirs, problems);
        let nodes = (cluster.as_mut(), controller.as_mut());
        let tls = tls::read(&settings, &listeners, nodes, notices, problems);
        let sasl = sasl::read(&settings, &all, notices, problems);
        let authorizer = authorizer::read(&settings, notices, problems);
        super::protection::check(&settings, &all, problems);
        let admin = admin::read(&settings, &all, notices, problems);
        let topic_defaults = topic_defaults(&settings, problems);
        let connections_per_ip_overrides = per_ip_overrides(&settings, problems);
        let dir_count = log_dirs.as_ref().map_or(1, Vec::len);
        let millrace = millrace(&settings, environment, dir_count, notices, problems);
        let (log_dirs, mut topic_defaults, millrace) = (log_dirs?, topic_defaults?, millrace?);
        let cordoned = cordoned_log_dirs(&settings, &log_dirs, problems);

        let s = &settings;
        Some(Self {
            node_id: i32::try_from(s.count("node.id")).unwrap_or(i32::MAX),
            rack: s.text("broker.rack").filter(|rack| !rack.is_empty()).map(str::to_owned),
            log_dirs,
            wal_dirs: wal_dirs(s, dir_count, problems),
            cordoned_log_dirs: if cluster.is_some() { cordoned } else { Vec::new() },
            console: console::read(s, &listeners, cluster.as_ref(), notices, problems),
            listeners,
            tls,
            sasl,
            authorizer,
            topic_policy: TopicPolicy::read(s, notices, problems),
            tiering: tiering::read(s, &mut topic_defaults, notices),
            topic_defaults: Arc::new(topic_defaults),
            network: network(s, connections_per_ip_overrides),
            topics: topics_config(s),
            fetch: FetchConfig {
                bytes_max: s.count_u32("fetch.max.bytes"),
                sessions_max: s.count_u32("max.incremental.fetch.session.cache.slots"),
            },
            groups: groups_config(s),
            consumer_groups: groups::consumer_group_config(s),
            streams_groups: groups::streams_group_config(s),
            share: share::read(s),
            offsets: OffsetsConfig {
                topic_partitions: s.count_u32("offsets.topic.num.partitions"),
                topic_replication_factor: s.count_u32("offsets.topic.replication.factor"),
                topic_segment_bytes: s
                    .count_u32("offsets.topic.segment.bytes")
                    .max(SEGMENT_BYTES_MIN),
                metadata_bytes_max: s.count_u32("offset.metadata.max.bytes"),
                retention_ms: s.count("offsets.retention.minutes").saturating_mul(60_000),
                retention_check_interval_ms: s.count("offsets.retention.check.interval.ms"),
                commit_timeout_ms: s.count("offsets.commit.timeout.ms"),
            },
            transactions: transactions::read(s),
            verification: VerificationConfig::read(s),
            metadata: metadata_config(s),
            retention_check_interval_ms: s.count("log.retention.check.interval.ms"),
            checkpoint_interval_ms: s.count("log.flush.offset.checkpoint.interval.ms"),
            producer_id_expiration_ms: s.count("producer.id.expiration.ms"),
            producer_id_expiration_check_interval_ms: s
                .count("producer.id.expiration.check.interval.ms"),
            admin,
            millrace,
            cluster,
            controller,
            settings,
            is_promoted: false,
            startup_topics: Vec::new(),
            environment: environment.clone(),
        })
    }

    /// Whether the process runs a broker, and not only a controller.
    #[must_use]
    pub const fn has_broker(&self) -> bool {
        !matches!(self.mode(), Mode::Controller)
    }

    /// The configuration with dynamic values.
    ///
    /// # Errors
    /// The problems, if the values contradict each other or `server.properties`.
    pub fn with_overrides(&self, overrides: &BrokerOverrides) -> Result<Self, Vec<Problem>> {
        let settings = self.settings.with_overrides(overrides);
        let mut problems = Vec::new();
        match Self::build(settings, &self.environment, &mut Vec::new(), &mut problems) {
            Some(config) if problems.is_empty() => Ok(config),
            _ => Err(problems),
        }
    }

    /// The replication factor of an internal topic: `wanted`, but at most the number of brokers. Kafka does not create the topic until
    /// there are enough brokers.
    #[must_use]
    pub fn replication_factor_for(&self, wanted: u32, brokers: usize) -> i16 {
        let brokers = u32::try_from(brokers).unwrap_or(u32::MAX).max(1);
        i16::try_from(wanted.clamp(1, brokers)).unwrap_or(i16::MAX)
    }
}

fn network(s: &Settings, connections_per_ip_overrides: BTreeMap<String, u32>) -> NetworkConfig {
    // Kafka's defaults would slow down fetches, and make clients retry if many connect at once.
    let if_set = |name| s.limit(name).filter(|_| s.is_explicit(name)).map(|_| s.count_u32(name));
    NetworkConfig {
        request_bytes_max: usize::try_from(s.count("socket.request.max.bytes"))
            .unwrap_or(usize::MAX),
        send_buffer_bytes: if_set("socket.send.buffer.bytes"),
        receive_buffer_bytes: if_set("socket.receive.buffer.bytes"),
        backlog: if_set("socket.listen.backlog.size").unwrap_or(LISTEN_BACKLOG),
        idle_ms_max: s.limit("connections.max.idle.ms"),
        handshake_timeout_ms: s.count("millrace.handshake.timeout.ms"),
        connections_max: s.count_u32("max.connections"),
        is_connections_max_default: crate::quotas::is_connections_max_default(s),
        connections_per_ip_max: s.count_u32("max.connections.per.ip"),
        connections_per_ip_overrides,
        connection_rate_max: s.count_u32("max.connection.creation.rate"),
        queued_bytes_max: s.limit("queued.max.request.bytes").filter(|bytes| *bytes > 0),
    }
}

fn check_broker_id(s: &Settings, problems: &mut Vec<Problem>) {
    if s.integer("node.id") != s.integer("broker.id") {
        let message = format!("it must equal node.id, which is {}", s.integer("node.id"));
        problems.push(Problem::new("broker.id", s.display_text("broker.id"), message));
    }
}

fn check_limits(s: &Settings, notices: &mut Vec<Notice>, problems: &mut Vec<Problem>) {
    let mut refuse = |key: &str, message: String| {
        problems.push(Problem::new(key, s.display_text(key), message));
    };
    for key in ["log.retention.ms", "log.retention.minutes", "log.retention.hours"] {
        if s.value(key).integer().is_some_and(|time| time == 0 || time < -1) {
            refuse(key, "it must be at least 1, or -1 for no limit".to_owned());
        }
    }
    // Kafka starts with a lower value too, but then fails to create the topic, so that no group or transaction works.
    for key in [
        "offsets.topic.segment.bytes",
        "transaction.state.log.segment.bytes",
        "share.coordinator.state.topic.segment.bytes",
    ] {
        if s.count_u32(key) < SEGMENT_BYTES_MIN {
            let message =
                format!("using {SEGMENT_BYTES_MIN}, the least segment.bytes of any topic");
            notices.push(Notice::warning(key, message));
        }
    }
    let queued = s.integer("queued.max.request.bytes");
    let request = s.integer("socket.request.max.bytes");
    if queued > 0 && queued < request {
        let message = format!("it must be at least socket.request.max.bytes, {request}");
        refuse("queued.max.request.bytes", message);
    }
    let (min, max) =
        (s.integer("group.min.session.timeout.ms"), s.integer("group.max.session.timeout.ms"));
    if min > max {
        let message = format!("it must be at most group.max.session.timeout.ms, {max}");
        refuse("group.min.session.timeout.ms", message);
    }
    if s.integer("max.connections.per.ip") == 0
        && s.text("max.connections.per.ip.overrides").is_none_or(str::is_empty)
    {
        let message = "0 is allowed only together with max.connections.per.ip.overrides";
        refuse("max.connections.per.ip", message.to_owned());
    }
    if Mode::of(s) != Mode::Single {
        return;
    }
    // Every configuration for several brokers has these, so one warning is enough.
    let replicated = replica_counts::raised(s);
    let replicated: Vec<&str> = replicated.collect();
    if let [first, others @ ..] = &replicated[..] {
        notices.retain(|notice| !replicated.contains(&notice.key.as_str()));
        let also = match others {
            [] => String::new(),
            others => format!("; the same applies to {}", others.join(" and ")),
        };
        let message = format!(
            "there is only one broker: every partition has one replica, and writes wait for that one only{also}"
        );
        notices.push(Notice::warning(first, message));
    }
}

fn topic_defaults(s: &Settings, problems: &mut Vec<Problem>) -> Option<TopicConfig> {
    let parsed = TopicConfig::from_broker(|name| s.value(name).clone());
    let checked = parsed.and_then(|config| {
        TopicConfig::parse(&BTreeMap::new(), &config).map_err(|error| vec![error])
    });
    let errors = match checked {
        Ok(config) => return Some(config),
        Err(errors) => errors,
    };
    problems.extend(errors.into_iter().map(|error| match error {
        TopicConfigError::Value(ConfigValueError::Invalid { name, value, allowed }) => {
            Problem::new(&name, value, allowed)
        }
        other => Problem::new("log.cleaner.min.compaction.lag.ms", "", other.to_string()),
    }));
    None
}

fn millrace(
    s: &Settings,
    environment: &HostEnvironment,
    dir_count: usize,
    notices: &mut Vec<Notice>,
    problems: &mut Vec<Problem>,
) -> Option<MillraceConfig> {
    let pin_cores = pin_cores(s, problems)?;
    let wanted = match s.limit("millrace.shards") {
        Some(shards) => usize::try_from(shards).unwrap_or(SHARDS_MAX),
        // Leave one core for interrupt handling and other processes.
        None if pin_cores.is_empty() => environment.cores.saturating_sub(1).clamp(1, SHARDS_MAX),
        None => pin_cores.len(),
    };
    if wanted < dir_count {
        let message = format!(
            "using {dir_count} shards instead of {wanted}: each log directory needs at least one"
        );
        notices.push(Notice::info("millrace.shards", message));
    }
    let wanted = wanted.max(dir_count);
    if !pin_cores.is_empty() && pin_cores.len() != wanted {
        let message = format!("it names {} cores, but there are {wanted} shards", pin_cores.len());
        let text = s.display_text("millrace.pin.cores");
        problems.push(Problem::new("millrace.pin.cores", text, message));
        return None;
    }
    Some(MillraceConfig {
        shards: u16::try_from(wanted).ok()?,
        pin_cores,
        memory_bytes: s.count("millrace.memory.bytes"),
        read_cache_bytes: s.limit("millrace.read.cache.bytes").unwrap_or_default(),
        wal_bytes: s.count("millrace.wal.bytes"),
        durability: match s.text("millrace.durability").map(str::to_ascii_lowercase).as_deref() {
            Some("written") => Durability::Written,
            _ => Durability::Fsync,
        },
        validation: match s
            .text("millrace.validate.records")
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            Some("headers") => RecordValidation::Headers,
            _ => RecordValidation::Deep,
        },
        pacing_us: s.limit("millrace.pacing.us").unwrap_or(COMMIT_PAUSE_US_MAX),
        is_pacing_fixed: s.limit("millrace.pacing.us").is_some(),
        segment_recycle_ms: s.count("millrace.segment.recycle.ms"),
        mirror_files_dir: s.text("millrace.mirror.files.dir").map(PathBuf::from),
        mirror_token_urls: s.list("millrace.mirror.token.urls").to_vec(),
        scrub_interval_ms: s.count("millrace.scrub.interval.ms"),
        scrub_bytes_per_second: s.count("millrace.scrub.bytes.per.second"),
        metrics_partitions_max: usize::try_from(s.count("millrace.metrics.partitions.max"))
            .unwrap_or(usize::MAX),
        watchdog_ms: s.count("millrace.watchdog.ms"),
        watchdog_action: match s
            .text("millrace.watchdog.action")
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            Some("abort") => WatchdogAction::Abort,
            _ => WatchdogAction::Log,
        },
    })
}
