//! The conditions of a move of the quorum, which are checked before anything is changed.

use std::collections::{BTreeMap, BTreeSet};

use millrace_admin::quorum::{ClusterNodes, Quorum, describe_cluster, product, show_address};
use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_engine::log::file_names::METADATA_TOPIC;
use millrace_formats::record::control::{Voter, VoterEndpoint, VoterKey};
use millrace_formats::types::NodeId;
use millrace_metadata::MetadataImage;
use millrace_metadata::features::KRAFT_VERSION;
use millrace_offline::hand_over::Product;
use millrace_protocol::messages::begin_quorum_epoch::{
    BeginQuorumEpochRequest, BeginQuorumEpochRequestLeaderEndpoint,
    BeginQuorumEpochRequestPartition, BeginQuorumEpochRequestTopic,
};
use millrace_protocol::messages::vote::{VoteRequestPartition, VoteRequestTopic};
use millrace_protocol::messages::{ApiVersionsRequest, DescribeAclsRequest, VoteRequest};
use millrace_protocol::{ApiKey, ErrorCode};

use super::requests;
use crate::commands::storage::release::{DYNAMIC_QUORUM_LEVEL, name_of};
use crate::commands::storage::voters::{endpoint, voter};

/// The first version of ApiVersions that lists all features.
const API_VERSIONS_VERSION: i16 = 4;
/// The first version of Vote with pre-votes, which change nothing.
const VOTE_VERSION: i16 = 2;
const NOT_FOLLOWING: &str = "does not follow the log, or has not caught up: its controller.quorum.bootstrap.servers must reach the current controllers";
/// Matches any value in a filter for ACLs.
const ANY: i8 = 1;

/// An item of `--to`.
pub(super) struct TargetAddress {
    pub id: Option<NodeId>,
    pub address: String,
}

/// The result of the checks.
#[derive(Default)]
pub(super) struct Findings {
    /// The conditions that are not met, with their remedies.
    pub problems: Vec<String>,
    pub targets: Vec<Voter>,
    /// What the voters and the targets run.
    pub products: BTreeMap<NodeId, Product>,
}

/// A move, and the state in which it begins.
pub(super) struct Conditions<'a> {
    pub goal: Product,
    pub quorum: &'a Quorum,
    pub image: &'a MetadataImage,
}

/// What a target says about itself.
struct Probe {
    product: Product,
    nodes: ClusterNodes,
    /// The node id, if it runs Kafka and follows the log.
    kafka_id: Option<NodeId>,
    features: BTreeMap<String, (i16, i16)>,
    /// Whether the cluster has ACLs that it would not enforce.
    ignores_acls: bool,
}

