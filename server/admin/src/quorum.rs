//! Finds the leader of the quorum, and what it knows about the replicas of its log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::error_code::is_retriable;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::record::control::VoterEndpoint;
use millrace_formats::types::NodeId;
use millrace_protocol::messages::describe_quorum::{
    DescribeQuorumRequestPartition, DescribeQuorumRequestTopic, DescribeQuorumResponseListener,
    DescribeQuorumResponsePartition, DescribeQuorumResponseReplica,
};
use millrace_protocol::messages::{DescribeClusterRequest, DescribeQuorumRequest};
use millrace_protocol::{ApiKey, ErrorCode};

const METADATA_TOPIC: &str = "__cluster_metadata";
/// A replica is in sync if it has had the whole log within this time.
const LAG_MS_MAX: i64 = 5_000;
/// The number of addresses that are tried.
const ADDRESSES_MAX: usize = 100;

pub type Replica = DescribeQuorumResponseReplica;

/// The program that a controller runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Product {
    /// Apache Kafka.
    Kafka,
    /// millrace.
    Millrace,
}

impl fmt::Display for Product {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kafka => "Apache Kafka",
            Self::Millrace => "millrace",
        })
    }
}

/// The quorum as its leader describes it.
pub struct Quorum {
    /// The address of the leader, or of a broker that forwards to it.
    pub address: String,
    pub product: Product,
    pub cluster: ClusterNodes,
    pub log: DescribeQuorumResponsePartition,
    /// The listeners of the voters.
    pub endpoints: BTreeMap<NodeId, Vec<VoterEndpoint>>,
}

impl Quorum {
    /// Whether a replica is alive and caught up, by the clock of the leader.
    pub fn is_in_sync(&self, replica: &Replica) -> bool {
        let all = self.log.current_voters.iter().chain(&self.log.observers);
        let now = all.map(|it| it.last_fetch_timestamp).max().unwrap_or_default();
        let is_recent = |time: i64| time >= 0 && now.saturating_sub(time) <= LAG_MS_MAX;
        let has_log = replica.log_end_offset >= self.log.high_watermark
            || is_recent(replica.last_caught_up_timestamp);
        is_recent(replica.last_fetch_timestamp) && has_log
    }
}

/// The times of each voter's last fetch in successive descriptions of the quorum by one leader.
#[derive(Default)]
pub struct Fetches(BTreeMap<NodeId, BTreeSet<i64>>);

impl Fetches {
    /// Our controllers compute the time from two clocks, so that of the same fetch varies.
    const JITTER_MS: u64 = 10;

    pub fn note(&mut self, voters: &[Replica]) {
        for voter in voters {
            let times = self.0.entry(voter.replica_id).or_default();
            if times.iter().all(|it| it.abs_diff(voter.last_fetch_timestamp) > Self::JITTER_MS) {
                times.insert(voter.last_fetch_timestamp);
            }
        }
    }

    /// The time has to change twice, because Kafka also advances it when it completes the waiting fetch of a voter that has died.
    pub fn is_alive(&self, voter: NodeId) -> bool {
        self.0.get(&voter).is_some_and(|times| times.len() > 2)
    }
}

/// The response to DescribeCluster.
pub struct ClusterNodes {
    pub id: String,
    pub controller_id: NodeId,
    /// The addresses of the registered nodes, on the listener that was asked.
    pub addresses: BTreeMap<NodeId, String>,
}

pub fn show_address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub fn show_endpoint(endpoint: &VoterEndpoint) -> String {
    format!("{}://{}", endpoint.name, show_address(&endpoint.host, endpoint.port))
}

pub fn product(client: &mut BlockingClient) -> Result<Product, RequestError> {
    let is_ours = client.api_versions()?.contains_key(&ApiKey::MillraceQuorum.code());
    Ok(if is_ours { Product::Millrace } else { Product::Kafka })
}

pub fn describe_cluster(
    client: &mut BlockingClient,
    is_controller: bool,
) -> Result<ClusterNodes, RequestError> {
    let endpoint_type = if is_controller { 2 } else { 1 };
    let response =
        client.request(&DescribeClusterRequest { endpoint_type, ..Default::default() })?;
    let what = format!("describing the cluster at {}", client.address());
    check_error_code(&what, response.error_code, response.error_message.as_ref())?;
    if response.cluster_id.is_empty() {
        return Err(RequestError::from_code(what, ErrorCode::LeaderNotAvailable));
    }
    let addresses = response.brokers.iter().filter_map(|node| {
        Some((node.broker_id, show_address(&node.host, node.port.try_into().ok()?)))
    });
    Ok(ClusterNodes {
        id: response.cluster_id.to_string(),
        controller_id: response.controller_id,
        addresses: addresses.collect(),
    })
}

