//! Accepts connections. Every shard listens on every address (`SO_REUSEPORT`), and the kernel distributes new
//! connections among them.

mod relocation;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use millrace_config::BrokerConfig;
use millrace_config::broker_config::NetworkConfig;
use millrace_config::quotas::{listener_connections_max, protected_listener};
use millrace_formats::types::ShardId;
use millrace_io::EnvListener;
use millrace_io::EnvStream;
use millrace_io::event::yield_now;
use millrace_io::network::{SocketOptions, StreamSocket};

use self::relocation::Established;
use super::connection::{Connection, ConnectionState};
use super::connection_rate::ConnectionRates;
use super::disconnect::{CloseReason, log_disconnect};
use super::placement::Placement;
use super::socket_memory::{BufferGrants, SocketMemory};
use super::tls::TlsListener;
use crate::api::{Peer, Principal, Service};
use crate::limits::{
    ACCEPT_PAUSE_MS, BROKER_DESCRIPTORS_DIVISOR, BROKER_DESCRIPTORS_MAX, CONNECTION_RESERVE_DIVISOR,
};
use crate::memory_budget::MemoryBudget;

/// Counts the connections of all shards, in total, per listener and per IP address, and enforces their limits.
#[derive(Debug)]
pub struct ConnectionQuotas {
    total: AtomicU32,
    per_listener: BTreeMap<String, Arc<AtomicU32>>,
    /// One counter per bucket of IP addresses.
    per_ip: Vec<AtomicU32>,
    /// The number of file descriptors available for connections, which also limits their total number.
    descriptors_max: u32,
    /// The listener that clients cannot lock other brokers out of.
    protected_listener: Option<String>,
    socket_memory: Option<Arc<SocketMemory>>,
}

/// The limits of connections, which can change while the broker runs.
#[derive(Debug)]
pub struct ConnectionLimits {
    total: u32,
    /// Further connections for brokers and admin tools, which the default limit must not lock out.
    reserve: u32,
    per_ip: u32,
    overrides: BTreeMap<IpAddr, u32>,
}

impl ConnectionLimits {
    /// Resolves host names in the configuration, which can block for seconds.
    #[must_use]
    pub fn resolve(network: &NetworkConfig) -> Self {
        let overrides = network.connections_per_ip_overrides.iter();
        Self {
            total: network.connections_max,
            reserve: u32::from(network.is_connections_max_default) * network.connections_max
                / CONNECTION_RESERVE_DIVISOR,
            per_ip: network.connections_per_ip_max,
            overrides: overrides
                .flat_map(|(host, max)| resolve_host(host).into_iter().map(|ip| (ip, *max)))
                .collect(),
        }
    }
}

/// IP addresses are hashed into this many counters. Two addresses rarely share one; if they do, they share
/// the limit.
const IP_BUCKETS: usize = 65_536;

/// A connection was refused because of a connection limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TooManyConnections {
    /// The broker has reached `max.connections`.
    #[error("max.connections reached")]
    Total,
    /// The listener has reached its own `max.connections`.
    #[error("max.connections of the listener reached")]
    PerListener,
    /// The client's IP address has reached its limit.
    #[error("max.connections.per.ip reached")]
    PerIp,
}

impl ConnectionQuotas {
    /// Creates the counters. `descriptors_max` is the number of file descriptors available for connections.
    #[must_use]
    pub fn new(descriptors_max: u32) -> Self {
        let per_ip = (0..IP_BUCKETS).map(|_| AtomicU32::new(0)).collect();
        Self {
            total: AtomicU32::new(0),
            per_listener: BTreeMap::new(),
            per_ip,
            descriptors_max,
            protected_listener: None,
            socket_memory: None,
        }
    }

    /// Also counts the connections of each listener, protects the one between brokers, and limits the buffers of sockets.
    #[must_use]
    pub fn with_listeners(self, config: &BrokerConfig) -> Self {
        let of_controller = config.controller_listeners();
        let per_listener = config
            .listeners
            .iter()
            .chain(of_controller)
            .map(|it| (it.name.clone(), Arc::default()))
            .collect();
        let protected_listener = protected_listener(config).map(str::to_owned);
        let socket_memory = config.socket_memory_bytes().map(SocketMemory::new);
        Self { per_listener, protected_listener, socket_memory, ..self }
    }

