//! Sends requests to the active controller, and finds the new one after a failover.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_config::cluster::{ClusterConfig, ControllerTimeouts, NodeSecurity};
use millrace_engine::rpc::ShardClient;
use millrace_formats::codec::{Str, Wire};
use millrace_formats::types::{LeaderEpoch, Nanos, NodeId, Uuid};
use millrace_io::Env;

use super::connection::{HostPort, NodeConnection, NodeError, NodeErrorCause};
use crate::limits::{CONTROLLER_RETRY_MS, CONTROLLER_RETRY_MS_MIN};
use crate::protocol::messages::fetch::{FetchRequestPartition, FetchRequestTopic};
use crate::protocol::messages::{FetchRequest, Request};
use crate::protocol::{ApiKey, ErrorCode};

/// The lowest and the highest version of each API.
pub(crate) type Versions = BTreeMap<ApiKey, (i16, i16)>;

/// A connection to the active controller, which several tasks of a shard can use at the same time.
pub struct ControllerChannel {
    env: Env,
    client_id: String,
    timeout_ms: u64,
    attempt: ControllerTimeouts,
    security: NodeSecurity,
    cluster_id: Option<Str>,
    /// The addresses from the configuration.
    controllers: Vec<HostPort>,
    /// Index of the next one to ask for the leader of the quorum.
    next: Cell<usize>,
    connection: RefCell<Option<Rc<NodeConnection>>>,
    /// The epoch in which that controller was found to lead.
    epoch: Cell<LeaderEpoch>,
    /// Has the metadata of the broker.
    client: Option<ShardClient>,
    is_searching: Cell<bool>,
    /// The versions that the last active controller supports.
    pub(super) versions: RefCell<Versions>,
    /// The levels of the cluster's features at that time, by name.
    features: RefCell<BTreeMap<String, i16>>,
}

impl ControllerChannel {
    /// Creates a channel that connects when it is first used. `controllers` are `controller.quorum.bootstrap.servers` or the addresses in
    /// `controller.quorum.voters`. `timeout_ms` limits the duration of a call, with all retries.
    #[must_use]
    pub fn new(env: &Env, controllers: Vec<HostPort>, client_id: String, timeout_ms: u64) -> Self {
        Self {
            env: env.clone(),
            client_id,
            timeout_ms,
            attempt: ControllerTimeouts::default(),
            security: NodeSecurity::default(),
            cluster_id: None,
            controllers,
            next: Cell::new(0),
            connection: RefCell::default(),
            epoch: Cell::new(LeaderEpoch::MAX),
            client: None,
            is_searching: Cell::new(false),
            versions: RefCell::default(),
            features: RefCell::default(),
        }
    }

    /// Sets how long each attempt waits for its controller.
    #[must_use]
    pub fn with_timeouts(self, attempt: ControllerTimeouts) -> Self {
        Self { attempt, ..self }
    }

    /// Sets how connections are protected.
    #[must_use]
    pub fn with_security(self, security: &NodeSecurity) -> Self {
        Self { security: security.clone(), ..self }
    }

    /// Ignores controllers of other clusters. One may have got a configured address, and most requests do not name their cluster.
    #[must_use]
    pub fn with_cluster_id(self, id: &str) -> Self {
        Self { cluster_id: Some(id.into()), ..self }
    }

    /// Ignores leaders of an earlier epoch than that of this broker's metadata. Voters that a recovery has replaced can elect one.
    #[must_use]
    pub(crate) fn with_metadata_of(self, client: &ShardClient) -> Self {
        Self { client: Some(client.clone()), ..self }
    }

    fn is_superseded(&self, epoch: LeaderEpoch) -> bool {
        self.client.as_ref().is_some_and(|client| epoch < client.image().provenance.epoch)
    }

    /// Sends a request to the active controller and waits for its response. Sends it again if the controller changes or does not respond,
    /// so the controller may process it twice.
    ///
    /// # Errors
    /// The last [`NodeError`] when the time is up, or one that cannot be retried.
    pub async fn call<R: Request>(&self, request: &R) -> Result<R::Response, NodeError> {
        self.call_with_limit(request, u64::MAX).await
    }

