//! Judges whether a configuration for ZooKeeper is that of a single broker.
//!
//! Without ZooKeeper, the brokers of a cluster cannot find each other, and each would become a single node with data of its own. No
//! setting tells how many there are. So a broker is refused if its id, its name or its replication suggests that there are others.

use super::BrokerConfig;
use super::broker_config::REPLICA_COUNTS;
use super::controller::Mode;
use super::listeners::parse_address;

const CONNECT: &str = "zookeeper.connect";
const OFFSETS_REPLICAS: &str = "offsets.topic.replication.factor";
const DEFAULT_PORT: u16 = 9092;

/// The addresses of ZooKeeper, if this single node was configured to use it.
pub fn servers(config: &BrokerConfig) -> Option<&str> {
    let s = &config.settings;
    let connect = s.configured(CONNECT).filter(|text| !text.trim_ascii().is_empty())?;
    let servers = connect.split('/').next().unwrap_or(connect).trim_matches([',', ' ']);
    (!s.is_explicit("process.roles") && Mode::of(s) == Mode::Single).then_some(servers)
}

/// Why this single node may be one of several brokers that share a ZooKeeper.
pub fn sign_of_cluster(config: &BrokerConfig) -> Option<String> {
    let s = &config.settings;
    let servers = servers(config)?;
    let mut counts = REPLICA_COUNTS.into_iter();
    if let Some(key) = counts.find(|key| s.is_explicit(key) && s.integer(key) > 1) {
        return Some(format!("{key} is {}", s.integer(key)));
    }
    if servers.contains(',') && !(s.is_explicit(OFFSETS_REPLICAS) && s.is_explicit("broker.id")) {
        return Some("it names several servers".to_owned());
    }
    let is_local = parse_address(servers).is_some_and(|address| address.is_loopback());
    let binds_default = config.listeners.iter().any(|it| it.bind.port == DEFAULT_PORT);
    let advertised = || config.listeners.iter().filter_map(|it| it.advertised.as_ref());
    let advertises_default = advertised().any(|it| it.is_loopback() && it.port == DEFAULT_PORT);
    // Brokers on one machine have ports in a row, and those on several have numbers in their names.
    let has_first_port = advertised().any(|it| it.port % 10_000 == DEFAULT_PORT);
    let number = advertised().find_map(|it| host_number(&it.host));
    let has_own_address = s.is_explicit("advertised.listeners") && has_first_port;
    // ZooKeeper assigns an id to a broker that has none, or -1.
    match Some(s.integer("broker.id")).filter(|id| *id >= 0 && s.is_explicit("broker.id")) {
        // Brokers that share a local ZooKeeper also share the ports of its machine.
        Some(0 | 1) if is_local && binds_default => None,
        Some(0 | 1) if is_local => Some(format!("no listener has port {DEFAULT_PORT}")),
        Some(0) if has_own_address && number.is_none() => None,
        Some(1) => None,
        Some(id) => Some(format!("broker.id is {id}")),
        None if is_local || advertises_default => None,
        None if !has_first_port => {
            Some(format!("broker.id is not set, and port {DEFAULT_PORT} is not advertised"))
        }
        None => number.filter(|it| *it != 1).map(|it| format!("the host name has the number {it}")),
    }
}

/// The number in a name such as `kafka-2.example`. IP addresses and the names that Docker generates have none.
fn host_number(host: &str) -> Option<u32> {
    let label = host.split('.').next()?;
    let stem = label.trim_end_matches(|c: char| c.is_ascii_digit());
    let is_word = stem.contains(|c: char| !c.is_ascii_hexdigit() && c != ':');
    label[stem.len()..].parse().ok().filter(|_| is_word)
}
