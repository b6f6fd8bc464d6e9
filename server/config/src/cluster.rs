//! The settings of a broker that belongs to a cluster of several nodes.

use std::sync::Arc;

use millrace_security::sasl::client::Login;
use millrace_security::tls::Reloading;

use super::controller::Mode;
use super::listeners::{self, Endpoint, Listener, SecurityProtocol};
use super::login_source::LoginSource;
use super::sasl::{self, CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM};
use super::settings::Settings;
use super::{Notice, Problem};
use crate::limits::{CONTROLLER_CONNECT_TIMEOUT_MS, CONTROLLER_RESPONSE_TIMEOUT_MS};

#[doc(hidden)]
pub const CLUSTER_ID: &str = "millrace.cluster.id";
pub(super) const VOTERS: &str = "controller.quorum.voters";
pub(super) const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
pub(super) const CONTROLLER_LISTENERS: &str = "controller.listener.names";
const INTER_BROKER: &str = "inter.broker.listener.name";
const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const HEARTBEAT_TIMES: [&str; 3] =
    ["broker.heartbeat.interval.ms", "broker.session.timeout.ms", "controller.socket.timeout.ms"];
const SELECTOR: &str = "replica.selector.class";
const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// How a broker works together with the controllers and the other brokers of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Addresses of controllers, from `controller.quorum.bootstrap.servers` and `controller.quorum.voters`. At least one.
    pub controllers: Vec<Endpoint>,
    /// The listener on which brokers connect to each other, in upper case. It is advertised.
    pub inter_broker_listener: String,
    /// How connections to other brokers are protected.
    pub broker_security: NodeSecurity,
    /// How connections to the controllers are protected.
    pub controller_security: NodeSecurity,
    /// `request.timeout.ms`: for requests to other brokers.
    pub request_timeout_ms: u64,
    /// `socket.connection.setup.timeout.ms`.
    pub connect_timeout_ms: u64,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout_ms: u64,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: u64,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// Whether no explicit setting fixes the timing of heartbeats, so that the controllers may grant a shorter session.
    pub accepts_short_session: bool,
    /// `controlled.shutdown.enable`.
    pub controlled_shutdown: bool,
    /// When another controller is tried.
    pub controller_timeouts: ControllerTimeouts,
    /// Requests for the metadata log.
    pub quorum: QuorumConfig,
    /// Replication between brokers.
    pub replication: ReplicationConfig,
}

/// How the connections to one kind of node are protected. The default is not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeSecurity {
    /// The name of the nodes' listener, whose settings apply.
    pub listener: String,
    /// Its security protocol.
    pub protocol: SecurityProtocol,
    /// The certificates, if the protocol has TLS.
    pub tls: Option<Arc<Reloading>>,
    /// The credentials of this node at its start, if the protocol has SASL.
    pub login: Option<Login>,
    /// Where it finds newer ones.
    pub login_source: Option<Arc<LoginSource>>,
}

impl NodeSecurity {
    /// The credentials for the next connection.
    #[doc(hidden)]
    pub fn current_login(&self) -> Option<Login> {
        self.login_source.as_ref().and_then(|it| it.adopted()).or_else(|| self.login.clone())
    }
}

/// How long a broker waits for one controller. The defaults are shorter than Kafka's, so that it finds a new active controller sooner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ControllerTimeouts {
    /// `socket.connection.setup.timeout.ms`, if it is set.
    pub connect_ms: u64,
    /// `controller.socket.timeout.ms`, if it is set.
    pub response_ms: u64,
}

impl Default for ControllerTimeouts {
    fn default() -> Self {
        Self {
            connect_ms: CONTROLLER_CONNECT_TIMEOUT_MS,
            response_ms: CONTROLLER_RESPONSE_TIMEOUT_MS,
        }
    }
}

