//! `kafka-topics --describe`.

use std::collections::BTreeMap;
use std::io::{self, Write};

use clap::Args;
use millrace_admin::reassignment::requests::{self, Reassignment, Reassignments};
use millrace_client::admin::ConfigResource;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_formats::text::escape::escape;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_configs::DescribeConfigsResponseConfig;
use millrace_protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsRequestCursor,
    DescribeTopicPartitionsRequestTopic, DescribeTopicPartitionsResponsePartition,
};
use millrace_protocol::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use serde_json::{Value, json};

use super::TopicsArgs;
use crate::commands::error::CommandError;
use crate::output::Output;

/// The source of a setting that neither the topic nor the broker overrides.
const DEFAULT_CONFIG: i8 = 5;

type PartitionStates = BTreeMap<NamedPartition, DescribeTopicPartitionsResponsePartition>;

#[derive(Args)]
#[group(conflicts_with_all = ["list", "create", "alter", "delete"])]
pub(super) struct FilterArgs {
    /// Describe only partitions with replicas that are not in sync.
    #[arg(long, conflicts_with = "topics_with_overrides")]
    under_replicated_partitions: bool,
    /// Describe only partitions without a leader.
    #[arg(long, conflicts_with = "topics_with_overrides")]
    unavailable_partitions: bool,
    /// Describe only partitions with fewer in-sync replicas than min.insync.replicas.
    #[arg(long, conflicts_with = "topics_with_overrides")]
    under_min_isr_partitions: bool,
    /// Describe only partitions with exactly min.insync.replicas in-sync replicas.
    #[arg(long, conflicts_with = "topics_with_overrides")]
    at_min_isr_partitions: bool,
    /// Describe only topics with settings other than the defaults, without their partitions.
    #[arg(long)]
    topics_with_overrides: bool,
}

impl FilterArgs {
    const fn selects_partitions(&self) -> bool {
        self.under_replicated_partitions
            || self.unavailable_partitions
            || self.under_min_isr_partitions
            || self.at_min_isr_partitions
    }

    fn shows(&self, partition: &PartitionDescription<'_>, in_sync_min: usize) -> bool {
        let in_sync = partition.metadata.isr_nodes.len();
        !(self.selects_partitions() || self.topics_with_overrides)
            || self.under_replicated_partitions && in_sync < partition.replication_factor()
            || self.unavailable_partitions && !partition.has_leader
            || self.under_min_isr_partitions && (!partition.has_leader || in_sync < in_sync_min)
            || self.at_min_isr_partitions && in_sync == in_sync_min
    }
}

struct PartitionDescription<'a> {
    metadata: &'a MetadataResponsePartition,
    has_leader: bool,
    state: Option<&'a DescribeTopicPartitionsResponsePartition>,
    reassignment: Option<&'a Reassignment>,
}

impl PartitionDescription<'_> {
    /// Replicas that a reassignment is adding do not count.
    fn replication_factor(&self) -> usize {
        let replicas = &self.metadata.replica_nodes;
        let running = self.reassignment.filter(|moving| {
            moving.adding.iter().chain(&moving.removing).any(|id| replicas.contains(id))
        });
        running.map_or(replicas.len(), |moving| {
            moving.replicas.len().saturating_sub(moving.adding.len())
        })
    }

    fn to_json(&self) -> Value {
        json!({
            "partition": self.metadata.partition_index,
            "leader": self.has_leader.then_some(self.metadata.leader_id),
            "replicas": self.metadata.replica_nodes,
            "isr": self.metadata.isr_nodes,
            "adding_replicas": self.reassignment.map_or(&[][..], |it| &it.adding),
            "removing_replicas": self.reassignment.map_or(&[][..], |it| &it.removing),
            "elr": self.state.and_then(|it| it.eligible_leader_replicas.as_ref()),
            "last_known_elr": self.state.and_then(|it| it.last_known_elr.as_ref()),
        })
    }

    fn print(&self, topic: &str, out: &mut Output<'_>) -> io::Result<()> {
        let ids = |ids: &Vec<i32>| ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        let MetadataResponsePartition {
            partition_index, leader_id, replica_nodes, isr_nodes, ..
        } = self.metadata;
        let leader = if self.has_leader { leader_id.to_string() } else { "none".into() };
        write!(out, "\tTopic: {topic}\tPartition: {partition_index}\tLeader: {leader}")?;
        write!(out, "\tReplicas: {}\tIsr: {}", ids(replica_nodes), ids(isr_nodes))?;
        if let Some(moving) = self.reassignment {
            let (adding, removing) = (ids(&moving.adding), ids(&moving.removing));
            write!(out, "\tAdding Replicas: {adding}\tRemoving Replicas: {removing}")?;
        }
        let lists = [
            self.state.and_then(|state| state.eligible_leader_replicas.as_ref()),
            self.state.and_then(|state| state.last_known_elr.as_ref()),
        ];
        let [eligible, last_known] = lists.map(|list| list.map_or("N/A".into(), ids));
        writeln!(out, "\tElr: {eligible}\tLastKnownElr: {last_known}")
    }
}

