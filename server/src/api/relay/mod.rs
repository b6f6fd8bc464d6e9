//! MillraceConsole, version 0, and the requests of the web console's users, which have no connection.
//!
//! A broker sends MillraceConsole to get a report, or to relay a request with the principal and the address of its user. Like Envelope,
//! that needs `ClusterAction`. Only the inter-broker listener serves it, and ApiVersions lists it only for [`RELAY_CLIENT_ID`].

mod login;
mod plain;

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use millrace_formats::codec::{Reader, Records};
use millrace_io::Env;

pub(crate) use self::login::authenticate;
pub(crate) use self::plain::{admit_plain, charge_plain};
use super::authorization::{Operation, Resource};
use super::{
    Broker, Outcome, Peer, Principal, RequestContext, RequestError, ResponseFuture, Service,
    decode_body, dispatch, respond,
};
use crate::memory_budget::Reservation;
use crate::protocol::frame::SIZE_BYTES;
use crate::protocol::messages::{MillraceConsoleRequest, MillraceConsoleResponse};
use crate::protocol::{ApiKey, ErrorCode};

/// The client id of the connections between consoles.
pub(crate) const RELAY_CLIENT_ID: &str = "millrace-console-relay";
/// The most reports that a shard prepares for other brokers at once. Each occupies a helper thread.
const REPORTS_MAX: usize = 16;

/// The requests of the console that a certain broker has to process. Its own broker processes or forwards all others.
pub(crate) const RELAYED: &[ApiKey] = &[
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::DescribeGroups,
    ApiKey::ListGroups,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeLogDirs,
    ApiKey::DeleteGroups,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::DescribeProducers,
    ApiKey::DescribeTransactions,
    ApiKey::ListTransactions,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::ShareGroupDescribe,
    ApiKey::StreamsGroupDescribe,
    ApiKey::DescribeShareGroupOffsets,
    ApiKey::AlterShareGroupOffsets,
    ApiKey::MillraceMirror,
];

/// Those of [`RELAYED`] that change something.
const CHANGES: &[ApiKey] = &[
    ApiKey::Produce,
    ApiKey::OffsetCommit,
    ApiKey::DeleteGroups,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterShareGroupOffsets,
];

/// An error code, and a message for the user.
pub(crate) type Refusal = (ErrorCode, String);

/// Answers an encoded query with an encoded report. It blocks.
pub(crate) type Reporter = Arc<dyn Fn(&[u8]) -> Result<Bytes, Refusal> + Send + Sync>;

/// The response to a user.
#[derive(Debug, Default)]
pub(crate) struct Processed {
    /// Its header and body.
    pub(crate) payload: Records,
    /// How long a connection would now pause because of a quota.
    pub(crate) pause_ms: u64,
    /// Covers fetched records.
    pub(crate) memory: Option<Reservation>,
}

impl Broker {
    /// A user of the console as a client. It has the inter-broker listener, on which each broker has an address of its own.
    pub(crate) fn console_peer(
        &self,
        name: &str,
        address: SocketAddr,
        name_forms: Option<[String; 2]>,
    ) -> Rc<Peer> {
        let image = self.image();
        let listener = match &self.config.cluster {
            Some(cluster) => cluster.inter_broker_listener.as_str(),
            None => {
                let own = image.cluster.broker(self.node_id());
                own.and_then(|it| it.endpoints.first()).map_or("", |it| it.name.as_str())
            }
        };
        let mut peer =
            Peer::new(Some(address), listener.into(), Some(Principal { name: name.into() }));
        peer.is_of_console = true;
        if let Some(forms) = name_forms {
            peer.name_forms.get_or_init(|| forms);
        }
        Rc::new(peer)
    }
}

/// Processes a request as if it had arrived on a connection of `peer`.
pub(crate) async fn process(
    broker: &Rc<Broker>,
    peer: &Rc<Peer>,
    frame: Bytes,
) -> Result<Processed, RequestError> {
    let env = broker.client.env();
    let service = Service::Broker(Rc::clone(broker));
    let (mut parts, memory) = match dispatch(&service, peer, frame, env.now())?.await {
        Outcome::Response(frame) | Outcome::Produced(frame, _) => (frame.parts, None),
        Outcome::Fetched(frame, _, memory) | Outcome::Acquired(frame, memory) => {
            (frame.parts, Some(memory))
        }
        Outcome::NoResponse => (Vec::new(), None),
        Outcome::Close(error) => return Err(error),
    };
    if let Some(first) = parts.first_mut() {
        first.advance(SIZE_BYTES);
    }
    Ok(Processed { payload: parts.into(), pause_ms: pause_ms(env, peer), memory })
}