impl ControllerTimeouts {
    fn read(s: &Settings) -> Self {
        let default = Self::default();
        let value = |name, default| if s.is_explicit(name) { s.count(name) } else { default };
        Self {
            connect_ms: value("socket.connection.setup.timeout.ms", default.connect_ms),
            response_ms: value("controller.socket.timeout.ms", default.response_ms),
        }
    }
}

/// How the metadata log is read from the controllers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumConfig {
    /// `controller.quorum.fetch.timeout.ms`: without a successful fetch, the broker looks for another leader.
    pub fetch_timeout_ms: u64,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout_ms: u64,
    /// `controller.quorum.retry.backoff.ms`.
    pub retry_backoff_ms: u64,
    /// `controller.quorum.fetch.max.bytes`.
    pub fetch_bytes_max: u32,
    /// `controller.quorum.fetch.snapshot.max.bytes`.
    pub snapshot_bytes_max: u32,
}

/// How partitions are replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicationConfig {
    /// `replica.fetch.max.bytes`: per partition.
    pub partition_bytes_max: u32,
    /// `replica.fetch.response.max.bytes`.
    pub response_bytes_max: u32,
    /// `replica.fetch.min.bytes`.
    pub bytes_min: u32,
    /// `replica.fetch.wait.max.ms`.
    pub wait_ms_max: u32,
    /// `replica.fetch.backoff.ms`.
    pub backoff_ms: u64,
    /// `replica.socket.timeout.ms`: for fetches from other brokers.
    pub fetch_timeout_ms: u64,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub checkpoint_interval_ms: u64,
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: u64,
    /// Whether `replica.selector.class` lets consumers read from a replica in their own rack.
    pub rack_aware_reads: bool,
}

/// Validates the controllers. Returns `None` for a single node with an embedded controller, and for a controller without a broker.
pub(super) fn read(
    s: &Settings,
    (listeners, controller_listeners): (&[Listener], &[Listener]),
    notices: &mut Vec<Notice>,
    problems: &mut Vec<Problem>,
) -> Option<ClusterConfig> {
    check_cluster_id(s, problems);
    let mode = Mode::of(s);
    if mode == Mode::Single {
        voters(s, problems);
        return None;
    }
    if !s.is_explicit("node.id") && !s.is_explicit("broker.id") {
        let message = "each node of a cluster needs an id of its own: set node.id";
        problems.push(Problem::new("node.id", "", message));
    }
    let controller_security = controller_security(s, problems);
    let mut controllers = controllers(s, mode, problems);
    if mode == Mode::Controller {
        return None;
    }
    // The controller of this process knows the leader, even when all configured ones have been replaced.
    let own = controller_listeners.first().and_then(|listener| listener.advertised.clone());
    controllers.extend(own.filter(|own| !controllers.contains(own)));
    let inter_broker_listener = inter_broker_listener(s, listeners, problems);
    let listener = listeners.iter().find(|listener| listener.name == inter_broker_listener);
    let protocol = listener.map(|listener| listener.protocol).unwrap_or_default();
    Some(ClusterConfig {
        controllers,
        broker_security: node_security(
            s,
            (&inter_broker_listener, protocol),
            INTER_BROKER_MECHANISM,
            problems,
        ),
        controller_security,
        inter_broker_listener,
        request_timeout_ms: s.count("request.timeout.ms"),
        connect_timeout_ms: s.count("socket.connection.setup.timeout.ms"),
        registration_timeout_ms: s.count("initial.broker.registration.timeout.ms"),
        heartbeat_interval_ms: s.count("broker.heartbeat.interval.ms"),
        session_timeout_ms: s.count("broker.session.timeout.ms"),
        accepts_short_session: !HEARTBEAT_TIMES.iter().any(|name| s.is_explicit(name)),
        controlled_shutdown: s.boolean("controlled.shutdown.enable"),
        controller_timeouts: ControllerTimeouts::read(s),
        quorum: QuorumConfig {
            fetch_timeout_ms: s.count("controller.quorum.fetch.timeout.ms"),
            request_timeout_ms: s.count("controller.quorum.request.timeout.ms"),
            retry_backoff_ms: s.count("controller.quorum.retry.backoff.ms"),
            fetch_bytes_max: s.count_u32("controller.quorum.fetch.max.bytes"),
            snapshot_bytes_max: s.count_u32("controller.quorum.fetch.snapshot.max.bytes"),
        },
        replication: ReplicationConfig {
            partition_bytes_max: s.count_u32("replica.fetch.max.bytes"),
            response_bytes_max: s.count_u32("replica.fetch.response.max.bytes"),
            bytes_min: s.count_u32("replica.fetch.min.bytes"),
            wait_ms_max: s.count_u32("replica.fetch.wait.max.ms"),
            backoff_ms: s.count("replica.fetch.backoff.ms"),
            fetch_timeout_ms: s.count("replica.socket.timeout.ms"),
            checkpoint_interval_ms: s.count("replica.high.watermark.checkpoint.interval.ms"),
            lag_ms_max: s.count("replica.lag.time.max.ms"),
            rack_aware_reads: rack_aware_reads(s, notices),
        },
    })
}

