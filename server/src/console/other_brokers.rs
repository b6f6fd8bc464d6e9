//! The console's connections to other brokers. Each carries one request at a time, and nothing else uses them. Any user can see
//! their errors, so these name no address and nothing about TLS or SASL.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use millrace_console::host::{HostError, User};
use millrace_formats::codec::{Reader, Records};
use millrace_formats::types::{Nanos, NodeId};

use crate::api::relay::{Processed, RELAY_CLIENT_ID, admit_plain, charge_plain};
use crate::api::{Broker, RequestContext};
use crate::cluster::connection::{NodeConnection, broker_address};
use crate::protocol::frame::{SIZE_BYTES, response_frame};
use crate::protocol::messages::api_versions::ApiVersionsResponseApiKey;
use crate::protocol::messages::{ApiVersionsResponse, MillraceConsoleRequest};
use crate::protocol::{ApiKey, ErrorCode};

/// The most idle connections of a shard to one broker.
const IDLE_MAX: usize = 4;
/// The timeout of the job ends a request earlier, and closes its connection.
const REQUEST_TIMEOUT_MS: u64 = 60_000;
/// How long not to connect again after TLS or SASL has failed, which both brokers log.
const REJECTION_MS: u64 = 30_000;

pub(super) struct OtherBrokers {
    broker: Rc<Broker>,
    idle: RefCell<Vec<NodeConnection>>,
    /// The epoch of a broker's registration, and the time of the next attempt.
    rejections: RefCell<Vec<(i64, Nanos)>>,
}

impl OtherBrokers {
    pub(super) fn new(broker: Rc<Broker>) -> Self {
        Self { broker, idle: RefCell::default(), rejections: RefCell::default() }
    }

    pub(super) async fn inspect(&self, node: NodeId, query: Bytes) -> Result<Records, HostError> {
        let connection = self.acquire(node).await?;
        let request = MillraceConsoleRequest { payload: query, ..Default::default() };
        let result = match connection.version_of(ApiKey::MillraceConsole) {
            Some(_) => relay(&connection, node, &request).await,
            None => Err(without_console(node, "does not report to the console")),
        };
        self.release(connection);
        Ok(result?.payload)
    }

    /// Sends the request whose header `body` has read.
    pub(super) async fn exchange(
        &self,
        node: NodeId,
        user: &User,
        context: &RequestContext,
        body: Reader,
    ) -> Result<Processed, HostError> {
        let connection = self.acquire(node).await?;
        let result = if context.header.api == ApiKey::ApiVersions {
            known_versions(&connection, context)
        } else if connection.version_of(ApiKey::MillraceConsole).is_some() {
            let [written_name, java_name] = user.name_forms.clone().unwrap_or_default();
            let request = MillraceConsoleRequest {
                principal: Some(user.principal.as_str().into()),
                written_name: written_name.into(),
                java_name: java_name.into(),
                address: user.address.to_string().into(),
                payload: body.input().clone(),
            };
            relay(&connection, node, &request).await
        } else {
            self.send_plain(&connection, node, context, body).await
        };
        self.release(connection);
        result
    }

    async fn send_plain(
        &self,
        connection: &NodeConnection,
        node: NodeId,
        context: &RequestContext,
        body: Reader,
    ) -> Result<Processed, HostError> {
        let frame = body.input().clone();
        admit_plain(&self.broker, context, body).map_err(|code| match code {
            ErrorCode::UnsupportedVersion => {
                without_console(node, "cannot apply your ACLs to this request (use millrace-tools)")
            }
            _ => HostError::Denied(code, "the ACLs do not allow this".to_owned()),
        })?;
        let sent_bytes = frame.len();
        let response = connection.call_encoded(&context.header, frame, REQUEST_TIMEOUT_MS).await;
        let response = response.map_err(|_cause| unanswered(node))?;
        let pause_ms = charge_plain(&self.broker, context, sent_bytes + response.len());
        Ok(Processed { payload: response.into(), pause_ms, memory: None })
    }