    /// Like [`Self::call`], but no attempt waits longer than `attempt_ms` for its response.
    pub(super) async fn call_with_limit<R: Request>(
        &self,
        request: &R,
        attempt_ms: u64,
    ) -> Result<R::Response, NodeError> {
        let deadline = self.env.now().plus_ms(self.timeout_ms);
        let mut delay_ms = CONTROLLER_RETRY_MS_MIN;
        loop {
            let error = match self.attempt(request, deadline, attempt_ms).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let retry_at = self.env.now().plus_ms(delay_ms);
            delay_ms = CONTROLLER_RETRY_MS.min(delay_ms * 2);
            if !error.cause.is_retriable() || retry_at >= deadline {
                return Err(error);
            }
            tracing::debug!(%error, api = %R::API, "request to the active controller failed: retrying");
            self.env.sleep_until(retry_at).await;
        }
    }

    /// A channel with the settings of a broker.
    pub(crate) fn of_broker(
        client: &ShardClient,
        cluster: &ClusterConfig,
        node_id: NodeId,
    ) -> Self {
        let (env, controllers) = (client.env(), cluster.controllers.clone());
        Self::new(env, controllers, node_id.to_string(), cluster.request_timeout_ms)
            .with_metadata_of(client)
            .with_timeouts(cluster.controller_timeouts)
            .with_security(&cluster.controller_security)
    }

    /// Connects to the active controller before there is a request.
    ///
    /// # Errors
    /// [`NodeError`] if the first attempt fails.
    pub async fn connect_in_advance(&self) -> Result<(), NodeError> {
        let deadline = self.env.now().plus_ms(self.timeout_ms);
        self.connection(deadline).await.map(drop)
    }

    /// Whether the connection of the last request is still open.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.connection.borrow().as_ref().is_some_and(|connection| !connection.is_closed())
    }

    /// The lowest and the highest version that the controllers support, or `None` if that is unknown.
    #[must_use]
    pub fn versions_of(&self, api: ApiKey) -> Option<(i16, i16)> {
        self.versions.borrow().get(&api).copied()
    }

    /// An error that concerns the controllers as a whole.
    pub(super) fn error(&self, cause: NodeErrorCause) -> NodeError {
        NodeError { node: "the active controller".into(), cause }
    }

    /// The levels of the cluster's features when the last connection was opened, by name.
    #[must_use]
    pub fn features(&self) -> BTreeMap<String, i16> {
        self.features.borrow().clone()
    }

    async fn attempt<R: Request>(
        &self,
        request: &R,
        deadline: Nanos,
        attempt_ms: u64,
    ) -> Result<R::Response, NodeError> {
        // A connection that has taken long to open is not given up before its first request has had a chance.
        let left_ms = deadline.ms_since(self.env.now()).min(attempt_ms).max(1);
        let connection = self.connection(deadline).await?;
        let response = connection.call(request, left_ms.min(self.attempt.response_ms)).await;
        let error = match response {
            Ok(response) if !is_not_controller(&response) => return Ok(response),
            Ok(_) => {
                connection.error(NodeErrorCause::NotController("it is not the active controller"))
            }
            Err(error) => error,
        };
        if error.cause.is_retriable() {
            let mut current = self.connection.borrow_mut();
            if current.as_ref().is_some_and(|current| Rc::ptr_eq(current, &connection)) {
                *current = None;
                if matches!(error.cause, NodeErrorCause::Timeout { .. }) {
                    // The next search would begin with the controller that is silent.
                    self.take_next();
                }
            }
        }
        Err(error)
    }

    /// The connection to the active controller. Only one task at a time looks for it.
    async fn connection(&self, deadline: Nanos) -> Result<Rc<NodeConnection>, NodeError> {
        loop {
            let current = self.connection.borrow().as_ref().map(Rc::clone);
            let current = current.filter(|_| !self.is_superseded(self.epoch.get()));
            if let Some(connection) = current.filter(|connection| !connection.is_closed()) {
                return Ok(connection);
            }
            if !self.is_searching.get() || self.env.now() >= deadline {
                break;
            }
            self.env.sleep_until(self.env.now().plus_ms(CONTROLLER_RETRY_MS_MIN)).await;
        }
        let _search = Search::start(&self.is_searching);
        let (connection, epoch) = self.find().await?;
        let connection = Rc::new(connection);
        self.epoch.set(epoch);
        self.versions.borrow_mut().clone_from(connection.offered_versions());
        self.features.borrow_mut().clone_from(connection.features());
        *self.connection.borrow_mut() = Some(Rc::clone(&connection));
        Ok(connection)
    }

    fn take_next(&self) -> usize {
        self.next.replace((self.next.get() + 1) % self.controllers.len().max(1))
    }

    /// Asks the next configured controller for the active one, and connects to that. Returns its epoch too.
    async fn find(&self) -> Result<(NodeConnection, LeaderEpoch), NodeError> {
        let index = self.take_next();
        let address = self.controllers.get(index).expect("at least one controller is configured");
        let asked = self.connect(address).await?;
        let (leader, epoch) =
            find_leader(&asked, self.cluster_id.clone(), self.attempt.connect_ms).await?;
        if self.is_superseded(epoch) {
            let cause = "its leader is of an earlier epoch than the metadata of this broker";
            return Err(asked.error(NodeErrorCause::NotController(cause)));
        }
        match leader {
            Some(leader) if leader != *address => Ok((self.connect(&leader).await?, epoch)),
            _ => {
                // The next search starts with the same controller.
                self.next.set(index);
                Ok((asked, epoch))
            }
        }
    }

    async fn connect(&self, address: &HostPort) -> Result<NodeConnection, NodeError> {
        let timeout_ms = self.attempt.connect_ms;
        NodeConnection::connect_with(
            &self.env,
            address,
            &self.client_id,
            timeout_ms,
            &self.security,
        )
        .await
    }
}

