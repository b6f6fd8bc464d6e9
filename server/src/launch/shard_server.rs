//! The server of one shard: listeners, request handling, and the shard's part of the admin API.

use std::cell::RefCell;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{Receiver, Sender, channel};

use millrace_config::BrokerConfig;
use millrace_console::host::Host;
use millrace_engine::boot::cluster::{ClusterHooks, ClusterMember};
use millrace_engine::boot::{BrokerIdentity, EngineSettings, ShardServer};
use millrace_engine::rpc::ShardClient;
use millrace_io::Env;
use millrace_io::event::race;
use millrace_metadata::record::Endpoint;
use millrace_store::Store;

use super::engine_settings::engine_settings;
use super::listeners::Addresses;
use super::promotion::Promotion;
use super::{LaunchError, certificates, startup_topics, token_keys};
use crate::api::authorization::{SharedAclIndex, configured_authorizer};
use crate::api::{
    Broker, MetadataOwner, Service, attach_share_state, deliver_markers, mirrors, node_logins,
    on_shard, serve_other_shards,
};
use crate::cluster::controlled_shutdown::ShutdownRequest;
use crate::cluster::controller_channel::ControllerChannel;
use crate::cluster::duplicate_id::remember_refusal;
use crate::cluster::forwarding::Controllers;
use crate::cluster::in_sync_replicas;
use crate::cluster::lifecycle::join_hook;
use crate::cluster::metadata_fetcher::MetadataFetcher;
use crate::cluster::offsets_topic;
use crate::cluster::replica_fetcher;
use crate::cluster::replica_reader::ReplicaReader;
use crate::console::{self, ConsoleQueues};
use crate::fetch_sessions::FetchSessions;
use crate::http::queue::AdminQueue;
use crate::limits::METRICS_LOG_INTERVAL_MS;
use crate::memory_budget::{MemoryBudget, SharedBudgets};
use crate::metrics::Counters;
use crate::net::listener::{Acceptor, ConnectionLimits, ConnectionQuotas};
use crate::tiering::{self, StoreSource};

/// What every shard needs to start its server, in any environment.
#[derive(Clone)]
pub struct ServerTemplate {
    config: Arc<BrokerConfig>,
    quotas: Arc<ConnectionQuotas>,
    limits: Arc<ConnectionLimits>,
    acls: SharedAclIndex,
    budgets: SharedBudgets,
    /// By log directory, of which there are at most as many as shards.
    follower_budgets: Vec<SharedBudgets>,
    fetch_sessions: Arc<FetchSessions>,
    pub(super) addresses: Arc<Addresses>,
    pub(super) admin_queue: Arc<AdminQueue>,
    pub(super) console_host: Arc<dyn Host>,
    pub(super) console_queues: ConsoleQueues,
    pub(super) counters: Arc<[Arc<Counters>]>,
    pub(super) store: Option<StoreSource>,
    pub(super) promotion: Option<Arc<Promotion>>,
    /// Whether the broker finds no active controller.
    pub(super) lacks_leader: Arc<AtomicBool>,
    startup_result: Sender<Result<(), LaunchError>>,
}

impl ServerTemplate {
    /// Prepares a server that listens on `addresses`, and has `descriptors_max` file descriptors for connections. Each shard reports to
    /// the receiver whether it listens.
    #[must_use]
    pub fn new(
        config: Arc<BrokerConfig>,
        addresses: Addresses,
        descriptors_max: u32,
    ) -> (Self, Receiver<Result<(), LaunchError>>) {
        let (startup_result, reports) = channel();
        let shards = config.millrace.shards;
        let (console_host, console_queues) =
            console::connect(&config, shards, config.console.listener.clone());
        let template = Self {
            quotas: Arc::new(ConnectionQuotas::new(descriptors_max).with_listeners(&config)),
            limits: Arc::new(ConnectionLimits::resolve(&config.network)),
            acls: SharedAclIndex::default(),
            budgets: SharedBudgets::default(),
            follower_budgets: (0..shards).map(|_| SharedBudgets::default()).collect(),
            fetch_sessions: FetchSessions::new(
                config.fetch.sessions_max,
                shards,
                config.list_memory_bytes(),
            ),
            addresses: Arc::new(addresses),
            admin_queue: Arc::new(AdminQueue::new(shards)),
            counters: (0..shards).map(Counters::new).collect(),
            console_host,
            console_queues,
            store: None,
            promotion: None,
            lacks_leader: Arc::default(),
            startup_result,
            config,
        };
        (template, reports)
    }

