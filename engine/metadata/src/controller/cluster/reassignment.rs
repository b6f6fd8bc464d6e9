//! Starts, cancels and lists the reassignments of partitions (KIP-455). [`Target`] completes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_formats::types::NodeId;

use super::partition_change::{Election, Target, difference};
use crate::MetadataImage;
use crate::controller::ControllerError;
use crate::controller::call::PartitionReassignment;
use crate::controller::cluster_calls::ListReassignments;
use crate::record;
use crate::topics::{PartitionImage, TopicImage};

/// Begins to move a partition to `wanted`, which must be valid replicas. This replaces a reassignment in progress.
pub fn start(
    mut target: Target<'_>,
    wanted: &[NodeId],
    allow_replication_factor_change: bool,
) -> Result<Option<record::PartitionChange>, ControllerError> {
    let partition = target.current;
    let factor = difference(&partition.replicas, &partition.removing_replicas).len();
    if !allow_replication_factor_change && factor != wanted.len() {
        let message =
            format!("The replication factor is changed from {factor} to {}", wanted.len());
        return Err(ControllerError::InvalidReplicationFactor(message));
    }
    target.removing = difference(&partition.replicas, wanted);
    target.removing.sort_unstable();
    let new = difference(wanted, &partition.replicas);
    // Unlike Kafka, this does not wait for a replica that the previous reassignment added and this one removes.
    target.adding =
        if new.is_empty() { difference(&partition.adding_replicas, &target.removing) } else { new };
    target.adding.sort_unstable();
    target.replicas = [wanted, &target.removing].concat();
    Ok(target.into_record())
}

/// Removes the replicas that the reassignment in progress has added.
pub fn cancel(
    target: Target<'_>,
    call: &PartitionReassignment,
) -> Result<Option<record::PartitionChange>, ControllerError> {
    let mut target = target.with_configured_election();
    let partition = target.current;
    target.replicas = difference(&partition.replicas, &partition.adding_replicas);
    target.isr = difference(&partition.isr, &partition.adding_replicas);
    if target.isr.is_empty() {
        let first = target.replicas.first().filter(|_| target.election == Election::Unclean);
        target.isr.push(*first.ok_or_else(|| {
            ControllerError::InvalidReplicaAssignment(format!(
                "Unable to revert partition assignment for {}:{} because it would require an \
                unclean leader election.",
                call.topic, call.partition
            ))
        })?);
    }
    target.removing.clear();
    target.adding.clear();
    Ok(target.into_record())
}

/// Partitions that do not exist are left out.
pub fn list(
    image: &MetadataImage,
    ListReassignments(topics): &ListReassignments,
) -> Vec<(Arc<str>, Arc<PartitionImage>)> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut add = |topic: &TopicImage, partition: &Arc<PartitionImage>| {
        if partition.is_reassigning() && seen.insert((topic.id, partition.index)) {
            found.push((Arc::clone(&topic.name), Arc::clone(partition)));
        }
    };
    let Some(topics) = topics else {
        for topic in image.topics.iter() {
            topic.partitions.iter().for_each(|partition| add(topic, partition));
        }
        return found;
    };
    for (name, indexes) in topics {
        let Some(topic) = image.topics.by_name(name) else { continue };
        let partitions = indexes.iter().filter_map(|index| topic.partition(*index));
        partitions.for_each(|partition| add(topic, partition));
    }
    found
}
