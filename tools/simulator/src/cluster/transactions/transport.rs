//! The connections of a transactional client. Its requests can be delayed or duplicated on their way.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use millrace::cluster::connection::NodeConnection;
use millrace_client::request_error::RequestError;
use millrace_client::transaction_requests::TransactionProtocol;
use millrace_client::transactions::transport::Transport;
use millrace_formats::types::NodeId;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::Request;

use super::super::coverage::FailureKind;
use super::super::machine::REQUEST_TIMEOUT_MS;
use super::super::network::host_port;
use super::TransactionClients;

/// How many EndTxn requests are delayed, and how many are duplicated. The same for other requests.
const END_TXN_PERCENT: u64 = 12;
const OTHER_PERCENT: u64 = 1;
/// Long enough for the next transactions to begin. Milliseconds.
const DELAY_MS_MAX: u64 = 200;

pub struct SimTransport {
    shared: Rc<TransactionClients>,
    connections: BTreeMap<NodeId, NodeConnection>,
}

impl SimTransport {
    pub fn new(shared: &Rc<TransactionClients>) -> Self {
        Self { shared: Rc::clone(shared), connections: BTreeMap::new() }
    }

    async fn exchange<R: Request>(
        &mut self,
        (broker, version_max): (NodeId, i16),
        request: &R,
    ) -> Option<R::Response> {
        let env = &self.shared.clients.env;
        let mut connection = match self.connections.remove(&broker).filter(|it| !it.is_closed()) {
            Some(connection) => connection,
            None => NodeConnection::connect(env, &host_port(broker), "", REQUEST_TIMEOUT_MS)
                .await
                .ok()?,
        };
        connection.limit_version(R::API, version_max);
        let response = connection.call(request, REQUEST_TIMEOUT_MS).await.ok()?;
        self.connections.insert(broker, connection);
        Some(response)
    }

    /// Decides whether a request arrives late, and sends it then. `end_txn` is the kind of this failure for EndTxn.
    fn send_late<R: Request + Clone + 'static>(
        &self,
        to: (NodeId, i16),
        request: &R,
        end_txn: FailureKind,
    ) -> bool {
        let (kind, percent) = match R::API {
            ApiKey::EndTxn => (end_txn, END_TXN_PERCENT),
            _ => (FailureKind::LateClientRequest, OTHER_PERCENT),
        };
        let clients = &self.shared.clients;
        if clients.is_ending.get() || !clients.context.rng.chance_percent(percent) {
            return false;
        }
        self.shared.note(kind, || format!("{} to broker {}", R::API, to.0));
        let (mut late, request) = (Self::new(&self.shared), request.clone());
        clients.env.spawn(async move {
            let clients = Rc::clone(&late.shared.clients);
            clients.pause(clients.context.rng.log_uniform(DELAY_MS_MAX)).await;
            late.exchange(to, &request).await;
        });
        true
    }
}

impl Transport for SimTransport {
    async fn call<R: Request + Clone + 'static>(
        &mut self,
        address: Option<&str>,
        version_max: i16,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        let clients = &self.shared.clients;
        let broker = address.map_or_else(
            || clients.random_broker(),
            |address| {
                let mut brokers = clients.brokers.iter().copied();
                brokers.find(|id| host_port(*id).to_string() == address).expect("it is a broker")
            },
        );
        let to = (broker, version_max);
        let response = match self.send_late(to, request, FailureKind::DelayedEndTxn) {
            true => None,
            false => self.exchange(to, request).await,
        };
        // The first protocol cannot survive a late request that the client does not know of.
        if self.shared.protocol == TransactionProtocol::V2 {
            self.send_late(to, request, FailureKind::DuplicatedEndTxn);
        }
        response.ok_or_else(|| RequestError::Io {
            address: host_port(broker).to_string(),
            api: R::API.spec().name,
            source: io::ErrorKind::TimedOut.into(),
        })
    }

    async fn sleep(&self, time: Duration) {
        self.shared.clients.pause(time.as_millis() as u64).await;
    }

    fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.shared.clients.env.now().0)
    }

    fn unix_ms(&self) -> i64 {
        self.shared.clients.env.wall_ms()
    }

    fn request_timeout(&self) -> Duration {
        Duration::from_millis(REQUEST_TIMEOUT_MS)
    }

    fn is_interrupted(&self) -> bool {
        false
    }
}
