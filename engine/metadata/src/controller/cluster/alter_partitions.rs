//! Changes the in-sync replicas of partitions at the request of their leaders (KIP-497).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_base::inject_fault;
use millrace_formats::types::{NodeId, TopicPartition};

use super::current_broker;
use super::topic_rules::TopicRules;
use crate::MetadataImage;
use crate::cluster::Cluster;
use crate::controller::cluster_calls::{AlterPartitions, IsrChange};
use crate::controller::write_batch::WriteBatch;
use crate::controller::{Controller, ControllerError};
use crate::topics::PartitionImage;

/// The broker epoch of a replica for which the leader knows none.
const UNKNOWN_EPOCH: i64 = -1;

impl Controller {
    pub(in crate::controller) fn alter_partitions(
        &self,
        batch: &mut WriteBatch,
        call: &AlterPartitions,
    ) -> Result<Vec<Result<Arc<PartitionImage>, ControllerError>>, ControllerError> {
        current_broker(batch.image(), call.broker_id, call.broker_epoch)?;
        let changes = call.partitions.iter();
        Ok(changes.map(|change| self.alter_partition(batch, call.broker_id, change)).collect())
    }

    fn alter_partition(
        &self,
        batch: &mut WriteBatch,
        sender: NodeId,
        change: &IsrChange,
    ) -> Result<Arc<PartitionImage>, ControllerError> {
        let image = batch.image();
        let (rules, partition) = self.find_partition(image, change.partition)?;
        check_epochs(partition, sender, change)?;
        check_isr(partition, change)?;
        check_eligible(&image.cluster, change)?;
        let mut target = self.target(image, rules, partition).with_configured_election();
        target.isr = change.isr.iter().map(|(id, _)| *id).collect();
        target.is_recovering = change.leader_recovery_state == 1;
        let record = target.into_record();
        batch.push_unbounded(record.into_iter().map(Into::into).collect());
        match batch.image().topics.partition(change.partition) {
            Some(partition) if partition.leader == sender => Ok(Arc::clone(partition)),
            // The change has completed a reassignment that removes the sender.
            _ => {
                let message = "The change was made, and another replica has become the leader.";
                Err(ControllerError::NewLeaderElected(message.to_owned()))
            }
        }
    }

    pub(super) fn find_partition<'a>(
        &self,
        image: &'a MetadataImage,
        at: TopicPartition,
    ) -> Result<(TopicRules, &'a PartitionImage), ControllerError> {
        let topic =
            image.topics.by_id(at.topic_id).ok_or_else(ControllerError::unknown_topic_id)?;
        let partition = topic.partition(at.partition).ok_or_else(ControllerError::unknown_topic)?;
        Ok((self.topic_rules(image, topic), partition))
    }
}

fn check_epochs(
    partition: &PartitionImage,
    sender: NodeId,
    change: &IsrChange,
) -> Result<(), ControllerError> {
    let &PartitionImage { leader, leader_epoch, partition_epoch, .. } = partition;
    if change.leader_epoch > leader_epoch || change.partition_epoch > partition_epoch {
        let message = "The broker knows a later state of the partition than this controller.";
        return Err(ControllerError::NotController(message.to_owned()));
    }
    if change.leader_epoch < leader_epoch {
        let message = format!("The leader epoch is {leader_epoch}.");
        return Err(ControllerError::FencedLeaderEpoch(message));
    }
    if sender != leader {
        return Err(ControllerError::InvalidRequest(format!("The leader is {leader}.")));
    }
    if change.partition_epoch < partition_epoch {
        let message = format!("The partition epoch is {partition_epoch}.");
        return Err(ControllerError::InvalidUpdateVersion(message));
    }
    Ok(())
}

fn check_isr(partition: &PartitionImage, change: &IsrChange) -> Result<(), ControllerError> {
    let mut isr = BTreeSet::new();
    let are_replicas =
        change.isr.iter().all(|(id, _)| partition.replicas.contains(id) && isr.insert(*id));
    let message = match change.leader_recovery_state {
        _ if !are_replicas => "The ISR must consist of distinct replicas of the partition.",
        _ if !isr.contains(&partition.leader) => "The ISR must contain the leader.",
        0 => return Ok(()),
        1 if isr.len() > 1 => "A leader that recovers must be the only member of the ISR.",
        1 if !partition.leader_recovering => "The leader has already recovered.",
        1 => return Ok(()),
        _ => "The leader recovery state is unknown.",
    };
    Err(ControllerError::InvalidRequest(message.to_owned()))
}

/// The broker epochs keep out a replica that has restarted, possibly without its records, since the leader saw it in sync (KIP-903).
fn check_eligible(cluster: &Cluster, change: &IsrChange) -> Result<(), ControllerError> {
    for &(id, epoch) in &change.isr {
        let problem = match cluster.broker(id) {
            Some(_) if inject_fault!(AdmitIneligibleReplica) => continue,
            None => "is not registered",
            Some(broker) if broker.in_controlled_shutdown => "is shutting down",
            Some(broker) if broker.fenced => "is fenced",
            Some(broker) if epoch != UNKNOWN_EPOCH && epoch != broker.epoch => {
                "has another broker epoch"
            }
            Some(_) => continue,
        };
        return Err(ControllerError::IneligibleReplica(format!("Broker {id} {problem}.")));
    }
    Ok(())
}
