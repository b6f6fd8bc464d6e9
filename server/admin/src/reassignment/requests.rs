//! The requests that list, start and cancel reassignments, and that set throttles.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::CONTROLLER_TIMEOUT_MS;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::types::NodeId;
use millrace_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequestPartition, AlterPartitionReassignmentsRequestTopic,
};
use millrace_protocol::messages::elect_leaders::{ElectLeadersRequest, ElectLeadersRequestTopic};
use millrace_protocol::messages::{
    AlterPartitionReassignmentsRequest, IncrementalAlterConfigsRequest,
    ListPartitionReassignmentsRequest,
};
use millrace_protocol::{ApiKey, ErrorCode};

use crate::admin::Admin;
use crate::configs::{self, ConfigEntries, ConfigKind};
use crate::fan_out::Outcomes;

/// The settings of brokers that limit replication, for leaders and for followers.
pub const RATES: [&str; 2] =
    ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The settings of topics that name the replicas to which [`RATES`] apply.
pub const THROTTLED_REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
pub const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// A controller refuses a request that makes more than 10,000 records.
pub const BATCH_MAX: usize = 2_000;

/// A reassignment in progress.
#[derive(Clone, Debug, Default)]
pub struct Reassignment {
    /// Both the old and the new replicas.
    pub replicas: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub removing: Vec<NodeId>,
}

pub type Reassignments = BTreeMap<NamedPartition, Reassignment>;

pub fn without(ids: &[NodeId], others: &[NodeId]) -> Vec<NodeId> {
    ids.iter().copied().filter(|id| !others.contains(id)).collect()
}

impl Reassignment {
    pub fn between(origin: &[NodeId], target: &[NodeId]) -> Self {
        let removing = without(origin, target);
        Self { replicas: [target, &removing].concat(), adding: without(target, origin), removing }
    }

    pub fn origin(&self) -> Vec<NodeId> {
        without(&self.replicas, &self.adding)
    }

    pub fn target(&self) -> Vec<NodeId> {
        without(&self.replicas, &self.removing)
    }
}

/// The items of each topic for [`THROTTLED_REPLICAS`]. Any old replica may become the leader.
pub fn throttled_replicas(moves: &Reassignments) -> BTreeMap<String, [BTreeSet<String>; 2]> {
    let mut topics: BTreeMap<_, [BTreeSet<_>; 2]> = BTreeMap::new();
    for (name, reassignment) in moves {
        let lists = topics.entry(name.topic.clone()).or_default();
        for (list, ids) in lists.iter_mut().zip([&reassignment.origin(), &reassignment.adding]) {
            list.extend(ids.iter().map(|id| format!("{}:{id}", name.index)));
        }
    }
    topics
}

/// Like [`Admin::ask`], but also repeats a request that has timed out during an election. All requests here can be repeated.
pub fn ask<T>(
    admin: &mut Admin,
    mut request: impl FnMut(&mut BlockingClient) -> Result<T, RequestError>,
) -> Result<T, RequestError> {
    if admin.locator.asks_controllers() {
        return admin.ask(request);
    }
    admin.cluster.retry(|cluster| cluster.with_any_broker(&mut request))
}

pub fn list(admin: &mut Admin) -> Result<Reassignments, RequestError> {
    ask(admin, request_list)
}

pub fn request_list(client: &mut BlockingClient) -> Result<Reassignments, RequestError> {
    let request =
        ListPartitionReassignmentsRequest { timeout_ms: CONTROLLER_TIMEOUT_MS, topics: None };
    let response = client.request(&request)?;
    let message = response.error_message.as_ref();
    check_error_code("listing reassignments", response.error_code, message)?;
    let mut found = Reassignments::new();
    for topic in response.topics {
        found.extend(topic.partitions.into_iter().map(|it| {
            let (replicas, adding, removing) =
                (it.replicas, it.adding_replicas, it.removing_replicas);
            let partition = NamedPartition::new(&topic.name, it.partition_index);
            (partition, Reassignment { replicas, adding, removing })
        }));
    }
    Ok(found)
}

/// Whether the controller can refuse to change a replication factor (KIP-860).
pub fn can_keep_factor(client: &mut BlockingClient) -> Result<bool, RequestError> {
    let versions = client.api_versions()?.get(&ApiKey::AlterPartitionReassignments.code());
    Ok(versions.is_some_and(|(_, max)| *max >= 1))
}

/// Starts reassignments, or cancels those without a target. Returns the partitions that the controller has refused.
pub fn alter(
    admin: &mut Admin,
    targets: &[(&NamedPartition, Option<&[NodeId]>)],
    keeps_factor: bool,
) -> Result<BTreeMap<NamedPartition, RequestError>, RequestError> {
    let mut refused = BTreeMap::new();
    for batch in targets.chunks(BATCH_MAX) {
        let items = batch.iter().map(|(partition, target)| {
            let (partition_index, replicas) = (partition.index, target.map(<[_]>::to_vec));
            (*partition, AlterPartitionReassignmentsRequestPartition { partition_index, replicas })
        });
        let mut request = AlterPartitionReassignmentsRequest {
            timeout_ms: CONTROLLER_TIMEOUT_MS,
            allow_replication_factor_change: true,
            topics: by_topic(items, |name, partitions| AlterPartitionReassignmentsRequestTopic {
                name,
                partitions,
            }),
        };
        let topics = ask(admin, |client| {
            request.allow_replication_factor_change = !(keeps_factor && can_keep_factor(client)?);
            let response = client.request(&request)?;
            let message = response.error_message.as_ref();
            check_error_code("reassigning partitions", response.error_code, message)?;
            Ok(response.responses)
        })?;
        for topic in &topics {
            refused.extend(topic.partitions.iter().filter_map(|it| {
                let partition = NamedPartition::new(&topic.name, it.partition_index);
                let what = format!("reassigning {partition}");
                let error = check_error_code(&what, it.error_code, it.error_message.as_ref());
                Some((partition, error.err()?))
            }));
        }
    }
    Ok(refused)
}

