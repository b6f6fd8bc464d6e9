//! The settings of client quotas.

use std::collections::BTreeMap;

use super::settings::{Settings, listener_prefix};
use super::{BrokerConfig, Problem};

const CONNECTION_RATE: &str = "max.connection.creation.rate";
const CONNECTIONS: &str = "max.connections";
/// The limits that a listener can have in addition to those of the broker.
pub(super) const LISTENER_LIMITS: [&str; 2] = [CONNECTION_RATE, CONNECTIONS];

/// For how long clients can save up unused quota. All values are milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaWindows {
    /// `quota.window.size.seconds`.
    pub sample_ms: u64,
    /// For bytes and request time. Kafka's default would let a greedy client disturb the others with a long burst.
    pub traffic_ms: u64,
    /// For how long bytes and request time count against their quota: all samples.
    pub history_ms: u64,
    /// For the connections of an address.
    pub connections_ms: u64,
    /// For created and deleted partitions.
    pub mutations_ms: u64,
}

impl QuotaWindows {
    /// Reads the settings.
    #[must_use]
    pub fn of(s: &Settings) -> Self {
        let sample_ms = s.count("quota.window.size.seconds") * 1000;
        // Kafka computes a rate over all samples except the incomplete one.
        let all_ms = sample_ms.saturating_mul(s.count("quota.window.num").max(2) - 1);
        let mutation_sample_ms = s.count("controller.quota.window.size.seconds") * 1000;
        Self {
            sample_ms,
            traffic_ms: if s.is_explicit("quota.window.num") { all_ms } else { sample_ms },
            history_ms: all_ms.saturating_add(sample_ms),
            connections_ms: all_ms,
            mutations_ms: mutation_sample_ms.saturating_mul(s.count("controller.quota.window.num")),
        }
    }
}

/// The limit of new connections per second that a listener has in addition to that of the broker.
#[must_use]
pub fn listener_connection_rate(settings: &Settings, listener: &str) -> Option<u32> {
    listener_limit(settings, listener, CONNECTION_RATE)
}

/// The limit of open connections that a listener has in addition to that of the broker.
#[must_use]
pub fn listener_connections_max(settings: &Settings, listener: &str) -> Option<u32> {
    listener_limit(settings, listener, CONNECTIONS)
}

pub(super) fn is_connections_max_default(settings: &Settings) -> bool {
    let overrides = settings.overrides();
    let is_dynamic =
        [&overrides.broker, &overrides.default].iter().any(|it| it.contains_key(CONNECTIONS));
    let is_limited = settings.count_u32(CONNECTIONS) < i32::MAX.cast_unsigned();
    is_limited && !is_dynamic && !settings.is_explicit(CONNECTIONS)
}

/// The listener between brokers, if clients have another one. As in Kafka, the broker's limits of connections do not apply to it.
#[must_use]
pub fn protected_listener(config: &BrokerConfig) -> Option<&str> {
    let cluster = config.cluster.as_ref().filter(|_| config.listeners.len() > 1)?;
    Some(&cluster.inter_broker_listener)
}

fn listener_limit(settings: &Settings, listener: &str, name: &str) -> Option<u32> {
    let key = format!("{}{name}", listener_prefix(listener));
    let overrides = settings.overrides();
    let dynamic = overrides.broker.get(&key).or_else(|| overrides.default.get(&key));
    dynamic.map(String::as_str).or_else(|| settings.configured(&key))?.trim().parse().ok()
}

/// The limits of connections for single addresses and hosts.
pub(super) fn per_ip_overrides(s: &Settings, problems: &mut Vec<Problem>) -> BTreeMap<String, u32> {
    const KEY: &str = "max.connections.per.ip.overrides";
    let mut overrides = BTreeMap::new();
    let text = s.text(KEY).unwrap_or_default();
    for pair in text.split(',').map(str::trim_ascii).filter(|pair| !pair.is_empty()) {
        let parts = pair.rsplit_once(':');
        match parts.map(|(address, count)| (address.trim_ascii(), count.trim_ascii().parse())) {
            Some((address, Ok(count))) if !address.is_empty() => {
                overrides.insert(address.to_owned(), count);
            }
            _ => problems.push(Problem::new(KEY, pair, "it must have the form host:count")),
        }
    }
    overrides
}
