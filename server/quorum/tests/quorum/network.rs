//! Connections between the machines, with delays and one-way partitions.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use futures_lite::future::or;
use millrace_controller::{Address, Connection, Quorum, Transport};
use millrace_formats::types::NodeId;
use millrace_io::Env;
use millrace_io::event::Event;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::{MillraceQuorumRequest, Request};

use crate::kafka::{KAFKA, KafkaLeader, convert};

const RETRANSMIT_MS: u64 = 200;
/// How long Kafka takes for an answer.
const KAFKA_MS: u64 = 20;

pub async fn sleep(env: &Env, ms: u64) {
    env.sleep_until(env.now().plus_ms(ms)).await;
}

pub fn address(host: NodeId) -> Address {
    Address { host: host.to_string(), port: 9093 }
}

/// A controller that listens.
pub struct Process {
    pub env: Env,
    pub quorum: Quorum,
    has_ended: Cell<bool>,
    connected: RefCell<Vec<Waker>>,
}

impl Process {
    pub fn new(env: Env, quorum: Quorum) -> Self {
        Self { env, quorum, has_ended: Cell::new(false), connected: RefCell::default() }
    }

    pub fn end(&self) {
        self.has_ended.set(true);
        self.connected.take().into_iter().for_each(Waker::wake);
    }
}

#[derive(Default)]
pub struct Network {
    pub listening: RefCell<BTreeMap<NodeId, Rc<Process>>>,
    /// Senders and receivers between which nothing arrives.
    pub cuts: RefCell<BTreeSet<(NodeId, NodeId)>>,
    /// Machines without power, which do not even refuse connections.
    pub dark: RefCell<BTreeSet<NodeId>>,
    /// The machines that have tried to connect, each with its target.
    pub calls: RefCell<BTreeSet<(NodeId, NodeId)>>,
    pub kafka: RefCell<Option<KafkaLeader>>,
    /// A machine whose link is slow, and the bytes per millisecond that it receives.
    pub slow: Cell<Option<(NodeId, usize)>>,
}

impl Network {
    /// Waits until a packet has arrived.
    async fn carry(&self, env: &Env, from: NodeId, to: NodeId) {
        let longest_ms = if env.random().is_multiple_of(50) { 300 } else { 3 };
        sleep(env, env.random() % longest_ms).await;
        while self.cuts.borrow().contains(&(from, to)) || self.dark.borrow().contains(&from) {
            sleep(env, RETRANSMIT_MS).await;
        }
    }
}

/// The network as one machine uses it.
#[derive(Clone)]
pub struct Port {
    pub network: Rc<Network>,
    pub env: Env,
    pub host: NodeId,
}

impl Port {
    async fn within<T>(
        &self,
        ms: u64,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let timeout = async {
            sleep(&self.env, ms).await;
            Err("timed out".to_owned())
        };
        or(work, timeout).await
    }

    /// Connects to a controller of millrace.
    pub async fn open(&self, peer: NodeId, timeout_ms: u64) -> Result<Stream, String> {
        self.network.calls.borrow_mut().insert((self.host, peer));
        let handshake = async {
            self.network.carry(&self.env, self.host, peer).await;
            self.network.carry(&self.env, peer, self.host).await;
            let process = self.network.listening.borrow().get(&peer).cloned().ok_or("refused")?;
            Ok(Stream { port: self.clone(), peer, process })
        };
        self.within(timeout_ms, handshake).await
    }

    async fn ask_kafka<R: Request>(&self, request: &R) -> Result<R::Response, String> {
        self.network.carry(&self.env, self.host, KAFKA).await;
        sleep(&self.env, KAFKA_MS).await;
        self.network.kafka.borrow_mut().as_mut().ok_or("closed")?.answer(request)
    }
}

impl Transport for Port {
    type Connection = Link;

    async fn connect(&self, address: &Address, timeout_ms: u64) -> Result<Link, String> {
        match address.host.parse().expect("hosts are numbers") {
            KAFKA if self.network.kafka.borrow().is_some() => Ok(Link::Kafka(self.clone())),
            peer => self.open(peer, timeout_ms).await.map(Link::Millrace),
        }
    }
}

pub enum Link {
    Millrace(Stream),
    Kafka(Port),
}

pub struct Stream {
    port: Port,
    peer: NodeId,
    process: Rc<Process>,
}

impl Stream {
    /// Runs `serve` on the other machine. It may do so long after the timeout, or after the end of the sender.
    pub async fn ask<T: 'static>(
        &self,
        timeout_ms: u64,
        serve: impl AsyncFnOnce(&Quorum) -> T + 'static,
    ) -> Result<T, String> {
        let (Port { network, env, host }, peer) = (&self.port, self.peer);
        let reply = Rc::new((Cell::new(None), Event::default()));
        if !self.process.has_ended.get() {
            let (network, host) = (Rc::clone(network), *host);
            let (process, reply) = (Rc::clone(&self.process), Rc::clone(&reply));
            self.process.env.spawn(async move {
                network.carry(&process.env, host, peer).await;
                reply.0.set(Some(serve(&process.quorum).await));
                reply.1.raise();
            });
        }
        let replied = async {
            reply.1.wait().await;
            network.carry(env, peer, *host).await;
            Ok(reply.0.take().expect("it is set before the notification"))
        };
        let closed = async {
            self.closed().await;
            Err("closed".to_owned())
        };
        self.port.within(timeout_ms, or(replied, closed)).await
    }

    async fn closed(&self) {
        poll_fn(|cx| {
            if self.process.has_ended.get() {
                return Poll::Ready(());
            }
            self.process.connected.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        })
        .await;
        self.port.network.carry(&self.port.env, self.peer, self.port.host).await;
    }
}

impl Connection for Link {
    fn offered_versions(&self, api: ApiKey) -> Option<(i16, i16)> {
        (matches!(self, Self::Millrace(_)) || api != ApiKey::MillraceQuorum).then_some((0, 0))
    }

    async fn call<R: Request>(&self, request: &R, timeout_ms: u64) -> Result<R::Response, String> {
        let stream = match self {
            Self::Millrace(stream) => stream,
            Self::Kafka(port) => return port.within(timeout_ms, port.ask_kafka(request)).await,
        };
        assert_eq!(R::API, ApiKey::MillraceQuorum, "this is no controller of Kafka");
        let request: MillraceQuorumRequest = convert(0, request);
        let slow = stream.port.network.slow.get().filter(|(host, _)| *host == stream.peer);
        let delay_ms = slow.map_or(0, |(_, rate)| (request.payload.len() / rate) as u64);
        if delay_ms > 0 {
            sleep(&stream.port.env, delay_ms.min(timeout_ms)).await;
        }
        let left_ms = timeout_ms.checked_sub(delay_ms).ok_or("timed out")?;
        let response = stream.ask(left_ms, async |quorum| quorum.exchange(request).await).await?;
        Ok(convert(0, &response))
    }

    async fn closed(&self) {
        match self {
            Self::Millrace(stream) => stream.closed().await,
            Self::Kafka(_) => std::future::pending().await,
        }
    }
}
