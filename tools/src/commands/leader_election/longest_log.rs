//! Makes an unclean election choose the longest log among those of the latest leader epoch, as KIP-966 proposes.
//!
//! Our controllers compare the logs of our brokers themselves. Others elect the first running replica, even if it has just begun again on
//! an empty disk, and the rest then truncate their logs to match it. The order of the replicas is the only way to influence that choice.
//! The length alone would prefer a former leader's unreplicated records to those that its successor has acknowledged.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use millrace_admin::admin::Admin;
use millrace_admin::reassignment::requests;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::metadata::TopicSelection;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::RequestError;
use millrace_formats::types::NodeId;
use millrace_metadata::topics::NO_LEADER;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::list_offsets::{
    ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic,
    ListOffsetsResponsePartition,
};

use super::last_epochs::{self, Search};
use crate::commands::error::print_warning;
use crate::commands::get_offsets::LATEST;

/// The replica id for which followers report their log end offset, too.
const DEBUGGER: NodeId = -2;
/// The epoch of the record with the highest timestamp is a lower bound for the last one, and needs no permission to read.
const MAX_TIMESTAMP: i64 = -3;
const MAX_TIMESTAMP_VERSION: i16 = 7;

type Orders = BTreeMap<NamedPartition, Vec<NodeId>>;

/// Runs `elect` while the best log is the first replica of each partition without a leader. `selected` is sorted, or `None` for all.
pub(super) fn with_first<T>(
    admin: &mut Admin,
    selected: Option<&[NamedPartition]>,
    elect: impl FnOnce(&mut Admin) -> Result<T, RequestError>,
) -> Result<T, RequestError> {
    let (mut original, reordered) = plan(admin, selected)?;
    if reordered.is_empty() {
        return elect(admin);
    }
    // A reassignment in progress is continued with its target.
    let moving = requests::list(admin)?.into_iter().filter(|(key, _)| reordered.contains_key(key));
    original.extend(moving.map(|(key, reassignment)| (key, reassignment.target())));
    let result = reorder(admin, &reordered).and_then(|()| elect(admin));
    if let Err(error) = reorder(admin, &original)
        && result.is_ok()
    {
        print_warning(&format!(
            "cannot restore the order of the replicas, or continue their reassignment: {error}"
        ));
    }
    result
}

fn reorder(admin: &mut Admin, orders: &Orders) -> Result<(), RequestError> {
    let targets: Vec<_> = orders.iter().map(|(key, ids)| (key, Some(ids.as_slice()))).collect();
    requests::alter(admin, &targets, false)?.into_values().next().map_or(Ok(()), Err)
}

/// The present and the wanted order of the partitions for which they differ.
fn plan(
    admin: &mut Admin,
    selected: Option<&[NamedPartition]>,
) -> Result<(Orders, Orders), RequestError> {
    let cluster = &mut admin.cluster;
    cluster.retry(|cluster| cluster.refresh_metadata(TopicSelection::All))?;
    let metadata = cluster.last_metadata().clone();
    // Each partition with its replicas, and with those of them that can be elected.
    let mut leaderless = Vec::new();
    for (name, topic) in &metadata.topics {
        for partition in topic.partitions.iter().filter(|it| it.leader_id == NO_LEADER) {
            let key = NamedPartition::new(name, partition.partition_index);
            let mut running = partition.replica_nodes.clone();
            running.retain(|id| {
                metadata.node(*id).is_some() && !partition.offline_replicas.contains(id)
            });
            if running.len() > 1 && selected.is_none_or(|all| all.binary_search(&key).is_ok()) {
                leaderless.push((key, partition, running));
            }
        }
    }
    let mut ends = BTreeMap::new();
    for node in &metadata.nodes {
        let own = leaderless.iter().filter(|(.., running)| running.contains(&node.id));
        let own: BTreeMap<_, _> =
            own.map(|(key, partition, _)| (key, partition.leader_epoch)).collect();
        if !own.is_empty() {
            let found =
                cluster.retry(|it| it.with_broker(&node.address, |it| log_ends(it, &own)))?;
            ends.insert(node.id, found);
        }
    }
    let (mut original, mut reordered) = (Orders::new(), Orders::new());
    for (key, partition, running) in leaderless {
        let replicas = &partition.replica_nodes;
        // A replica that cannot report its log cannot serve it either.
        let end = |id: &&NodeId| ends.get(id).and_then(|it| it.get(&key)).copied();
        let Some(&best) = running.iter().min_by_key(|id| Reverse(end(id))) else { continue };
        if best != running[0] {
            let others = replicas.iter().copied().filter(|id| *id != best);
            reordered.insert(key.clone(), [best].into_iter().chain(others).collect());
            original.insert(key, replicas.clone());
        }
    }
    Ok((original, reordered))
}

/// The last leader epoch and the end offset of each log, given its current epoch. Omits the partitions for which the broker has an error.
fn log_ends(
    client: &mut BlockingClient,
    current_epochs: &BTreeMap<&NamedPartition, i32>,
) -> Result<BTreeMap<NamedPartition, (i32, i64)>, RequestError> {
    let partitions: Vec<_> = current_epochs.keys().copied().collect();
    let versions = client.api_versions()?.get(&ApiKey::ListOffsets.code());
    let knows_epochs = versions.is_some_and(|(_, max)| *max >= MAX_TIMESTAMP_VERSION);
    let newest =
        if knows_epochs { look_up(client, &partitions, MAX_TIMESTAMP)? } else { BTreeMap::new() };
    let search = |(partition, end): (NamedPartition, ListOffsetsResponsePartition)| {
        let lowest = newest.get(&partition).map_or(-1, |it| it.leader_epoch);
        let highest = current_epochs.get(&partition).copied().filter(|_| lowest >= 0);
        (partition, Search { end_offset: end.offset, lowest, highest: highest.unwrap_or(lowest) })
    };
    let mut searches = look_up(client, &partitions, LATEST)?.into_iter().map(search).collect();
    if !last_epochs::find(client, &mut searches)? {
        print_warning(&format!(
            "{} does not tell the last leader epochs of its logs, which needs Read on the topics: comparing those of the newest records by timestamp",
            client.address()
        ));
    }
    Ok(searches.into_iter().map(|(key, found)| (key, (found.lowest, found.end_offset))).collect())
}

fn look_up(
    client: &mut BlockingClient,
    partitions: &[&NamedPartition],
    timestamp: i64,
) -> Result<BTreeMap<NamedPartition, ListOffsetsResponsePartition>, RequestError> {
    let lookups = partitions.iter().map(|partition| {
        let partition_index = partition.index;
        (
            *partition,
            ListOffsetsRequestPartition { partition_index, timestamp, ..Default::default() },
        )
    });
    let topics = by_topic(lookups, |name, partitions| ListOffsetsRequestTopic { name, partitions });
    let request = ListOffsetsRequest { replica_id: DEBUGGER, topics, ..Default::default() };
    let mut found = BTreeMap::new();
    for topic in client.request(&request)?.topics {
        let valid = topic.partitions.into_iter().filter(|it| it.error_code == 0);
        found.extend(valid.map(|it| (NamedPartition::new(&topic.name, it.partition_index), it)));
    }
    Ok(found)
}