impl std::fmt::Debug for ControllerChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ControllerChannel")
            .field("controllers", &self.controllers)
            .finish_non_exhaustive()
    }
}

/// Marks a search for the active controller, also if its future is dropped.
struct Search<'a>(&'a Cell<bool>);

impl<'a> Search<'a> {
    fn start(is_searching: &'a Cell<bool>) -> Self {
        is_searching.set(true);
        Self(is_searching)
    }
}

impl Drop for Search<'_> {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

/// Whether a response contains `NOT_CONTROLLER` anywhere.
fn is_not_controller(response: &impl Wire) -> bool {
    let mut found = false;
    response.visit_error_codes(false, &mut |code| {
        found |= code == ErrorCode::NotController.code();
    });
    found
}

/// Asks a controller for the leader of the quorum and its epoch. The address is `None` if the controller does not report one.
///
/// Followers of the metadata log find the leader in the same way: every response to a Fetch request names it. Other requests that do so need
/// more permissions than those of a broker.
async fn find_leader(
    controller: &NodeConnection,
    cluster_id: Option<Str>,
    timeout_ms: u64,
) -> Result<(Option<HostPort>, LeaderEpoch), NodeError> {
    // Epoch 0 is always outdated, so the response contains no records.
    let partition = FetchRequestPartition {
        current_leader_epoch: 0,
        last_fetched_epoch: 0,
        partition_max_bytes: 1,
        ..Default::default()
    };
    let topic = FetchRequestTopic {
        topic: "__cluster_metadata".into(),
        topic_id: Uuid::METADATA_TOPIC,
        partitions: vec![partition],
    };
    let request =
        FetchRequest { cluster_id, max_bytes: 1, topics: vec![topic], ..Default::default() };
    if controller.version_of(ApiKey::Fetch).is_none_or(|version| version < 13) {
        return Ok((None, LeaderEpoch::MAX));
    }
    let response = controller.call(&request, timeout_ms).await?;
    if response.error_code == ErrorCode::InconsistentClusterId.code() {
        return Err(
            controller.error(NodeErrorCause::NotController("it belongs to another cluster"))
        );
    }
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let current = partitions.next().map(|partition| &partition.current_leader);
    let (leader_id, epoch) = current.map_or((-1, -1), |it| (it.leader_id, it.leader_epoch));
    if leader_id < 0 {
        return Err(controller.error(NodeErrorCause::NotController("the quorum has no leader")));
    }
    let leader = response.node_endpoints.iter().find(|node| node.node_id == leader_id);
    let address = leader.and_then(|node| {
        Some(HostPort { host: node.host.to_string(), port: u16::try_from(node.port).ok()? })
    });
    Ok((address, epoch))
}

#[cfg(test)]
#[path = "controller_channel_tests.rs"]
mod tests;
