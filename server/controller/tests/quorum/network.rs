//! Connections between the machines, with delays and one-way partitions.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

use futures_lite::future::or;
use millrace_controller::{Address, Connection, Quorum, Transport};
use millrace_engine::io::Env;
use millrace_engine::io::notify::Notify;
use millrace_engine::io::sim::SimEnv;
use millrace_formats::codec::Message;
use millrace_formats::types::NodeId;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::{MillraceQuorumRequest, Request};

const RETRANSMIT_MS: u64 = 200;

pub async fn sleep(env: &SimEnv, ms: u64) {
    env.sleep_until(env.now().plus_ms(ms)).await;
}

pub fn address(host: NodeId) -> Address {
    Address { host: host.to_string(), port: 9093 }
}

/// A controller that listens.
pub struct Process {
    pub env: SimEnv,
    pub quorum: Quorum<SimEnv>,
    has_ended: Cell<bool>,
    connected: RefCell<Vec<Waker>>,
}

impl Process {
    pub fn new(env: SimEnv, quorum: Quorum<SimEnv>) -> Self {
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
}

impl Network {
    /// Waits until a packet has arrived.
    async fn carry(&self, env: &SimEnv, from: NodeId, to: NodeId) {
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
    pub env: SimEnv,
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
}

impl Transport for Port {
    type Connection = Stream;

    async fn connect(&self, address: &Address, timeout_ms: u64) -> Result<Stream, String> {
        let peer = address.host.parse().expect("hosts are numbers");
        let handshake = async {
            self.network.carry(&self.env, self.host, peer).await;
            self.network.carry(&self.env, peer, self.host).await;
            let process = self.network.listening.borrow().get(&peer).cloned().ok_or("refused")?;
            Ok(Stream { port: self.clone(), peer, process })
        };
        self.within(timeout_ms, handshake).await
    }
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
        serve: impl AsyncFnOnce(&Quorum<SimEnv>) -> T + 'static,
    ) -> Result<T, String> {
        let (Port { network, env, host }, peer) = (&self.port, self.peer);
        let reply = Rc::new((Cell::new(None), Notify::new()));
        if !self.process.has_ended.get() {
            let (network, host) = (Rc::clone(network), *host);
            let (process, reply) = (Rc::clone(&self.process), Rc::clone(&reply));
            self.process.env.spawn(async move {
                network.carry(&process.env, host, peer).await;
                reply.0.set(Some(serve(&process.quorum).await));
                reply.1.notify();
            });
        }
        let replied = async {
            reply.1.notified().await;
            network.carry(env, peer, *host).await;
            Ok(reply.0.take().expect("it is set before the notification"))
        };
        let closed = async {
            self.closed().await;
            Err("closed".to_owned())
        };
        self.port.within(timeout_ms, or(replied, closed)).await
    }
}

impl Connection for Stream {
    fn offered_versions(&self, _: ApiKey) -> Option<(i16, i16)> {
        Some((0, 0))
    }

    async fn call<R: Request>(&self, request: &R, timeout_ms: u64) -> Result<R::Response, String> {
        assert_eq!(R::API, ApiKey::MillraceQuorum, "there is no controller of Kafka");
        let request = MillraceQuorumRequest::from_bytes(0, request.to_bytes(0).expect("encodes"));
        let request = request.expect("decodes");
        let response = self.ask(timeout_ms, async |quorum| quorum.exchange(request).await).await?;
        Ok(R::Response::from_bytes(0, response.to_bytes(0).expect("encodes")).expect("decodes"))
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