impl Conditions<'_> {
    pub fn check(&self, cluster: &mut Cluster, targets: &[TargetAddress]) -> Findings {
        let mut found = Findings::default();
        self.check_voters(cluster, &mut found);
        for target in targets {
            let probe = cluster.with_broker(&target.address, |client| self.probe(client));
            let probe = probe.map_err(|error| format!("cannot be asked: {error}"));
            let checked = probe.and_then(|probe| self.check_target(target, &probe, &mut found));
            found.problems.extend(checked.err().map(|text| format!("{} {text}", target.address)));
        }
        if self.quorum.product != self.goal {
            self.check_metadata(&mut found.problems);
        }
        if self.image.features.kraft_version() == 0 {
            let validate = |client: &mut _| requests::raise_kraft_version(client, true);
            let refusal = cluster.with_broker(&self.quorum.address, validate).err();
            let remedy = "a static quorum needs controllers of Kafka 4.1 or later; replace older ones in place, as docs/operate/migration.md describes";
            found.problems.extend(refusal.map(|error| format!("{error} ({remedy})")));
        }
        found
    }

    fn check_voters(&self, cluster: &mut Cluster, found: &mut Findings) {
        for replica in &self.quorum.log.current_voters {
            let id = replica.replica_id;
            let recorded = self.quorum.endpoints.get(&id).and_then(|all| all.first());
            let recorded = recorded.map(|it| show_address(&it.host, it.port));
            let address = match id == self.quorum.log.leader_id {
                true => Some(self.quorum.address.clone()),
                false => self.quorum.cluster.addresses.get(&id).cloned().or(recorded),
            };
            let reason = match address.map(|address| cluster.with_broker(&address, product)) {
                Some(Ok(product)) => {
                    found.products.insert(id, product);
                    if id == self.quorum.log.leader_id || self.quorum.is_in_sync(replica) {
                        continue;
                    }
                    "it is not caught up".to_owned()
                }
                Some(Err(error)) => error.to_string(),
                None => "it has no address".to_owned(),
            };
            found.problems.push(format!("voter {id} must be running, or be removed: {reason}"));
        }
    }

    fn probe(&self, client: &mut BlockingClient) -> Result<Probe, RequestError> {
        let request = ApiVersionsRequest {
            client_software_name: "millrace-tools".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let nodes = describe_cluster(client, true)?;
        let versions = client.send_and_receive(API_VERSIONS_VERSION, &request)?;
        check_error_code("asking for features", versions.error_code, None)?;
        let features = versions.supported_features.iter();
        let features = features.map(|it| (it.name.to_string(), (it.min_version, it.max_version)));
        let filter = DescribeAclsRequest {
            resource_type_filter: ANY,
            pattern_type_filter: ANY,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let ignores_acls = !self.image.access.acls.is_empty()
            && client.request(&filter)?.error_code == ErrorCode::SecurityDisabled.code();
        let product = product(client)?;
        let is_kafka = product == Product::Kafka && nodes.id == self.quorum.cluster.id;
        let kafka_id = if is_kafka { self.identify_kafka(client)? } else { None };
        Ok(Probe { product, nodes, kafka_id, features: features.collect(), ignores_acls })
    }

    /// Kafka's controllers cannot register while millrace leads, and never name their id. But they reject a request that is meant for
    /// another replica.
    fn identify_kafka(&self, client: &mut BlockingClient) -> Result<Option<NodeId>, RequestError> {
        let log = &self.quorum.log;
        let versions = client.api_versions()?.get(&ApiKey::Vote.code());
        let has_pre_votes = versions.is_some_and(|(_, max)| *max >= VOTE_VERSION);
        let accepts = if has_pre_votes { Self::accepts_pre_vote } else { Self::accepts_leader };
        for replica in log.current_voters.iter().chain(&log.observers) {
            if accepts(
                self,
                client,
                VoterKey { id: replica.replica_id, directory_id: replica.replica_directory_id },
            )? {
                return Ok(Some(replica.replica_id));
            }
        }
        Ok(None)
    }

    fn accepts_pre_vote(
        &self,
        client: &mut BlockingClient,
        key: VoterKey,
    ) -> Result<bool, RequestError> {
        let partitions = vec![VoteRequestPartition {
            replica_epoch: self.quorum.log.leader_epoch,
            replica_id: self.quorum.log.leader_id,
            voter_directory_id: key.directory_id,
            pre_vote: true,
            ..Default::default()
        }];
        let request = VoteRequest {
            cluster_id: Some(self.quorum.cluster.id.as_str().into()),
            voter_id: key.id,
            topics: vec![VoteRequestTopic { topic_name: METADATA_TOPIC.into(), partitions }],
        };
        let response = client.send_and_receive(VOTE_VERSION, &request)?;
        check_error_code("asking for its node id", response.error_code, None)?;
        Ok(response.topics.iter().flat_map(|it| &it.partitions).any(|it| it.error_code == 0))
    }

    /// Kafka 3.9 has no pre-votes, so this tells it who leads the current epoch, which it knows already.
    fn accepts_leader(
        &self,
        client: &mut BlockingClient,
        key: VoterKey,
    ) -> Result<bool, RequestError> {
        let partitions = vec![BeginQuorumEpochRequestPartition {
            leader_id: self.quorum.log.leader_id,
            leader_epoch: self.quorum.log.leader_epoch,
            voter_directory_id: key.directory_id,
            ..Default::default()
        }];
        let endpoints = self.quorum.endpoints.get(&self.quorum.log.leader_id).into_iter().flatten();
        let endpoints = endpoints.map(|it| BeginQuorumEpochRequestLeaderEndpoint {
            name: it.name.as_str().into(),
            host: it.host.as_str().into(),
            port: it.port,
        });
        let response = client.request(&BeginQuorumEpochRequest {
            cluster_id: Some(self.quorum.cluster.id.as_str().into()),
            voter_id: key.id,
            topics: vec![BeginQuorumEpochRequestTopic {
                topic_name: METADATA_TOPIC.into(),
                partitions,
            }],
            leader_endpoints: endpoints.collect(),
        })?;
        check_error_code("asking for its node id", response.error_code, None)?;
        Ok(response.topics.iter().flat_map(|it| &it.partitions).any(|it| it.error_code == 0))
    }

    /// The error continues a sentence that begins with the address.
    fn check_target(
        &self,
        target: &TargetAddress,
        probe: &Probe,
        found: &mut Findings,
    ) -> Result<(), String> {
        if probe.product != self.goal {
            return Err(format!("runs {}, but must run {}", probe.product, self.goal));
        }
        let (own, expected) = (&probe.nodes.id, &self.quorum.cluster.id);
        if own != expected {
            return Err(format!("belongs to cluster {own}, not to {expected}"));
        }
        for (name, level) in self.image.features.iter().chain([(KRAFT_VERSION, 1)]) {
            let (min, max) = probe.features.get(name).copied().unwrap_or_default();
            if !(min..=max).contains(&level) {
                return Err(format!(
                    "does not support {name}={level}: use a newer release, or lower the level"
                ));
            }
        }
        if probe.ignores_acls {
            return Err("would not enforce the cluster's ACLs: set authorizer.class.name".into());
        }
        let id = self.node_id(target, probe)?;
        let is_other_voter = found.products.get(&id).is_some_and(|it| *it != self.goal);
        if is_other_voter || found.targets.iter().any(|other| other.key.id == id) {
            return Err(format!("has node id {id}, like another controller: change node.id"));
        }
        let key = self.replica_key(id)?;
        found.targets.push(voter(key, self.endpoints(id, &target.address)?));
        found.products.insert(id, self.goal);
        Ok(())
    }

    fn node_id(&self, target: &TargetAddress, probe: &Probe) -> Result<NodeId, String> {
        let registered = probe.nodes.addresses.iter().chain(&self.quorum.cluster.addresses);
        let mut ids: BTreeSet<_> =
            registered.filter(|(_, it)| **it == target.address).map(|(id, _)| *id).collect();
        if probe.product == Product::Kafka {
            ids = [probe.kafka_id.ok_or(NOT_FOLLOWING)?].into();
        } else if ids.len() > 1 {
            // Registrations outlive their controllers.
            ids.retain(|id| self.replica_key(*id).is_ok());
        }
        match (target.id, ids.first()) {
            (Some(id), _) if ids.is_empty() || ids.contains(&id) => Ok(id),
            (Some(id), Some(other)) => Err(format!("is controller {other}, not {id}")),
            (None, Some(id)) if ids.len() == 1 => Ok(*id),
            _ => {
                Err("is not the advertised address of a controller: use that, or ID@HOST:PORT"
                    .into())
            }
        }
    }

    fn replica_key(&self, id: NodeId) -> Result<VoterKey, String> {
        let log = &self.quorum.log;
        if let Some(voter) = log.current_voters.iter().find(|it| it.replica_id == id) {
            return Ok(VoterKey { id, directory_id: voter.replica_directory_id });
        }
        let observers = log.observers.iter().filter(|it| it.replica_id == id);
        let in_sync = observers.filter(|it| self.quorum.is_in_sync(it));
        let mut dirs: Vec<_> = in_sync.map(|it| it.replica_directory_id).collect();
        dirs.retain(|dir| !dir.is_zero());
        match dirs[..] {
            [directory_id] => Ok(VoterKey { id, directory_id }),
            [] => Err(format!("(node {id}) {NOT_FOLLOWING}")),
            _ => Err(format!("has node id {id}, like another running node: change node.id")),
        }
    }

    /// The registered listeners of a target, or else its address under the name of the leader's listener.
    fn endpoints(&self, id: NodeId, address: &str) -> Result<Vec<VoterEndpoint>, String> {
        let of_leader = self.quorum.endpoints.get(&self.quorum.log.leader_id);
        let of_leader = of_leader.map_or(&[][..], Vec::as_slice);
        let registered = self.image.cluster.controllers.get(&id).into_iter();
        let registered: Vec<_> = registered
            .flat_map(|controller| &controller.end_points)
            .map(|it| VoterEndpoint {
                name: it.name.to_string(),
                host: it.host.to_string(),
                port: it.port,
            })
            .collect();
        if registered.iter().any(|it| show_address(&it.host, it.port) == address) {
            if !registered.iter().any(|own| of_leader.iter().any(|it| it.name == own.name)) {
                return Err(
                    "lacks the listener of the voters: check controller.listener.names".into()
                );
            }
            return Ok(registered);
        }
        let is_asked = |it: &&VoterEndpoint| show_address(&it.host, it.port) == self.quorum.address;
        let listener = of_leader.iter().find(is_asked).or(of_leader.first());
        let endpoint = listener.and_then(|it| endpoint(&it.name, address));
        endpoint.map(|it| vec![it]).ok_or_else(|| "has no known listener name".into())
    }

    fn check_metadata(&self, problems: &mut Vec<String>) {
        let image = self.image;
        let level = image.features.metadata_version();
        if level < DYNAMIC_QUORUM_LEVEL {
            problems.push(format!(
                "metadata.version is {}, but changes of voters need {}: raise it with kafka-features upgrade",
                name_of(level),
                name_of(DYNAMIC_QUORUM_LEVEL)
            ));
        }
        for broker in image.cluster.brokers.values() {
            let mut ranges = broker.features.iter().filter(|it| it.name == *KRAFT_VERSION);
            if image.features.kraft_version() == 0 && ranges.all(|it| it.max_supported_version < 1)
            {
                problems.push(format!(
                    "broker {} does not support kraft.version 1: upgrade or unregister it",
                    broker.id
                ));
            }
        }
    }
}