    /// Sets the store of tiered storage. The shard that hosts it calls `open` once.
    #[must_use]
    pub fn with_store(self, open: Arc<dyn Fn() -> Rc<dyn Store> + Send + Sync>) -> Self {
        Self { store: Some(StoreSource::Injected(open)), ..self }
    }

    /// The settings of the engine that this server runs on.
    #[must_use]
    pub fn engine_settings(&self) -> EngineSettings {
        engine_settings(&self.config, &self.addresses)
    }

    /// The server of one shard.
    #[must_use]
    pub fn shard_server<E: millrace_engine::io::Env>(&self) -> ShardServer<E> {
        self.server_hook()
    }

    /// Connects the engine with the controllers, given the environment of shard 0. `None` for a single node.
    #[must_use]
    pub fn cluster_member<E: millrace_engine::io::Env>(
        &self,
        endpoints: Vec<Endpoint>,
        shutdown: ShutdownRequest,
    ) -> Option<Box<dyn FnOnce(E) -> ClusterMember<E> + Send>> {
        let hooks = self.cluster_hooks(endpoints, shutdown)?;
        Some(Box::new(move |env| hooks(env.into())))
    }

    /// [`Self::shard_server`] without a type parameter, which would compile the handlers again in the caller's crate.
    #[inline(never)]
    #[must_use]
    #[doc(hidden)]
    pub fn server_hook(&self) -> ShardServer {
        let server = self.clone();
        Box::new(move |client, identity| Box::pin(server.serve(client, identity)))
    }

    /// [`Self::cluster_member`] without a type parameter.
    #[must_use]
    #[doc(hidden)]
    pub fn cluster_hooks(
        &self,
        endpoints: Vec<Endpoint>,
        shutdown: ShutdownRequest,
    ) -> Option<Box<dyn FnOnce(Env) -> ClusterHooks + Send>> {
        let (config, cluster) = (Arc::clone(&self.config), self.config.cluster.clone()?);
        let lacks_leader = Arc::clone(&self.lacks_leader);
        let is_sole_controller = (config.controller.as_ref())
            .is_some_and(|own| own.voters.len().max(own.bootstrap_servers.len()) <= 1);
        Some(Box::new(move |env| ClusterHooks {
            is_sole_controller,
            quorum: Rc::new(MetadataFetcher::reporting(env, &config, &cluster, lacks_leader)),
            join: remember_refusal(
                join_hook(Arc::clone(&config), endpoints.clone(), shutdown),
                config,
                endpoints,
            ),
        }))
    }

    /// Listens on one shard, reports whether that worked, and logs the counters until the shard stops.
    async fn serve(self, client: ShardClient, identity: BrokerIdentity) {
        let config = Arc::clone(&self.config);
        let counters = self.counters.get(usize::from(client.shard())).map(Arc::clone);
        let counters = counters.expect("there are counters for every shard");
        let mut broker = Broker::new(client, config, &identity.cluster_id, counters);
        broker.node.metadata_owner = metadata_owner(&broker);
        let request_memory = share_memory(&mut broker, &self.budgets, &self.follower_budgets);
        broker.request_memory = request_memory.clone();
        broker.node.authorizer = configured_authorizer(&broker.client, &broker.config, self.acls);
        broker.fetch_sessions = self.fetch_sessions;
        let broker = Rc::new(broker);
        attach_share_state(&broker);
        let acceptor = Rc::new(Acceptor {
            node: Service::Broker(Rc::clone(&broker)),
            request_memory,
            quotas: self.quotas,
            limits: RefCell::new((self.config, self.limits)),
        });
        self.console_queues.serve(&broker);
        token_keys::watch(&acceptor.node);
        acceptor.node.start_token_expiry();
        let mut result = certificates::open(&acceptor.node).await;
        learn_controller_versions(&broker).await;
        if result.is_ok() && broker.client.shard() == 0 {
            result = startup_topics::create(&broker).await;
            if let Some(promotion) = self.promotion.as_ref().filter(|_| result.is_ok()) {
                promotion.listen(&acceptor);
            }
        }
        if result.is_ok() {
            result = listen(&acceptor, &self.addresses).await;
        }
        if result.is_ok() {
            Box::pin(node_logins::watch(&acceptor.node)).await;
        }
        drop(self.startup_result.send(result));
        if let Some(store) = self.store {
            tiering::start(&broker, store);
        }
        spawn_cluster_tasks(&broker);
        broker.client.env().spawn(deliver_markers(Rc::clone(&broker)));
        broker.client.env().spawn(serve_other_shards(Rc::clone(&broker)));
        let (ctx, admin_queue) = (Rc::clone(&broker), self.admin_queue);
        broker.client.env().spawn(async move { admin_queue.serve(ctx).await });
        race(log_metrics(&broker), mirrors::run(&broker)).await;
    }
}