/// The metadata of `cluster` contains `topics`.
pub(super) fn print(
    args: &TopicsArgs,
    cluster: &mut Cluster,
    topics: &[String],
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    out.set("topics", json!([]));
    if topics.is_empty() {
        return Ok(());
    }
    let metadata = cluster.last_metadata().clone();
    let resources: Vec<_> = topics.iter().map(|name| ConfigResource::Topic(name)).collect();
    let configs = cluster
        .retry(|cluster| cluster.with_any_broker(|client| client.config_entries(&resources)))?;
    // Kafka's tool does not ask for eligible leader replicas if it has an id.
    let named = if args.topic_id.is_some() { &[] } else { topics };
    let states = cluster.retry(|cluster| {
        cluster.with_any_broker(|client| {
            partition_states(client, named, args.partition_size_limit_per_response)
        })
    })?;
    let mut moving = Reassignments::new();
    cluster.retry_with_controller(|client| reassignments(client).map(|found| moving = found))?;
    for name in topics {
        let topic = metadata.topic(name)?;
        let entries = configs.get(name).map(Vec::as_slice).unwrap_or_default();
        let partitions = topic.partitions.iter().map(|partition| {
            let key = NamedPartition::new(name, partition.partition_index);
            let has_leader = metadata.node(partition.leader_id).is_some();
            PartitionDescription {
                metadata: partition,
                has_leader,
                state: states.get(&key),
                reassignment: moving.get(&key),
            }
        });
        print_topic(&args.filter, topic, entries, partitions.collect(), out)?;
    }
    Ok(())
}

fn print_topic(
    filter: &FilterArgs,
    topic: &MetadataResponseTopic,
    entries: &[DescribeConfigsResponseConfig],
    mut partitions: Vec<PartitionDescription<'_>>,
    out: &mut Output<'_>,
) -> io::Result<()> {
    let (name, overrides) = (topic.name.as_deref().unwrap_or_default(), overrides(entries));
    let replicas = partitions.first().map_or(0, PartitionDescription::replication_factor);
    let count = partitions.len();
    let in_sync_min = entries.iter().find(|entry| entry.name == "min.insync.replicas");
    let in_sync_min = in_sync_min.and_then(|entry| entry.value.as_ref()?.parse().ok()).unwrap_or(1);
    partitions.retain(|partition| filter.shows(partition, in_sync_min));
    let has_header =
        !(filter.selects_partitions() || filter.topics_with_overrides && overrides.is_empty());
    if out.is_json() && (has_header || !partitions.is_empty()) {
        let described = json!({
            "name": name,
            "topic_id": (!topic.topic_id.is_zero()).then(|| topic.topic_id.to_string()),
            "partition_count": count,
            "replication_factor": replicas,
            "configs": overrides.iter().copied().collect::<BTreeMap<_, _>>(),
            "partitions": partitions.iter().map(PartitionDescription::to_json).collect::<Value>(),
        });
        out.push("topics", described);
    }
    let name = escape(name);
    if has_header {
        write!(out, "Topic: {name}")?;
        if !topic.topic_id.is_zero() {
            write!(out, "\tTopicId: {}", topic.topic_id)?;
        }
        let pairs =
            overrides.iter().map(|(key, value)| format!("{key}={}", value.unwrap_or("null")));
        let configs = pairs.collect::<Vec<_>>().join(",");
        let configs = escape(&configs);
        writeln!(
            out,
            "\tPartitionCount: {count}\tReplicationFactor: {replicas}\tConfigs: {configs}"
        )?;
    }
    partitions.iter().try_for_each(|partition| partition.print(&name, out))
}

/// The settings that differ from the defaults. Scripts compare the whole list, so it has Kafka's order, which is that of a
/// `java.util.HashMap` with all settings.
fn overrides(entries: &[DescribeConfigsResponseConfig]) -> Vec<(&str, Option<&str>)> {
    let buckets = (entries.len() * 4).div_ceil(3).next_power_of_two().max(16);
    let mut changed: Vec<_> =
        entries.iter().filter(|entry| entry.config_source != DEFAULT_CONFIG).collect();
    changed.sort_by_key(|entry| {
        let hash = entry
            .name
            .encode_utf16()
            .fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
        (hash ^ (hash >> 16)) as usize % buckets
    });
    changed.iter().map(|entry| (entry.name.as_str(), entry.value.as_deref())).collect()
}

/// Reads all pages of DescribeTopicPartitions. The result is empty if the broker does not have that API.
fn partition_states(
    client: &mut BlockingClient,
    topics: &[String],
    response_partition_limit: i32,
) -> Result<PartitionStates, RequestError> {
    let mut states = PartitionStates::new();
    let mut request = DescribeTopicPartitionsRequest {
        topics: topics
            .iter()
            .map(|name| DescribeTopicPartitionsRequestTopic { name: name.into() })
            .collect(),
        response_partition_limit,
        ..Default::default()
    };
    while !request.topics.is_empty() {
        let response = match client.request(&request) {
            Err(RequestError::Unsupported { .. }) => break,
            response => response?,
        };
        let count_before = states.len();
        for topic in response.topics {
            let name = topic.name.unwrap_or_default();
            states.extend(
                topic
                    .partitions
                    .into_iter()
                    .map(|state| (NamedPartition::new(&name, state.partition_index), state)),
            );
        }
        let Some(next) = response.next_cursor.filter(|_| states.len() > count_before) else {
            break;
        };
        request.topics.retain(|topic| topic.name.as_str() >= next.topic_name.as_str());
        request.cursor = Some(DescribeTopicPartitionsRequestCursor {
            topic_name: next.topic_name,
            partition_index: next.partition_index,
        });
    }
    Ok(states)
}

/// The result is empty if the broker does not have the API, or does not allow it.
fn reassignments(client: &mut BlockingClient) -> Result<Reassignments, RequestError> {
    requests::request_list(client).or_else(|error| {
        let refusals = [ErrorCode::UnsupportedVersion, ErrorCode::ClusterAuthorizationFailed];
        let is_refused = error.code().is_some_and(|code| refusals.contains(&code));
        let is_missing = matches!(error, RequestError::Unsupported { .. });
        if is_refused || is_missing { Ok(Reassignments::new()) } else { Err(error) }
    })
}