    fn is_listener_full(&self, listener: &str, max: u32) -> bool {
        self.per_listener.get(listener).is_some_and(|open| open.load(Ordering::Relaxed) >= max)
    }

    /// The number of connections on all listeners at which this one accepts no more.
    fn total_max(&self, limits: &ConnectionLimits, listener: &str) -> u32 {
        let reserve = match &self.protected_listener {
            Some(protected) if protected == listener => return self.descriptors_max,
            Some(_) => {
                BROKER_DESCRIPTORS_MAX.min(self.descriptors_max / BROKER_DESCRIPTORS_DIVISOR)
            }
            None => 0,
        };
        limits.total.saturating_add(limits.reserve).min(self.descriptors_max - reserve)
    }

    /// Whether the connection that was counted last belongs to the reserve.
    fn is_on_reserve(&self, limits: &ConnectionLimits, listener: &str) -> bool {
        limits.reserve > 0
            && self.open() > limits.total
            && self.protected_listener.as_deref() != Some(listener)
    }

    /// The connections of all shards.
    fn open(&self) -> u32 {
        self.total.load(Ordering::Relaxed)
    }

    fn is_full(&self, limits: &ConnectionLimits, listener: &str) -> bool {
        self.open() >= self.total_max(limits, listener)
    }

    fn bucket(&self, address: IpAddr) -> Option<&AtomicU32> {
        let bits = match address.to_canonical() {
            IpAddr::V4(ip) => u64::from(ip.to_bits()),
            IpAddr::V6(ip) => (ip.to_bits() >> 64) as u64 ^ ip.to_bits() as u64,
        };
        // The upper 16 bits of a multiplicative (Fibonacci) hash.
        let hash = bits.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48;
        self.per_ip.get(usize::try_from(hash).ok()?)
    }

    /// Counts a new connection, unless a limit has been reached.
    fn acquire(
        self: &Arc<Self>,
        limits: &ConnectionLimits,
        listener: &str,
        address: Option<IpAddr>,
    ) -> Result<ConnectionPermit, TooManyConnections> {
        if !try_increment(&self.total, self.total_max(limits, listener)) {
            return Err(TooManyConnections::Total);
        }
        if let Some(address) = address
            && let Some(bucket) = self.bucket(address)
        {
            let max = limits.overrides.get(&address.to_canonical()).unwrap_or(&limits.per_ip);
            if !try_increment(bucket, *max) {
                self.total.fetch_sub(1, Ordering::Relaxed);
                return Err(TooManyConnections::PerIp);
            }
        }
        Ok(ConnectionPermit { quotas: Arc::clone(self), address, of_listener: None })
    }
}

fn try_increment(counter: &AtomicU32, max: u32) -> bool {
    let increment = |count: u32| (count < max).then_some(count + 1);
    counter.fetch_update(Ordering::Relaxed, Ordering::Relaxed, increment).is_ok()
}

pub(super) fn resolve_host(host: &str) -> Vec<IpAddr> {
    use std::net::ToSocketAddrs;
    match host.parse::<IpAddr>() {
        Ok(ip) => vec![ip.to_canonical()],
        Err(_) => match (host, 0).to_socket_addrs() {
            Ok(found) => found.map(|address| address.ip().to_canonical()).collect(),
            Err(error) => {
                tracing::warn!(host, %error, "cannot resolve a host in max.connections.per.ip.overrides or a quota");
                Vec::new()
            }
        },
    }
}

/// Counts as one connection until it is dropped.
struct ConnectionPermit {
    quotas: Arc<ConnectionQuotas>,
    address: Option<IpAddr>,
    of_listener: Option<Arc<AtomicU32>>,
}