/// Like Kafka, accepts ids that are not UUIDs.
fn check_cluster_id(s: &Settings, problems: &mut Vec<Problem>) {
    let Some(id) = s.text(CLUSTER_ID) else { return };
    let is_allowed = |c: char| c.is_ascii_graphic() && !"\"'\\".contains(c);
    if !(1..=255).contains(&id.len()) || !id.chars().all(is_allowed) {
        let message = "it must have 1 to 255 ASCII characters without spaces, quotation marks and backslashes, \
                       such as 4L6g3nShT-eMCtK--X86sw";
        problems.push(Problem::new(CLUSTER_ID, id, message));
    }
}

const VOTER_FORM: &str = "it must have the form id@host:port";

pub(super) fn parse_voter(text: &str) -> Option<(i64, Endpoint)> {
    let (id, address) = text.split_once('@')?;
    Some((id.trim_ascii().parse().ok()?, parse_controller(address)?))
}

pub(super) fn parse_controller(text: &str) -> Option<Endpoint> {
    listeners::parse_address(text.trim_ascii()).filter(|a| a.port != 0 && !a.is_wildcard())
}

/// Parses `controller.quorum.voters`.
pub(super) fn voters(s: &Settings, problems: &mut Vec<Problem>) -> Vec<(i32, Endpoint)> {
    let mut found: Vec<(i32, Endpoint)> = Vec::new();
    for text in s.list(VOTERS) {
        let voter =
            parse_voter(text).and_then(|(id, address)| Some((i32::try_from(id).ok()?, address)));
        match voter {
            Some(voter) if found.contains(&voter) => {}
            Some(voter) => found.push(voter),
            None => problems.push(Problem::new(VOTERS, text, VOTER_FORM)),
        }
    }
    found
}

/// Parses `controller.quorum.bootstrap.servers`.
pub(super) fn bootstrap_servers(s: &Settings, problems: &mut Vec<Problem>) -> Vec<Endpoint> {
    let mut found: Vec<Endpoint> = Vec::new();
    for text in s.list(BOOTSTRAP) {
        match parse_controller(text) {
            Some(address) if found.contains(&address) => {}
            Some(address) => found.push(address),
            None => problems.push(Problem::new(BOOTSTRAP, text, "it must have the form host:port")),
        }
    }
    found
}

