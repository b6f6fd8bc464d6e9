//! Limits new connections per second: of an address (`connection_creation_rate`), and of a listener and the broker
//! (`max.connection.creation.rate`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use millrace_config::quotas::{QuotaWindows, listener_connection_rate, protected_listener};
use millrace_io::EnvStream;
use millrace_io::network::StreamSocket;
use millrace_metadata::access::Quotas;
use millrace_metadata::quota_kind::{IP, QuotaKind};

use super::listener::resolve_host;
use crate::api::{NodeContext, Rate};

const KIND: QuotaKind = QuotaKind::Connection;
/// How many refused connections of a listener a shard keeps open to slow their clients down.
const HELD_MAX: usize = 16;

/// The quota of each address. `None` is the default entry.
type AddressQuotas = BTreeMap<Option<IpAddr>, f64>;

/// The limits of one listener on one shard. All shards share the usage.
pub(super) struct ConnectionRates<'a> {
    node: &'a NodeContext,
    listener: &'a str,
    windows: QuotaWindows,
    /// The metadata that `addresses` come from.
    source: Arc<Quotas>,
    addresses: AddressQuotas,
    /// Each refused connection that is open has a clone.
    held: Rc<()>,
}

impl<'a> ConnectionRates<'a> {
    pub(super) fn new(node: &'a NodeContext, listener: &'a str) -> Self {
        Self {
            node,
            listener,
            windows: QuotaWindows::of(&node.config.settings),
            source: Arc::default(),
            addresses: AddressQuotas::new(),
            held: Rc::default(),
        }
    }

    /// Returns a new connection when the listener and the broker are within their limits, unless its address exceeds its quota.
    pub(super) async fn admit(&mut self, stream: EnvStream) -> Option<EnvStream> {
        let env = self.node.client.env();
        if let Some(address) = stream.peer_addr().map(|address| address.ip().to_canonical())
            && let Some(rate) = self.quota_of(address).await
        {
            let excess_ms = rate.excess_ms(&self.node.client, 1.0);
            if excess_ms > 0 {
                tracing::warn!(client = %address, reason = "connection_creation_rate exceeded", "connection refused");
                let throttle_ms = excess_ms.min(self.windows.sample_ms);
                self.record_refusal(address, throttle_ms);
                self.refuse(stream, throttle_ms);
                return None;
            }
            let _within_limit = rate.record(&self.node.client, 1.0);
        }
        let wait_ms = self.record();
        if wait_ms > 0 {
            self.node.metrics.count_throttle(KIND, wait_ms);
            env.sleep_until(env.now().plus_ms(wait_ms)).await;
        }
        Some(stream)
    }

    fn record_refusal(&self, address: IpAddr, throttle_ms: u64) {
        let (activity, now) = (&self.node.activity, self.node.client.env().now());
        let limit = || match self.addresses.get(&Some(address)) {
            Some(value) => Some((format!("{IP}={address}"), *value)),
            None => Some((format!("{IP}=<default>"), *self.addresses.get(&None)?)),
        };
        if let Some(entry) = activity.host(address, now) {
            activity.throttle(&entry, (KIND, throttle_ms), (&self.source, &limit), now);
        }
    }

    /// Like Kafka, closes the connection only after the throttle time, so that its client does not try again at once.
    fn refuse(&self, stream: EnvStream, throttle_ms: u64) {
        self.node.metrics.count_throttle(KIND, throttle_ms);
        self.node.metrics.connection_refused();
        if Rc::strong_count(&self.held) <= HELD_MAX {
            let (env, held) = (self.node.client.env().clone(), Rc::clone(&self.held));
            self.node.client.env().spawn(async move {
                env.sleep_until(env.now().plus_ms(throttle_ms)).await;
                drop((stream, held));
            });
        }
    }

    /// Counts a connection for the listener and the broker. Returns how long it has to wait.
    fn record(&self) -> u64 {
        let config = self.node.current_config();
        let is_for_brokers = protected_listener(&config) == Some(self.listener);
        let of_broker = (!is_for_brokers).then_some(config.network.connection_rate_max);
        let of_listener = listener_connection_rate(&config.settings, self.listener);
        let record = |owner: Option<&str>, limit: Option<u32>| {
            let limit = limit.filter(|limit| *limit < i32::MAX.unsigned_abs())?;
            let rate = Rate::new(KIND, owner, f64::from(limit.max(1)), self.windows.sample_ms);
            Some(rate.record(&self.node.client, 1.0))
        };
        record(None, of_broker).max(record(Some(self.listener), of_listener)).unwrap_or(0)
    }

    async fn quota_of(&mut self, address: IpAddr) -> Option<Rate> {
        if !self.node.client.has_quotas() {
            return None;
        }
        let quotas = Arc::clone(&self.node.image().quotas);
        if Arc::ptr_eq(&self.source, &quotas) || !quotas.differs_in(IP, &self.source) {
            self.source = quotas;
        } else {
            let source = Arc::clone(&quotas);
            match self.node.client.env().run_blocking(move || resolve(&source)).await {
                Ok(addresses) => (self.source, self.addresses) = (quotas, addresses),
                Err(error) => tracing::warn!(%error, "cannot apply new connection limits"),
            }
        }
        let value = self.addresses.get(&Some(address)).or_else(|| self.addresses.get(&None))?;
        Some(Rate::new(KIND, address, *value, self.windows.connections_ms))
    }
}

/// Can block for seconds, because Kafka's controllers also accept host names.
fn resolve(quotas: &Quotas) -> AddressQuotas {
    let mut addresses = AddressQuotas::new();
    for (entity, values) in quotas.entities.iter() {
        match (entity.get(IP), values.get(KIND.name())) {
            (Some(Some(host)), Some(value)) => {
                addresses.extend(resolve_host(host).into_iter().map(|ip| (Some(ip), *value)));
            }
            (Some(None), Some(value)) => addresses.extend([(None, *value)]),
            _ => {}
        }
    }
    addresses
}
