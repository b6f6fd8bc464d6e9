//! What request handlers work with: the broker or the controller, and the context of the request.

use std::any::Any;
use std::cell::{OnceCell, RefCell};
use std::fmt;
use std::ops::Deref;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use millrace_config::BrokerConfig;
use millrace_config::dynamic::ServerProperties;
use millrace_engine::rpc::ShardClient;
use millrace_formats::codec::Str;
use millrace_formats::types::{Clock, NodeId};
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::configs::Configs;

use super::activity::Activity;
use super::authorization::{AuditLog, Authorizer, SharedAclIndex, configured_authorizer};
use super::auto_create::Creations;
use super::conditions::NodeConditions;
use super::fetch::SpareLists;
use super::init_producer_id::ProducerIds;
use super::metadata_owner::MetadataOwner;
use super::mirrors::state::Mirrors;
use super::node_logins::NodeLogins;
use super::peer::Peer;
use super::produce::SpareMessages;
use super::quotas::ClientQuotas;
use super::relay::Reporter;
use super::sasl::Authenticator;
use super::share::ShareGroups;
use super::transactions::TransactionRequests;
use super::trends::Trends;
use crate::cluster::throttle::ReplicationThrottle;
use crate::controller::QuorumController;
use crate::fetch_sessions::FetchSessions;
use crate::frame_buffers::FrameBuffers;
use crate::limits::{BROKER_REQUEST_RESERVE_BYTES, RESPONSE_MEMORY_DIVISOR};
use crate::memory_budget::{FrameBudgets, ListMemory, MemoryBudget, ResponseMemory};
use crate::metrics::{Counters, Metrics};
use crate::pacer::Pacer;
use crate::protocol::RequestHeader;
use crate::stages::StageMetrics;
use crate::tiering_calls::HostedTiering;

/// What the listeners of a broker and those of a controller both need. Each thread has its own.
pub struct NodeContext {
    /// Has the environment and the metadata. In a broker, it also sends calls to all shards.
    pub client: ShardClient,
    /// The broker configuration at start-up. Settings that can change are in [`Self::current_config`].
    pub config: Arc<BrokerConfig>,
    current_config: RefCell<CurrentConfig>,
    /// The cluster id.
    pub cluster_id: Str,
    /// Authenticates the clients of SASL listeners.
    pub sasl: Authenticator,
    /// Decides what clients may access. `None` allows everything.
    pub authorizer: Option<Box<dyn Authorizer>>,
    pub(super) audit: AuditLog,
    pub(super) node_logins: NodeLogins,
    /// The request and connection counters of this shard.
    pub metrics: Metrics,
    pub(crate) activity: Activity,
    pub(super) quotas: ClientQuotas,
    /// The memory for requests of other brokers while clients hold all other memory for requests.
    pub request_reserve: MemoryBudget,
    /// The memory for requests that cannot use their main budget.
    pub frame_budgets: FrameBudgets,
    pub(crate) frame_buffers: FrameBuffers,
    /// Who decides changes of the metadata.
    pub(crate) metadata_owner: MetadataOwner,
}

/// The broker, as seen by the request handlers of one shard.
#[repr(C)] // See `Service::deref`.
pub struct Broker {
    pub(crate) node: NodeContext,
    pub(super) trends: RefCell<Trends>,
    /// How long Produce and Fetch requests spent in each stage.
    pub stages: RefCell<StageMetrics>,
    /// The incremental fetch sessions of all shards (KIP-227).
    pub fetch_sessions: Arc<FetchSessions>,
    pub(super) fetch_lists: SpareLists,
    pub(super) produce_messages: SpareMessages,
    pub(crate) started: Clock,
    pub(crate) pacer: RefCell<Pacer>,
    pub(super) producer_ids: RefCell<ProducerIds>,
    pub(super) creations: RefCell<Creations>,
    /// The shard's `Acceptor`, which takes over connections from other shards.
    pub(crate) acceptor: OnceCell<Weak<dyn Any>>,
    /// Reports to the consoles of other brokers.
    pub(crate) reporter: OnceCell<Reporter>,
    pub(crate) node_conditions: OnceCell<NodeConditions>,
    pub(crate) share: ShareGroups,
    pub(super) mirrors: Mirrors,
    pub(crate) tiering: HostedTiering,
    pub(super) transaction_requests: TransactionRequests,
    /// The main budget for requests, once the shards share it.
    pub(crate) request_memory: MemoryBudget,
    /// The memory budget for fetched records.
    pub response_memory: ResponseMemory,
    /// For long lists of topics, partitions and the like.
    pub list_memory: ListMemory,
    /// The throttle of what followers fetch.
    pub leader_throttle: ReplicationThrottle,
}

/// The controller of a quorum, as seen by the handlers of its listeners.
#[repr(C)] // See `Service::deref`.
pub struct ControllerContext {
    pub(crate) node: NodeContext,
    pub(crate) controller: Rc<QuorumController>,
}

impl Deref for Broker {
    type Target = NodeContext;

    fn deref(&self) -> &NodeContext {
        &self.node
    }
}

impl Deref for ControllerContext {
    type Target = NodeContext;

    fn deref(&self) -> &NodeContext {
        &self.node
    }
}

/// The configuration with the dynamic values of an image.
#[derive(Debug)]
struct CurrentConfig {
    source: Arc<Configs>,
    overrides: BrokerOverrides,
    config: Arc<BrokerConfig>,
}

