//! The brokers that consumers fetch from.

use std::collections::BTreeMap;

use millrace_client::metadata::TopicSelection;

use super::run_error::RunError;
use super::setup::Target;
use crate::workload::{FetchFrom, Workload};

/// Brokers serve older Fetch requests only as leaders.
const FOLLOWER_FETCH_VERSION_MIN: i16 = 11;

/// Ascending partitions by the address of the broker that they are read from.
pub fn fetch_sources(
    workload: &Workload,
    target: &Target,
) -> Result<BTreeMap<String, Vec<i32>>, RunError> {
    if workload.fetch_from == FetchFrom::Leader {
        return Ok(target.partitions_by_leader.clone());
    }
    let needs =
        |what: String| RunError::Incompatible(format!("--fetch-from follower needs {what}"));
    if target.fetch_version < FOLLOWER_FETCH_VERSION_MIN {
        return Err(needs(format!("version {FOLLOWER_FETCH_VERSION_MIN} of Fetch")));
    }
    let topics = TopicSelection::Named(std::slice::from_ref(&workload.topic));
    let metadata = target.connect()?.cluster_metadata(topics)?;
    let mut sources: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for partition in &metadata.topic(&workload.topic)?.partitions {
        let index = partition.partition_index;
        let followers = partition.isr_nodes.iter().filter(|id| **id != partition.leader_id);
        // The one after the leader, so that the partitions are spread as evenly as their leaders.
        let follower = followers.min_by_key(|id| (**id < partition.leader_id, **id));
        let follower = follower.and_then(|id| metadata.node(*id)).ok_or_else(|| {
            needs(format!("an in-sync follower, but partition {index} has none (choose a --replication-factor)"))
        })?;
        sources.entry(follower.address.clone()).or_default().push(index);
    }
    Ok(sources)
}