impl ConnectionPermit {
    /// Counts the connection for its listener too, unless that has `max` already.
    fn on_listener(mut self, listener: &str, max: u32) -> Result<Self, TooManyConnections> {
        let open = self.quotas.per_listener.get(listener).cloned();
        if open.as_ref().is_some_and(|open| !try_increment(open, max)) {
            return Err(TooManyConnections::PerListener);
        }
        self.of_listener = open;
        Ok(self)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        if let Some(open) = &self.of_listener {
            open.fetch_sub(1, Ordering::Relaxed);
        }
        self.quotas.total.fetch_sub(1, Ordering::Relaxed);
        if let Some(bucket) = self.address.and_then(|address| self.quotas.bucket(address)) {
            bucket.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Accepts the connections of one shard.
pub struct Acceptor {
    /// The broker or controller that serves the connections.
    pub node: Service,
    /// The memory budget for requests.
    pub request_memory: MemoryBudget,
    /// Limits on the number of connections, shared by all shards.
    pub quotas: Arc<ConnectionQuotas>,
    /// The limits, and the configuration that they come from.
    pub limits: RefCell<(Arc<BrokerConfig>, Arc<ConnectionLimits>)>,
}

impl Acceptor {
    /// Binds `address` and accepts connections for the listener `name` in the background.
    ///
    /// # Errors
    /// The error of the operating system if the address cannot be bound.
    pub async fn listen(self: &Rc<Self>, name: &str, address: SocketAddr) -> io::Result<()> {
        let env = self.node.client.env();
        let listener = env.listen(address, self.node.config.network.backlog).await?;
        if let Some(broker) = self.node.broker() {
            broker.acceptor.get_or_init(|| Rc::<Self>::downgrade(self));
        }
        let (acceptor, name) = (Rc::clone(self), Rc::from(name));
        env.spawn(async move { acceptor.accept(&listener, &name).await });
        Ok(())
    }

    /// Accepts connections until the future is dropped.
    pub(crate) async fn accept(self: Rc<Self>, listener: &EnvListener, name: &Rc<str>) {
        let env = self.node.client.env();
        let tls = TlsListener::new(&self.node.config, name).map(Rc::new);
        let mut is_paused = false;
        let mut rates = ConnectionRates::new(&self.node, name);
        loop {
            self.wait_below_limit(name, &mut is_paused).await;
            match listener.accept().await {
                Ok(stream) => {
                    let Some(stream) = rates.admit(stream).await else { continue };
                    // The limit may have been lowered since.
                    let limits = self.wait_below_limit(name, &mut is_paused).await;
                    is_paused = false;
                    self.serve(stream, name, tls.clone(), &limits);
                }
                Err(error) if is_resource_exhausted(&error) => {
                    if !std::mem::replace(&mut is_paused, true) {
                        tracing::error!(%error, "cannot accept connections; new connections will wait \
                            (raise the limit of open files with ulimit -n or LimitNOFILE)");
                    }
                    env.sleep_until(env.now().plus_ms(ACCEPT_PAUSE_MS)).await;
                }
                // The client has already disconnected.
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    yield_now().await;
                }
            }
        }
    }

    /// Waits until there are fewer connections than allowed, and returns the limits. Like in Kafka, new connections wait in the
    /// backlog. `is_paused` is whether that was logged.
    async fn wait_below_limit(
        &self,
        listener: &str,
        is_paused: &mut bool,
    ) -> Arc<ConnectionLimits> {
        let env = self.node.client.env();
        loop {
            let limits = self.current_limits().await;
            let own_max = self.listener_max(listener);
            let is_listener_full = self.quotas.is_listener_full(listener, own_max);
            if !is_listener_full && !self.quotas.is_full(&limits, listener) {
                return limits;
            }
            if !std::mem::replace(is_paused, true) {
                tracing::warn!(
                    open = if is_listener_full {
                        own_max
                    } else {
                        self.quotas.total_max(&limits, listener)
                    },
                    listener,
                    "connection limit reached; new connections will wait (raise max.connections or the limit of \
                     open files)"
                );
            }
            env.sleep_until(env.now().plus_ms(ACCEPT_PAUSE_MS)).await;
            self.node.metrics.sockets.update(listener, |it| it.blocked_ms += ACCEPT_PAUSE_MS);
        }
    }

    fn listener_max(&self, listener: &str) -> u32 {
        listener_connections_max(&self.node.current_config().settings, listener).unwrap_or(u32::MAX)
    }

    /// The limits of the current configuration.
    async fn current_limits(&self) -> Arc<ConnectionLimits> {
        let config = self.node.current_config();
        let (source, limits) = self.limits.borrow().clone();
        if Arc::ptr_eq(&source, &config) || source.network == config.network {
            return limits;
        }
        let network = config.network.clone();
        let resolve = move || Arc::new(ConnectionLimits::resolve(&network));
        let limits = match self.node.client.env().run_blocking(resolve).await {
            Ok(limits) => limits,
            Err(error) => {
                tracing::warn!(%error, "cannot apply new connection limits");
                return limits;
            }
        };
        *self.limits.borrow_mut() = (config, Arc::clone(&limits));
        limits
    }

    /// Serves a new connection in a task of its own, unless there are too many.
    fn serve(
        self: &Rc<Self>,
        stream: EnvStream,
        listener: &Rc<str>,
        tls: Option<Rc<TlsListener>>,
        limits: &ConnectionLimits,
    ) {
        let address = stream.peer_addr();
        let permit = self.quotas.acquire(limits, listener, address.map(|address| address.ip()));
        let permit =
            match permit.and_then(|it| it.on_listener(listener, self.listener_max(listener))) {
                Ok(permit) => permit,
                Err(reason) => {
                    self.node.metrics.connection_refused();
                    let client = address.map(|address| address.to_string());
                    tracing::warn!(client, %reason, "connection refused");
                    return;
                }
            };
        if let Err(error) = stream.configure(socket_options(&self.node.config)) {
            tracing::debug!(%error, "cannot configure the socket of a new connection");
            return;
        }
        self.node.metrics.connection_opened(listener);
        let is_on_reserve = self.quotas.is_on_reserve(limits, listener);
        let (acceptor, listener) = (Rc::clone(self), Rc::clone(listener));
        let has_sasl = self.node.config.sasl.listeners.contains_key(&*listener);
        let buffers = BufferGrants::new(self.quotas.socket_memory.as_ref(), &self.node.config);
        let may_move = self
            .node
            .broker()
            .is_some_and(|it| it.client.shards() > 1 && it.acceptor.get().is_some());
        let placement = may_move.then(|| Placement::new(self.node.client.env().random()));
        let state = move |principal| {
            let peer = Rc::new(Peer::new(address, listener, principal));
            peer.is_on_reserve.set(is_on_reserve);
            let connection = ConnectionState { buffers, placement, ..ConnectionState::default() };
            Established { peer, permit, connection }
        };
        let env = self.node.client.env();
        // Each transport has its own kind of task, so plaintext does not pay for TLS.
        match tls {
            None => env.spawn(async move {
                acceptor
                    .run_plain(stream, state((!has_sasl).then_some(Principal::ANONYMOUS)))
                    .await;
            }),
            Some(tls) => env.spawn(async move {
                match tls.accept(acceptor.node.client.env(), stream).await {
                    // A handshake does not need the memory of a connection.
                    Ok((stream, principal)) => {
                        Box::pin(acceptor.run_tls(stream, state(principal))).await
                    }
                    Err(reason) => acceptor.record_end(&state(None).peer, &reason),
                }
            }),
        }
    }

    /// Serves a connection. Returns its stream if it has to continue on another shard.
    async fn run<S: StreamSocket>(
        &self,
        stream: S,
        state: &mut Established,
    ) -> Option<(ShardId, S)> {
        let Self { node, request_memory, .. } = self;
        let connection =
            Connection::new(node.clone(), stream, Rc::clone(&state.peer), request_memory)
                .with_state(std::mem::take(&mut state.connection));
        let reason = connection.run(request_memory.reservation()).await;
        let CloseReason::Relocated(to) = reason else {
            self.record_end(&state.peer, &reason);
            return None;
        };
        let stream;
        (stream, state.connection) = connection.into_parts();
        Some((to, stream))
    }

    fn record_end(&self, peer: &Peer, reason: &CloseReason) {
        self.node.metrics.connection_closed(&peer.listener);
        if reason.is_error() {
            self.node.metrics.connection_failed();
        }
        self.node.on_disconnect(peer);
        log_disconnect(peer, reason);
    }
}

/// Unless configured explicitly, the kernel sizes the socket buffers automatically: Kafka's default of 100 KiB would slow down fetches.
fn socket_options(config: &BrokerConfig) -> SocketOptions {
    let (send_buffer_bytes, receive_buffer_bytes) = socket_buffers(config);
    SocketOptions { send_buffer_bytes, receive_buffer_bytes, unsent_bytes_max: None }
}

/// The configured sizes of the send and the receive buffer.
fn socket_buffers(config: &BrokerConfig) -> (Option<i32>, Option<i32>) {
    let size = |bytes: Option<u32>| bytes.map(|bytes| i32::try_from(bytes).unwrap_or(i32::MAX));
    (size(config.network.send_buffer_bytes), size(config.network.receive_buffer_bytes))
}

/// Whether accepting failed for lack of file descriptors or memory, so that it can succeed later.
fn is_resource_exhausted(error: &io::Error) -> bool {
    let codes = [libc::EMFILE, libc::ENFILE, libc::ENOBUFS, libc::ENOMEM];
    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

#[cfg(test)]
mod tests {
    use millrace_config::{HostEnvironment, load};

    use super::*;

    fn config(properties: &str) -> BrokerConfig {
        let host = HostEnvironment { cores: 1, host_name: None };
        load(properties.as_bytes(), &[], &host).expect("valid").config
    }

    fn limits(properties: &str) -> ConnectionLimits {
        ConnectionLimits::resolve(&config(properties).network)
    }

    #[test]
    fn socket_buffers_are_set_only_if_they_are_configured() {
        assert_eq!(socket_buffers(&config("")), (None, None));
        let small = config("socket.send.buffer.bytes=5000\nsocket.receive.buffer.bytes=6000");
        assert_eq!(socket_buffers(&small), (Some(5000), Some(6000)));
        assert_eq!(socket_buffers(&config("socket.send.buffer.bytes=-1")), (None, None));
    }

    #[test]
    fn connections_are_limited_in_total_and_per_ip_address() {
        let (a, b) = ("10.0.0.1".parse().ok(), "10.0.0.2".parse().ok());
        let quotas = Arc::new(ConnectionQuotas::new(u32::MAX));
        let acquire = |limits: &ConnectionLimits, address| quotas.acquire(limits, "A", address);
        let old = limits(
            "max.connections=3\nmax.connections.per.ip=1\n\
             max.connections.per.ip.overrides=10.0.0.2:2\n",
        );
        let first = acquire(&old, a).expect("below the limits");
        assert_eq!(acquire(&old, a).err(), Some(TooManyConnections::PerIp));
        let second = acquire(&old, b).expect("below the limits");
        let _third = acquire(&old, b).expect("below the limits");
        assert_eq!(acquire(&old, None).err(), Some(TooManyConnections::Total));
        assert!(quotas.is_full(&old, "A"));
        // New limits apply to the connections that exist.
        let new = limits("max.connections.per.ip=2");
        assert!(!quotas.is_full(&new, "A"));
        let _fourth = acquire(&new, a).expect("below the new limit");
        assert_eq!(acquire(&new, b).err(), Some(TooManyConnections::PerIp));
        drop((first, second));
        assert!(acquire(&new, b).is_ok());
    }

    #[test]
    fn clients_cannot_lock_other_brokers_out_of_their_own_listener() {
        let cluster = "process.roles=broker\nnode.id=1\ncontroller.quorum.bootstrap.servers=c:1\n\
                       listener.security.protocol.map=PLAINTEXT:PLAINTEXT,B:PLAINTEXT\n";
        let two = "listeners=PLAINTEXT://127.0.0.1:1,B://127.0.0.1:2\n";
        for (listeners, limit, expected) in
            [(two, 5, [5, 11]), (two, 100, [14, 2]), ("", 5, [5, 0])]
        {
            let config = config(&format!("{cluster}{listeners}max.connections={limit}"));
            let limits = ConnectionLimits::resolve(&config.network);
            let quotas = Arc::new(ConnectionQuotas::new(16).with_listeners(&config));
            let permits = ["B", "PLAINTEXT"].map(|listener| {
                let acquire = || quotas.acquire(&limits, listener, None).ok();
                std::iter::from_fn(acquire).collect::<Vec<_>>()
            });
            assert_eq!(permits.each_ref().map(Vec::len), expected);
        }
    }
}
