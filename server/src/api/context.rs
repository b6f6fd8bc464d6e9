//! What request handlers work with: the broker, and the context of the request.

use std::any::Any;
use std::cell::{OnceCell, RefCell};
use std::fmt;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use millrace_base::typed_call::TypedCall;
use millrace_config::BrokerConfig;
use millrace_config::dynamic::ServerProperties;
use millrace_engine::rpc::ShardClient;
use millrace_formats::codec::Str;
use millrace_formats::types::{Clock, NodeId};
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::cluster::BrokerImage;
use millrace_metadata::configs::Configs;
use millrace_metadata::controller::ControllerCall;
use millrace_metadata::record::Endpoint;

use super::activity::Activity;
use super::api_error::ControllerUnavailable;
use super::authorization::{AuditLog, Authorizer, configured_authorizer};
use super::auto_create::Creations;
use super::conditions::NodeConditions;
use super::init_producer_id::ProducerIds;
use super::node_logins::NodeLogins;
use super::peer::Peer;
use super::quotas::ClientQuotas;
use super::relay::Reporter;
use super::sasl::Authenticator;
use super::share::ShareGroups;
use super::transactions::TransactionRequests;
use super::trends::Trends;
use crate::cluster::forwarding::Controllers;
use crate::cluster::throttle::ReplicationThrottle;
use crate::controller::QuorumController;
use crate::fetch_sessions::FetchSessions;
use crate::limits::{BROKER_REQUEST_RESERVE_BYTES, RESPONSE_MEMORY_DIVISOR};
use crate::memory_budget::{FrameBudgets, MemoryBudget, ResponseMemory};
use crate::metrics::{Counters, Metrics};
use crate::pacer::Pacer;
use crate::protocol::RequestHeader;
use crate::stages::StageMetrics;
use crate::tiering_calls::HostedTiering;

/// The broker, as seen by the request handlers of one shard. The thread of a controller has one too, whose client has no shards.
pub struct Broker {
    /// Sends calls to all shards.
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
    pub(super) trends: RefCell<Trends>,
    /// The controllers of the cluster. `None` in a single node, whose controller is on shard 0.
    pub controllers: Option<Controllers>,
    /// The controller of a quorum, if the handlers serve its listeners and not those of a broker.
    pub controller: Option<Rc<QuorumController>>,
    /// Whether a broker wants to join, if the handlers serve the controller listeners of a single node.
    pub(crate) join_request: Option<Arc<AtomicBool>>,
    /// The request and connection counters of this shard.
    pub metrics: Metrics,
    /// How long Produce and Fetch requests spent in each stage.
    pub stages: RefCell<StageMetrics>,
    /// The incremental fetch sessions of all shards (KIP-227).
    pub fetch_sessions: Arc<FetchSessions>,
    pub(crate) activity: Activity,
    pub(crate) started: Clock,
    pub(crate) pacer: RefCell<Pacer>,
    pub(super) quotas: ClientQuotas,
    pub(super) producer_ids: RefCell<ProducerIds>,
    pub(super) creations: RefCell<Creations>,
    /// The shard's `Acceptor`, which takes over connections from other shards.
    pub(crate) acceptor: OnceCell<Weak<dyn Any>>,
    /// Reports to the consoles of other brokers.
    pub(crate) reporter: OnceCell<Reporter>,
    pub(crate) node_conditions: OnceCell<NodeConditions>,
    pub(crate) share: ShareGroups,
    pub(crate) tiering: HostedTiering,
    pub(super) transaction_requests: TransactionRequests,
    /// The memory for requests of other brokers while clients hold all other memory for requests.
    pub request_reserve: MemoryBudget,
    /// The memory for requests that cannot use their main budget.
    pub frame_budgets: FrameBudgets,
    /// The memory budget for fetched records.
    pub response_memory: ResponseMemory,
    /// The throttle of what followers fetch.
    pub leader_throttle: ReplicationThrottle,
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
        let shards = client.shards().max(1);
        let request_bytes = usize::try_from(config.request_memory_bytes()).unwrap_or(usize::MAX);
        let response_bytes = config.shard_memory_bytes() / RESPONSE_MEMORY_DIVISOR;
        let has_followers = config.cluster.is_some();
        let sessions = FetchSessions::new(config.fetch.sessions_max, shards);
        let current_config = CurrentConfig {
            source: Arc::default(),
            overrides: BrokerOverrides::default(),
            config: Arc::clone(&config),
        };
        // Without an admin port, the consoles of other brokers still show this one.
        let is_watched = config.console.is_enabled && (config.admin.is_some() || has_followers);
        let sent_to_followers = client.signals().throttled.to_followers.clone();
        Self {
            authorizer: configured_authorizer(&client, &config),
            audit: AuditLog::default(),
            node_logins: NodeLogins::default(),
            trends: RefCell::default(),
            activity: if is_watched { Activity::new(client.shards()) } else { Activity::default() },
            started: Clock { monotonic: client.env().now(), wall_ms: client.env().wall_ms() },
            leader_throttle: ReplicationThrottle::of_leader(config.node_id, sent_to_followers),
            sasl: Authenticator::new(client.env(), &config.sasl, cluster_id),
            quotas: ClientQuotas::new(&config),
            pacer: RefCell::new(Pacer::new(
                config.millrace.pacing_us,
                config.millrace.is_pacing_fixed,
            )),
            client,
            config,
            current_config: RefCell::new(current_config),
            cluster_id: cluster_id.into(),
            controllers: None,
            controller: None,
            join_request: None,
            metrics: Metrics::new(counters),
            stages: RefCell::default(),
            fetch_sessions: sessions,
            producer_ids: RefCell::default(),
            creations: RefCell::default(),
            acceptor: OnceCell::new(),
            reporter: OnceCell::new(),
            node_conditions: OnceCell::new(),
            share: ShareGroups::default(),
            tiering: HostedTiering::default(),
            transaction_requests: TransactionRequests::default(),
            request_reserve: MemoryBudget::new(BROKER_REQUEST_RESERVE_BYTES),
            frame_budgets: FrameBudgets::new(request_bytes),
            response_memory: ResponseMemory::new(
                usize::try_from(response_bytes).unwrap_or(usize::MAX),
                has_followers,
            ),
        }
    }

    /// The current metadata of this shard.
    #[must_use]
    pub fn image(&self) -> Arc<MetadataImage> {
        self.client.image()
    }

    /// Calls the controller of this node: the embedded one, or that of the quorum. When the reply comes, the handlers have the new metadata.
    pub(super) async fn call_controller<C: TypedCall<ControllerCall>>(
        &self,
        call: C,
    ) -> Result<C::Reply, ControllerUnavailable> {
        match &self.controller {
            Some(controller) => {
                controller.call(call).await.map_err(|_| ControllerUnavailable::Standby)
            }
            None => self.client.call_controller(call).await.map_err(ControllerUnavailable::Offline),
        }
    }

    /// Whether this node belongs to the cluster with this id. A new controller learns the id only after its start.
    pub(super) fn is_of_cluster(&self, id: &str) -> bool {
        match &self.controller {
            Some(controller) => controller.quorum.status().cluster_id.as_deref() == Some(id),
            None => self.cluster_id == *id,
        }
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

    /// The node id of this broker.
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

    /// The address of `broker` for clients of the listener that `peer` is connected to, or `None` if that
    /// broker does not have the listener.
    #[must_use]
    pub fn endpoint<'a>(&self, broker: &'a BrokerImage, peer: &Peer) -> Option<&'a Endpoint> {
        broker.endpoint(&peer.listener)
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