    async fn acquire(&self, node: NodeId) -> Result<NodeConnection, HostError> {
        let (image, env) = (self.broker.image(), self.broker.client.env());
        let epoch = image.cluster.broker(node).filter(|it| !it.fenced).map(|it| it.epoch);
        let (Some(cluster), Some(epoch)) = (&self.broker.config.cluster, epoch) else {
            return Err(HostError::Unavailable(format!("broker {node} is down")));
        };
        let address = broker_address(&image, cluster, node).map_err(|_cause| unanswered(node))?;
        if let Some(connection) = self.take_idle(&address.to_string()) {
            return Ok(connection);
        }
        self.rejections.borrow_mut().retain(|(_, until)| env.now() < *until);
        if self.rejections.borrow().iter().any(|it| it.0 == epoch) {
            return Err(rejected(node));
        }
        let (timeout_ms, security) = (cluster.connect_timeout_ms, &cluster.broker_security);
        let connected =
            NodeConnection::connect_with(env, &address, RELAY_CLIENT_ID, timeout_ms, security);
        connected.await.map_err(|error| {
            if error.cause.is_refusal() {
                let until = env.now().plus_ms(REJECTION_MS);
                self.rejections.borrow_mut().push((epoch, until));
                tracing::warn!(%error, "the console cannot connect to another broker");
                return rejected(node);
            }
            unanswered(node)
        })
    }

    /// Takes the connection that was used last, so that the other broker closes spare ones as idle.
    fn take_idle(&self, address: &str) -> Option<NodeConnection> {
        let mut idle = self.idle.borrow_mut();
        idle.retain(|it| !it.is_closed());
        idle.iter().rposition(|it| it.node() == address).map(|at| idle.remove(at))
    }

    fn release(&self, connection: NodeConnection) {
        let mut idle = self.idle.borrow_mut();
        if idle.iter().filter(|it| it.node() == connection.node()).count() < IDLE_MAX {
            idle.push(connection);
        }
    }
}

async fn relay(
    connection: &NodeConnection,
    node: NodeId,
    request: &MillraceConsoleRequest,
) -> Result<Processed, HostError> {
    let response = connection.call(request, REQUEST_TIMEOUT_MS).await;
    let response = response.map_err(|_error| unanswered(node))?;
    let (message, pause_ms) = (response.error_message, response.pause_ms.unsigned_abs().into());
    match ErrorCode::from_code(response.error_code) {
        Some(ErrorCode::None) => {
            Ok(Processed { payload: response.payload, pause_ms, memory: None })
        }
        Some(ErrorCode::UnsupportedVersion) => {
            Err(HostError::Unsupported(format!("broker {node}: {message}")))
        }
        _ => Err(HostError::Unavailable(format!("broker {node}: {message}"))),
    }
}

/// Answers ApiVersions with what the broker offered when the connection was opened.
fn known_versions(
    connection: &NodeConnection,
    context: &RequestContext,
) -> Result<Processed, HostError> {
    let apis = connection.offered_versions().iter().map(|(api, &(min_version, max_version))| {
        ApiVersionsResponseApiKey { api_key: api.code(), min_version, max_version }
    });
    let response = ApiVersionsResponse { api_keys: apis.collect(), ..Default::default() };
    let frame = response_frame(&context.header, &response)
        .map_err(|error| HostError::Unsupported(error.to_string()))?;
    Ok(Processed { payload: frame.into_bytes().slice(SIZE_BYTES..).into(), ..Processed::default() })
}

fn unanswered(node: NodeId) -> HostError {
    HostError::Unavailable(format!("broker {node} does not answer"))
}

fn rejected(node: NodeId) -> HostError {
    HostError::Unavailable(format!(
        "this broker cannot connect to broker {node}, and its log says why"
    ))
}

fn without_console(node: NodeId, consequence: &str) -> HostError {
    HostError::Unsupported(format!(
        "broker {node} runs Apache Kafka or an older millrace, which {consequence}"
    ))
}