/// Joins the memory for requests and responses with that of the other shards. Returns the main budget for requests.
fn share_memory(
    broker: &mut Broker,
    shared: &SharedBudgets,
    by_log_dir: &[SharedBudgets],
) -> MemoryBudget {
    let Broker { node, response_memory, list_memory, .. } = broker;
    let mut requests = MemoryBudget::new(node.frame_budgets.main_bytes);
    let mut budgets = vec![&mut requests];
    budgets.extend(list_memory.budgets());
    budgets.extend(node.frame_budgets.budgets());
    let log_dirs = node.client.log_dirs();
    let (consumers, followers) = response_memory.budgets(log_dirs.count());
    budgets.extend(consumers);
    let of_log_dir = &by_log_dir[log_dirs.index_for_shard(node.client.shard())];
    for (shared, budgets) in [(shared, budgets), (of_log_dir, vec![followers])] {
        let client = node.client.clone();
        let relay = shared.join(client.shard().into(), client.shards().into(), budgets);
        node.client.env().spawn(relay.run(move |task| client.wake_up().foreign_waker(task)));
    }
    requests
}

/// Opens the listeners.
pub(super) async fn listen(
    acceptor: &Rc<Acceptor>,
    addresses: &Addresses,
) -> Result<(), LaunchError> {
    for (name, address) in addresses {
        if let Err(source) = acceptor.listen(name, *address).await {
            let (listener, address) = (name.clone(), address.to_string());
            return Err(LaunchError::Listen { listener, address, source });
        }
    }
    Ok(())
}

/// In a cluster, this has the connection for the requests that the controllers process.
fn metadata_owner(broker: &Broker) -> MetadataOwner {
    let Some(cluster) = &broker.config.cluster else { return MetadataOwner::SingleNode };
    let channel = ControllerChannel::of_broker(&broker.client, cluster, broker.node_id());
    let channel = channel.with_cluster_id(&broker.cluster_id);
    MetadataOwner::Remote(Box::new(Controllers::new(channel, broker.node_id())))
}

/// Learns which versions of forwarded requests to offer. Only shard 0 connects for that, and the others when they have a request.
async fn learn_controller_versions(broker: &Rc<Broker>) {
    let Some(controllers) = broker.metadata_owner.forwards_to() else { return };
    if broker.client.shard() == 0 {
        return controllers.connect().await;
    }
    let known =
        |first: Rc<Broker>| ready(first.metadata_owner.forwards_to().map(Controllers::versions));
    controllers.assume_versions(on_shard(broker, 0, known).await.unwrap_or_default());
}

/// Starts the tasks of a shard that talk to other nodes of the cluster.
fn spawn_cluster_tasks(broker: &Broker) {
    let Some(cluster) = &broker.config.cluster else { return };
    let (client, node_id) = (&broker.client, broker.node_id());
    let replication = replica_fetcher::replicate(
        client.clone(),
        Arc::new(cluster.clone()),
        node_id,
        broker.config.millrace.memory_bytes,
    );
    client.env().spawn(replication);
    ReplicaReader::install(client, cluster.clone(), node_id);
    if client.shard() == 0 {
        let (env, reader) = (client.env(), client.clone());
        // Forwarded requests may take long, so they have a connection of their own.
        let channel = || {
            ControllerChannel::of_broker(client, cluster, node_id)
                .with_cluster_id(&broker.cluster_id)
        };
        env.spawn(in_sync_replicas::run(client.clone(), channel(), node_id));
        env.spawn(offsets_topic::keep_recorded(env.clone(), move || reader.image(), channel()));
    }
}

/// Logs the counters periodically while there is traffic. An idle broker sets no timer.
async fn log_metrics(ctx: &Broker) {
    let env = ctx.client.env();
    loop {
        ctx.metrics.wait_for_traffic().await;
        env.sleep_until(env.now().plus_ms(METRICS_LOG_INTERVAL_MS)).await;
        ctx.metrics.log();
    }
}