fn describe_quorum(
    client: &mut BlockingClient,
    cluster: ClusterNodes,
) -> Result<Quorum, RequestError> {
    let partitions = vec![DescribeQuorumRequestPartition::default()];
    let topic = DescribeQuorumRequestTopic { topic_name: METADATA_TOPIC.into(), partitions };
    let response = client.request(&DescribeQuorumRequest { topics: vec![topic] })?;
    let address = client.address().to_owned();
    let what = format!("describing the quorum at {address}");
    check_error_code(&what, response.error_code, response.error_message.as_ref())?;
    let Some(log) = response.topics.into_iter().flat_map(|topic| topic.partitions).next() else {
        return Err(RequestError::from_code(what, ErrorCode::UnknownServerError));
    };
    check_error_code(&what, log.error_code, log.error_message.as_ref())?;
    let endpoint = |it: &DescribeQuorumResponseListener| VoterEndpoint {
        name: it.name.to_string(),
        host: it.host.to_string(),
        port: it.port,
    };
    let nodes = response.nodes.iter();
    let endpoints = nodes.map(|it| (it.node_id, it.listeners.iter().map(endpoint).collect()));
    Ok(Quorum { address, product: product(client)?, cluster, log, endpoints: endpoints.collect() })
}

/// Remembers where the leader may be.
pub struct Locator {
    /// The last leader is first.
    addresses: Vec<String>,
    asks_controllers: bool,
    /// That of the first node that has answered. A registered address may belong to another cluster by now.
    cluster_id: Option<String>,
}

impl Locator {
    pub const fn new(addresses: Vec<String>, asks_controllers: bool) -> Self {
        Self { addresses, asks_controllers, cluster_id: None }
    }

    pub fn add_address(&mut self, address: &str) {
        if self.addresses.len() < ADDRESSES_MAX && self.addresses.iter().all(|it| it != address) {
            self.addresses.push(address.to_owned());
        }
    }

    pub const fn asks_controllers(&self) -> bool {
        self.asks_controllers
    }

    /// The cluster to which the bootstrap addresses belong.
    pub fn find_nodes(&mut self, cluster: &mut Cluster) -> Result<ClusterNodes, RequestError> {
        self.try_each(cluster, |_, nodes| Ok(nodes))
    }

    /// Asks each known node once.
    pub fn find_leader(&mut self, cluster: &mut Cluster) -> Result<Quorum, RequestError> {
        self.try_each(cluster, describe_quorum)
    }

    fn try_each<T>(
        &mut self,
        cluster: &mut Cluster,
        mut request: impl FnMut(&mut BlockingClient, ClusterNodes) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let mut errors = Vec::new();
        while let Some(address) = self.addresses.get(errors.len()).cloned() {
            let position = errors.len();
            let result = cluster.with_broker(&address, |client| {
                let nodes = describe_cluster(client, self.asks_controllers)?;
                if *self.cluster_id.get_or_insert_with(|| nodes.id.clone()) != nodes.id {
                    let what = format!("describing the cluster at {address}");
                    return Err(RequestError::from_code(what, ErrorCode::InconsistentClusterId));
                }
                if self.asks_controllers {
                    let leader = nodes.addresses.get(&nodes.controller_id);
                    let all = leader.into_iter().chain(nodes.addresses.values());
                    all.for_each(|address| self.add_address(address));
                }
                request(client, nodes)
            });
            match result {
                Ok(found) => {
                    self.addresses.swap(0, position);
                    return Ok(found);
                }
                Err(error) => errors.push(error),
            }
        }
        // A node that knows no leader says more than a refusal, and that more than a node that is down.
        let rank = |error: &RequestError| match error.code() {
            Some(code) if is_retriable(code.code()) => 0,
            _ => 1 + u8::from(error.is_connection_error()),
        };
        let none =
            || RequestError::from_code("finding the leader".into(), ErrorCode::NotController);
        Err(errors.into_iter().min_by_key(rank).unwrap_or_else(none))
    }

    /// Sends a request to the leader, and repeats it while the leader is unknown or busy.
    pub fn change(
        &mut self,
        cluster: &mut Cluster,
        request: impl Fn(&mut BlockingClient) -> Result<(), RequestError>,
    ) -> Result<(), RequestError> {
        cluster.retry(|cluster| {
            let leader = self.find_leader(cluster)?.address;
            cluster.with_broker(&leader, &request)
        })
    }
}