impl Broker {
    /// Creates the handlers' view of the broker on the shard of `client`.
    #[must_use]
    pub fn new(
        client: ShardClient,
        config: Arc<BrokerConfig>,
        cluster_id: &str,
        counters: Arc<Counters>,
    ) -> Self {
        let response_bytes = config.shard_memory_bytes() / RESPONSE_MEMORY_DIVISOR;
        let has_followers = config.mode().is_in_cluster();
        let sent_to_followers = client.signals().throttled.to_followers.clone();
        Self {
            trends: RefCell::default(),
            started: Clock { monotonic: client.env().now(), wall_ms: client.env().wall_ms() },
            leader_throttle: ReplicationThrottle::of_leader(config.node_id, sent_to_followers),
            pacer: RefCell::new(Pacer::new(
                config.millrace.pacing_us,
                config.millrace.is_pacing_fixed,
            )),
            stages: RefCell::default(),
            fetch_sessions: FetchSessions::new(
                config.fetch.sessions_max,
                client.shards(),
                config.list_memory_bytes(),
            ),
            fetch_lists: SpareLists::default(),
            produce_messages: SpareMessages::default(),
            producer_ids: RefCell::default(),
            creations: RefCell::default(),
            acceptor: OnceCell::new(),
            reporter: OnceCell::new(),
            node_conditions: OnceCell::new(),
            share: ShareGroups::default(),
            mirrors: Mirrors::default(),
            tiering: HostedTiering::default(),
            transaction_requests: TransactionRequests::default(),
            request_memory: MemoryBudget::new(0),
            list_memory: ListMemory::new(config.list_memory_bytes()),
            response_memory: ResponseMemory::new(
                usize::try_from(response_bytes).unwrap_or(usize::MAX),
                has_followers,
            ),
            node: NodeContext::new(client, config, cluster_id, counters),
        }
    }
}

impl NodeContext {
    /// Creates a context with the metadata owner and the memory budgets of a single node.
    pub(crate) fn new(
        client: ShardClient,
        config: Arc<BrokerConfig>,
        cluster_id: &str,
        counters: Arc<Counters>,
    ) -> Self {
        let request_bytes = usize::try_from(config.request_memory_bytes()).unwrap_or(usize::MAX);
        let current_config = CurrentConfig {
            source: Arc::default(),
            overrides: BrokerOverrides::default(),
            config: Arc::clone(&config),
        };
        // Without an admin port, the consoles of other brokers still show this one.
        let is_watched =
            config.console.is_enabled && (config.admin.is_some() || config.cluster.is_some());
        Self {
            authorizer: configured_authorizer(&client, &config, SharedAclIndex::default()),
            audit: AuditLog::default(),
            node_logins: NodeLogins::default(),
            activity: if is_watched {
                Activity::new(client.limit_divisor())
            } else {
                Activity::default()
            },
            sasl: Authenticator::new(&config.sasl, cluster_id),
            quotas: ClientQuotas::new(&config),
            client,
            config,
            current_config: RefCell::new(current_config),
            cluster_id: cluster_id.into(),
            metadata_owner: MetadataOwner::SingleNode,
            metrics: Metrics::new(counters),
            request_reserve: MemoryBudget::new(BROKER_REQUEST_RESERVE_BYTES),
            frame_buffers: FrameBuffers::default(),
            frame_budgets: FrameBudgets::new(request_bytes),
        }
    }

    /// The current metadata of this shard.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.client.image()
    }

    /// The broker configuration with the settings that were changed at runtime.
    #[must_use]
    pub fn current_config(&self) -> Arc<BrokerConfig> {
        let image = self.image();
        let mut current = self.current_config.borrow_mut();
        if !Arc::ptr_eq(&current.source, &image.configs) {
            current.source = Arc::clone(&image.configs);
            let overrides = BrokerOverrides::of(&image.configs, self.node_id());
            if current.overrides != overrides {
                let properties = ServerProperties(Arc::clone(&self.config));
                if self.client.shard() == 0 {
                    properties.log_ignored(&overrides);
                }
                current.config = properties.current(&overrides);
                current.overrides = overrides;
            }
        }
        Arc::clone(&current.config)
    }

    /// The id of this node.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.config.node_id
    }

    /// 128 random bits.
    #[must_use]
    pub fn random(&self) -> u128 {
        let env = self.client.env();
        u128::from(env.random()) << 64 | u128::from(env.random())
    }
}

/// The context of a request: who sent it, and its header.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// The request header.
    pub header: RequestHeader,
    /// The client that sent the request.
    pub peer: Rc<Peer>,
}

/// Who sent the request, for the log: `"my-app" (127.0.0.1:40112, User:alice)`.
impl fmt::Display for RequestContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The client id is escaped, because it can contain line breaks.
        write!(f, "{:?} (", self.client_id())?;
        if let Some(address) = self.peer.address {
            write!(f, "{address}, ")?;
        }
        write!(f, "{})", self.peer.principal())
    }
}

impl RequestContext {
    /// The version of the request and its response.
    #[must_use]
    pub const fn version(&self) -> i16 {
        self.header.version
    }

    /// The client id, which is empty if the client does not send one.
    #[must_use]
    pub fn client_id(&self) -> &str {
        self.header.client_id.as_ref().map_or("", |id| id.as_str())
    }
}