fn controllers(s: &Settings, mode: Mode, problems: &mut Vec<Problem>) -> Vec<Endpoint> {
    let mut found = bootstrap_servers(s, problems);
    let voters = voters(s, problems);
    for (index, (id, address)) in voters.iter().enumerate() {
        let is_repeated = |(other, at): &(i32, Endpoint)| other == id || at == address;
        if mode == Mode::Broker && i64::from(*id) == s.integer("node.id") {
            let message =
                "this id belongs to a controller: set node.id to an id that no other node has";
            problems.push(Problem::new("node.id", id.to_string(), message));
        } else if mode.has_controller() && (*id < 0 || voters[..index].iter().any(is_repeated)) {
            let message =
                "each voter needs an id of at least 0 and an address that no other voter has";
            problems.push(Problem::new(VOTERS, format!("{id}@{address}"), message));
        } else if !found.contains(address) {
            found.push(address.clone());
        }
    }
    if s.list(BOOTSTRAP).is_empty() && s.list(VOTERS).is_empty() {
        let message = if mode == Mode::Broker {
            format!(
                "a broker needs the addresses of its controllers: set {BOOTSTRAP}, or set \
                 process.roles=broker,controller for a single node"
            )
        } else {
            format!(
                "a controller needs the addresses of all controllers, including its own: set {BOOTSTRAP}"
            )
        };
        problems.push(Problem::new("process.roles", s.display_text("process.roles"), message));
    }
    found
}

/// Checks the listeners that the controllers have. The broker uses the security protocol of the first one.
pub(super) fn controller_security(s: &Settings, problems: &mut Vec<Problem>) -> NodeSecurity {
    let names = listeners::controller_names(s);
    // Other problems of this setting have been reported with the listeners.
    let protocols = listeners::protocol_map(s, &names, &mut Vec::new());
    for name in names.iter().filter(|name| !protocols.contains_key(*name)) {
        problems.push(Problem::new(CONTROLLER_LISTENERS, name, listeners::no_protocol(name)));
    }
    let name = names.first().map_or("", String::as_str);
    let protocol = protocols.get(name).and_then(|protocol| SecurityProtocol::parse(protocol));
    node_security(s, (name, protocol.unwrap_or_default()), CONTROLLER_MECHANISM, problems)
}

/// The certificates are added with those of the listeners.
fn node_security(
    s: &Settings,
    (listener, protocol): (&str, SecurityProtocol),
    mechanism_key: &str,
    problems: &mut Vec<Problem>,
) -> NodeSecurity {
    let login = protocol.has_sasl().then(|| sasl::node_login(s, listener, mechanism_key));
    let login = login.and_then(|login| login.map_err(|problem| problems.push(problem)).ok());
    let login_source = login.is_some().then(|| LoginSource::new(s, listener, mechanism_key));
    NodeSecurity { listener: listener.to_owned(), protocol, tls: None, login, login_source }
}

/// Finds the listener for other brokers. Like Kafka, it defaults to the listener that has the name of the security protocol.
fn inter_broker_listener(
    s: &Settings,
    listeners: &[Listener],
    problems: &mut Vec<Problem>,
) -> String {
    let explicit = s.explicit(INTER_BROKER).map(|name| name.trim_ascii().to_uppercase());
    let name = explicit.clone().unwrap_or_else(|| s.display_text(INTER_BROKER_PROTOCOL));
    let listener = listeners.iter().find(|listener| listener.name == name);
    let message = match listener {
        Some(listener) if listener.advertised.is_some() => return name,
        Some(_) => format!("other brokers cannot connect: add {name} to advertised.listeners"),
        // Reported with the listeners.
        None if explicit.is_some() || listeners.is_empty() => return name,
        None => format!(
            "other brokers connect to listener {name}, which does not exist: set {INTER_BROKER} to one of \
             the listeners"
        ),
    };
    problems.push(Problem::new(INTER_BROKER, explicit.unwrap_or_default(), message));
    name
}

fn rack_aware_reads(s: &Settings, notices: &mut Vec<Notice>) -> bool {
    match s.text(SELECTOR).map(str::trim_ascii) {
        Some(RACK_AWARE) => true,
        None | Some("" | "org.apache.kafka.common.replica.LeaderSelector") => false,
        Some(_) => {
            let message = format!(
                "millrace cannot load Java classes, so consumers read from leaders; only {RACK_AWARE} is \
                 built in"
            );
            notices.push(Notice::warning(SELECTOR, message));
            false
        }
    }
}