fn pause_ms(env: &Env, peer: &Peer) -> u64 {
    peer.take_pause().map_or(0, |until| until.ms_since(env.now()))
}

/// Whether this client knows of MillraceConsole and may send it. The permission is checked for each request.
pub(super) fn is_offered(broker: &Broker, context: &RequestContext) -> bool {
    let cluster = broker.config.cluster.as_ref();
    context.client_id() == RELAY_CLIENT_ID
        && cluster.is_some_and(|it| it.inter_broker_listener == *context.peer.listener)
}

/// Starts a MillraceConsole request. Only the request inside it counts for metrics and quotas, so an idle cluster stays idle.
pub(super) fn start(
    broker: Rc<Broker>,
    context: RequestContext,
    reader: Reader,
) -> Result<ResponseFuture, RequestError> {
    if !is_offered(&broker, &context) {
        return Err(RequestError::UnsupportedApi(ApiKey::MillraceConsole));
    }
    let request = decode_body(&context.header, reader)?;
    Ok(Box::pin(async move {
        let (Processed { payload, pause_ms, memory }, (code, message)) =
            match answer(&broker, &context, request).await {
                Ok(processed) => (processed, (ErrorCode::None, String::new())),
                Err(refusal) => (Processed::default(), refusal),
            };
        let response = MillraceConsoleResponse {
            error_code: code.code(),
            error_message: message.into(),
            pause_ms: i32::try_from(pause_ms).unwrap_or(i32::MAX),
            payload,
        };
        let outcome = respond::<MillraceConsoleRequest>(&broker, &context, response);
        match memory {
            Some(memory) => outcome.holding(memory),
            None => outcome,
        }
    }))
}

async fn answer(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: MillraceConsoleRequest,
) -> Result<Processed, Refusal> {
    let require = |operation: Operation| {
        broker.authorize(context, operation, Resource::Cluster).map_err(|code| {
            let sender = context.peer.principal();
            (code, format!("{sender} lacks the permission {operation:?} on the cluster"))
        })
    };
    require(Operation::ClusterAction)?;
    let MillraceConsoleRequest { principal, written_name, java_name, address, payload } = request;
    let Some(name) = principal else {
        let payload = report(broker, payload).await?.into();
        return Ok(Processed { payload, ..Processed::default() });
    };
    let Some(api) = RELAYED.iter().find(|api| payload.starts_with(&api.code().to_be_bytes()))
    else {
        return Err((ErrorCode::UnsupportedVersion, "this request cannot be relayed".to_owned()));
    };
    // Unlike the listener of Envelope, this one may be open to clients. With ClusterAction, they can already read all records as
    // followers, but only Alter would let them grant themselves the changes of any user.
    if CHANGES.contains(api) {
        require(Operation::Alter)?;
    }
    let Ok(address) = address.parse() else {
        return Err((ErrorCode::InvalidRequest, "the user's address is invalid".to_owned()));
    };
    let forms = (!written_name.is_empty()).then(|| [written_name.into(), java_name.into()]);
    let peer = broker.console_peer(&name, address, forms);
    process(broker, &peer, payload)
        .await
        .map_err(|error| (ErrorCode::InvalidRequest, error.to_string()))
}

async fn report(broker: &Broker, query: Bytes) -> Result<Bytes, Refusal> {
    let reporter = broker.reporter.get().filter(|it| Arc::strong_count(it) <= REPORTS_MAX);
    let Some(reporter) = reporter.cloned() else {
        return Err((ErrorCode::BrokerNotAvailable, "it is starting or busy".to_owned()));
    };
    let result = broker.client.env().run_blocking(move || reporter(&query)).await;
    result.map_err(|error| (ErrorCode::BrokerNotAvailable, error.to_string()))?
}
