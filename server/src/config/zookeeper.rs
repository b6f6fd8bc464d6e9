//! Judges whether a configuration for ZooKeeper is that of a single broker.
//!
//! Without ZooKeeper, the brokers of a cluster cannot find each other, and each would become a single node with data of its own. No
//! setting tells how many there are. So a broker must have something that only one broker of a cluster can have.

use super::BrokerConfig;
use super::broker_config::REPLICA_COUNTS;
use super::controller::Mode;
use super::listeners::parse_address;

const CONNECT: &str = "zookeeper.connect";
const DEFAULT_PORT: u16 = 9092;

/// Why this single node may be one of several brokers that share a ZooKeeper.
pub(crate) fn sign_of_cluster(config: &BrokerConfig) -> Option<String> {
    let s = &config.settings;
    let connect = s.configured(CONNECT).filter(|text| !text.trim_ascii().is_empty())?;
    if s.is_explicit("process.roles") || Mode::of(s) != Mode::Single {
        return None;
    }
    let mut counts = REPLICA_COUNTS.into_iter();
    if let Some(key) = counts.find(|key| s.is_explicit(key) && s.integer(key) > 1) {
        return Some(format!("{key} is {}", s.integer(key)));
    }
    let servers = connect.split('/').next().unwrap_or(connect).trim_matches([',', ' ']);
    if servers.contains(',') {
        return Some("it names several servers".to_owned());
    }
    let is_local = parse_address(servers).is_some_and(|address| address.is_loopback());
    let binds_default = config.listeners.iter().any(|it| it.bind.port == DEFAULT_PORT);
    let mut advertised = config.listeners.iter().filter_map(|it| it.advertised.as_ref());
    let advertises_default = advertised.any(|it| it.is_loopback() && it.port == DEFAULT_PORT);
    // ZooKeeper assigns an id to a broker that has none, or -1.
    match Some(s.integer("broker.id")).filter(|id| *id >= 0 && s.is_explicit("broker.id")) {
        // Brokers that share a local ZooKeeper also share the ports of its machine.
        Some(0 | 1) if is_local && binds_default => None,
        Some(0 | 1) if is_local => Some(format!("no listener has port {DEFAULT_PORT}")),
        Some(1) => None,
        Some(id) => Some(format!("broker.id is {id}")),
        None if is_local || advertises_default => None,
        None => Some("broker.id is not set".to_owned()),
    }
}
