//! The settings of a controller.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use millrace_formats::types::NodeId;
use millrace_metadata::broker_config::DynamicBrokerConfig;
use millrace_metadata::controller::{ClusterSettings, ControllerSettings};
use millrace_metadata::record::{Endpoint, UserScramCredential};
use millrace_metadata::snapshot_schedule::SnapshotSettings;

/// The address of a controller listener.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// A host name or IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Address {
    /// Whether it means the machine that uses it.
    pub(crate) fn is_local(&self) -> bool {
        let ip = self.host.parse::<IpAddr>();
        ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
            || ["", "localhost"].contains(&&*self.host)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// The configuration of one controller.
#[derive(Debug, Clone)]
pub struct QuorumSettings {
    /// `node.id`.
    pub node_id: NodeId,
    /// The cluster that the node has to belong to. `None` accepts any.
    pub cluster_id: Option<String>,
    /// The directory with `meta.properties` and the metadata log.
    pub dir: PathBuf,
    /// The log directories, if the node is a broker too.
    pub data_dirs: Vec<PathBuf>,
    /// The advertised controller listeners. Controllers connect to each other on the first one.
    pub endpoints: Vec<Endpoint>,
    /// `controller.quorum.voters`.
    pub voters: Vec<(NodeId, Address)>,
    /// `controller.quorum.bootstrap.servers`.
    pub bootstrap_servers: Vec<Address>,
    /// `controller.quorum.auto.join.enable`, if it is set.
    pub auto_join: Option<bool>,
    /// `controller.quorum.fetch.timeout.ms`: how long a silent leader keeps its followers.
    pub leader_timeout_ms: u64,
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout_ms: u64,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout_ms: u64,
    /// The time without changes after which the leader writes a no-op record; 0 for never.
    pub idle_interval_ms: u64,
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: u64,
    /// When snapshots are written, and how long they are kept.
    pub snapshots: SnapshotSettings,
    /// The defaults of topics, and the supported features.
    pub controller: ControllerSettings,
    /// The sessions of brokers, and periodic elections.
    pub cluster: ClusterSettings,
    /// Interprets the dynamic configuration.
    pub broker_config: Arc<dyn DynamicBrokerConfig>,
    /// The SCRAM credentials that a new cluster begins with.
    pub initial_credentials: Vec<UserScramCredential>,
    /// Those with which this node logs in to others. A new cluster also gets these, unless it has the users.
    pub own_credentials: Vec<UserScramCredential>,
}

impl QuorumSettings {
    /// The interval of the node's clock. All of its timeouts are multiples of this.
    pub(crate) fn tick_ms(&self) -> u64 {
        (self.leader_timeout_ms / 20).clamp(5, 100)
    }

    /// The name of the listener on which controllers connect to each other.
    pub(crate) fn listener(&self) -> &str {
        self.endpoints.first().map_or("", |endpoint| &endpoint.name)
    }

    pub(crate) fn static_address(&self, id: NodeId) -> Option<&Address> {
        self.voters.iter().find(|(voter, _)| *voter == id).map(|(_, address)| address)
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.voters.iter().map(|(_, address)| address).chain(&self.bootstrap_servers)
    }
}