/// Returns the partitions whose reassignments it could not cancel. One that has just ended is not among them.
pub fn cancel<'a>(
    admin: &mut Admin,
    partitions: impl IntoIterator<Item = &'a NamedPartition>,
) -> Result<BTreeMap<NamedPartition, RequestError>, RequestError> {
    let targets: Vec<_> = partitions.into_iter().map(|partition| (partition, None)).collect();
    let mut refused = alter(admin, &targets, false)?;
    refused.retain(|_, error| error.code() != Some(ErrorCode::NoReassignmentInProgress));
    Ok(refused)
}

/// The kinds of election, with the numbers of the protocol.
#[derive(Clone, Copy)]
pub enum Election {
    Preferred = 0,
    Unclean = 1,
}

/// Without `names`, the controller selects the partitions that need the election.
pub fn elect(
    admin: &mut Admin,
    kind: Election,
    names: Option<&[NamedPartition]>,
) -> Result<Outcomes<()>, RequestError> {
    let batches = names.map_or(vec![None], |all| all.chunks(BATCH_MAX).map(Some).collect());
    let (what, mut outcomes) = ("electing leaders", Outcomes::new());
    for batch in batches {
        let topic_partitions = batch.map(|names| {
            let indexes = names.iter().map(|name| (name, name.index));
            by_topic(indexes, |topic, partitions| ElectLeadersRequestTopic { topic, partitions })
        });
        let (election_type, timeout_ms) = (kind as i8, CONTROLLER_TIMEOUT_MS);
        let request = ElectLeadersRequest { election_type, topic_partitions, timeout_ms };
        let topics = ask(admin, |client| {
            let response = client.request(&request)?;
            check_error_code(what, response.error_code, None)?;
            Ok(response.replica_election_results)
        })?;
        for topic in &topics {
            outcomes.extend(topic.partition_result.iter().map(|it| {
                let outcome = check_error_code(what, it.error_code, it.error_message.as_ref());
                (NamedPartition::new(&topic.topic, it.partition_id), outcome)
            }));
        }
    }
    Ok(outcomes)
}

/// Returns how many partitions have a new leader. The others have their preferred leader already, or it is not in sync.
pub fn elect_preferred(admin: &mut Admin, names: &[NamedPartition]) -> Result<usize, RequestError> {
    Ok(elect(admin, Election::Preferred, Some(names))?.values().flatten().count())
}

/// New values of settings. `None` deletes one.
pub type Changes = Vec<(&'static str, Option<String>)>;

fn alter_configs(
    client: &mut BlockingClient,
    kind: ConfigKind,
    changes: &[(String, Changes)],
) -> Result<(), RequestError> {
    let resources =
        changes.iter().map(|(name, changes)| configs::changed_resource(kind, name, changes));
    let request =
        IncrementalAlterConfigsRequest { resources: resources.collect(), validate_only: false };
    let responses = client.request(&request)?.responses;
    responses.iter().filter(|it| !is_deleted(it.error_code)).try_for_each(|it| {
        let what = format!("changing the throttle of `{}`", it.resource_name);
        check_error_code(&what, it.error_code, it.error_message.as_ref())
    })
}

/// A topic that was deleted has no throttle to change.
fn is_deleted(error_code: i16) -> bool {
    error_code == ErrorCode::UnknownTopicOrPartition.code()
}

pub fn change_topics(admin: &mut Admin, changes: &[(String, Changes)]) -> Result<(), RequestError> {
    changes
        .chunks(BATCH_MAX)
        .try_for_each(|batch| ask(admin, |client| alter_configs(client, ConfigKind::Topic, batch)))
}

pub fn change_broker(admin: &mut Admin, id: NodeId, changes: Changes) -> Result<(), RequestError> {
    let changes = [(id.to_string(), changes)];
    let request = |client: &mut BlockingClient| alter_configs(client, ConfigKind::Broker, &changes);
    if admin.locator.asks_controllers() { admin.ask(request) } else { admin.ask_node(id, request) }
}

/// The settings `keys` of each resource, with their synonyms.
pub fn describe_configs(
    client: &mut BlockingClient,
    kind: ConfigKind,
    names: &[String],
    keys: &[&str],
) -> Result<BTreeMap<String, ConfigEntries>, RequestError> {
    let mut found = BTreeMap::new();
    for batch in names.chunks(BATCH_MAX) {
        found.extend(configs::describe(client, kind, batch, Some(keys), true)?);
    }
    Ok(found)
}
