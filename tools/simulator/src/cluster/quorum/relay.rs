//! Passes the connections of a controller on to its listener. Requests and responses can be lost or delayed on their way.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use futures_lite::future;
use millrace_formats::types::NodeId;
use millrace_io::Env;
use millrace_io::EnvStream;
use millrace_io::network::StreamSocket;
use millrace_protocol::ApiKey;
use millrace_protocol::frame::split_frame;

use super::super::super::context::SimContext;
use super::super::coverage::{Coverage, FailureKind};
use super::super::network::{BEHIND_RELAY_PORT, CONTROLLER_PORT, address};

/// The requests that brokers and other controllers send to a controller, besides those with which they find it.
pub const APIS: [ApiKey; 9] = [
    ApiKey::AllocateProducerIds,
    ApiKey::AlterPartition,
    ApiKey::AssignReplicasToDirs,
    ApiKey::BrokerHeartbeat,
    ApiKey::BrokerRegistration,
    ApiKey::Fetch,
    ApiKey::FetchSnapshot,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::MillraceQuorum,
];
/// Messages are delayed by up to about this time. Milliseconds.
const DELAY_MS_MAX: u64 = 1_000;

/// What happens to the requests to controllers, or to their responses.
#[derive(Debug, Clone, Copy)]
pub struct MessageFailure {
    /// One of the four kinds for requests and responses.
    pub kind: FailureKind,
    /// The API that is affected, or `None` for all.
    pub api: Option<ApiKey>,
    /// How many of its messages are.
    pub percent: u64,
}

/// What the relays of all controllers share.
pub struct Relay {
    context: Rc<SimContext>,
    coverage: Rc<RefCell<Coverage>>,
    pub failure: Cell<Option<MessageFailure>>,
    /// How often a process was started on each machine.
    starts: RefCell<BTreeMap<IpAddr, u64>>,
}

/// A connection to a relay, and its continuation to the listener.
struct Connection<'a> {
    relay: &'a Relay,
    env: &'a Env,
    client: EnvStream,
    server: EnvStream,
    /// The APIs of the requests without a response.
    pending: RefCell<VecDeque<ApiKey>>,
}

impl Relay {
    pub fn new(context: Rc<SimContext>, coverage: Rc<RefCell<Coverage>>) -> Self {
        Self { context, coverage, failure: Cell::default(), starts: RefCell::default() }
    }

    /// Notes that a node starts. Registrations and heartbeats of its earlier processes are lost from now on: in Kafka too, they would
    /// take the place of the new process.
    pub fn note_start(&self, node: NodeId) {
        *self.starts.borrow_mut().entry(address(node)).or_default() += 1;
    }

    /// Listens on the machine of a controller, until its process ends.
    pub async fn accept(self: Rc<Self>, env: Env, id: NodeId) {
        let listener = env.listen(SocketAddr::new(address(id), CONTROLLER_PORT), 0).await;
        let listener = listener.expect("the machine has this address");
        while let Ok(client) = listener.accept().await {
            env.spawn(Rc::clone(&self).serve(env.clone(), id, client));
        }
    }

    async fn serve(self: Rc<Self>, env: Env, id: NodeId, client: EnvStream) {
        let Ok(server) = env.connect(SocketAddr::new(address(id), BEHIND_RELAY_PORT)).await else {
            return;
        };
        let open =
            Connection { relay: &self, env: &env, client, server, pending: RefCell::default() };
        let result = future::or(open.pass_requests(), open.pass_responses()).await;
        if result.is_none() && self.context.rng.chance_percent(50) {
            // The client does not notice the loss before its timeout.
            while open.client.recv_up_to(u32::MAX).await.is_ok_and(|bytes| !bytes.is_empty()) {}
        }
    }
}

impl Connection<'_> {
    /// Only returns if a request is lost.
    async fn pass_requests(&self) -> Option<()> {
        let starts = || self.relay.starts.borrow().get(&self.client.peer_addr()?.ip()).copied();
        let (process, mut received) = (starts(), BytesMut::new());
        while let Some(frame) = next_frame(&self.client, &mut received).await {
            let api =
                frame.first_chunk().and_then(|key| ApiKey::from_code(i16::from_be_bytes(*key)));
            let api = api.expect("nodes send valid headers");
            self.transmit(api, FailureKind::LostRequest, FailureKind::DelayedRequest).await?;
            match api {
                ApiKey::BrokerRegistration | ApiKey::BrokerHeartbeat if starts() != process => {
                    return None;
                }
                ApiKey::FetchSnapshot => {
                    self.relay.coverage.borrow_mut().count(FailureKind::CompactedMetadata)
                }
                _ => {}
            }
            self.pending.borrow_mut().push_back(api);
            if !send_frame(&self.server, frame).await {
                break;
            }
        }
        // The controller closes its end in turn.
        self.server.shutdown(Shutdown::Write).ok();
        future::pending().await
    }

    /// Runs until the connection ends. Returns `None` if a response is lost.
    async fn pass_responses(&self) -> Option<()> {
        let mut received = BytesMut::new();
        while let Some(frame) = next_frame(&self.server, &mut received).await {
            let api = self.pending.borrow_mut().pop_front().expect("each response has a request");
            self.transmit(api, FailureKind::LostResponse, FailureKind::DelayedResponse).await?;
            if !send_frame(&self.client, frame).await {
                break;
            }
        }
        Some(())
    }

    /// Applies the current failure to a message, if it is of one of these kinds. Returns `None` if the message is lost.
    async fn transmit(&self, api: ApiKey, loss: FailureKind, delay: FailureKind) -> Option<()> {
        let Relay { context, coverage, failure, .. } = self.relay;
        let failure = failure.get().filter(|failure| {
            [loss, delay].contains(&failure.kind)
                && failure.api.is_none_or(|affected| affected == api)
                && context.rng.chance_percent(failure.percent)
        });
        let Some(MessageFailure { kind, .. }) = failure else { return Some(()) };
        context.trace(|| format!("{kind:?} of {api}"));
        coverage.borrow_mut().count(kind);
        if kind == loss {
            return None;
        }
        self.env.sleep_until(self.env.now().plus_ms(context.rng.log_uniform(DELAY_MS_MAX))).await;
        Some(())
    }
}

/// Receives the next message. `None` if the connection has ended.
async fn next_frame(stream: &EnvStream, received: &mut BytesMut) -> Option<Bytes> {
    loop {
        if let Some(frame) = split_frame(received, usize::MAX).expect("nodes send valid sizes") {
            return Some(frame);
        }
        let bytes = stream.recv_up_to(u32::MAX).await.ok().filter(|bytes| !bytes.is_empty())?;
        received.extend_from_slice(&bytes);
    }
}

/// Returns false if the connection has ended.
async fn send_frame(stream: &EnvStream, frame: Bytes) -> bool {
    let size = u32::try_from(frame.len()).expect("it had this size").to_be_bytes();
    stream.send(vec![Bytes::copy_from_slice(&size), frame]).await.is_ok()
}
