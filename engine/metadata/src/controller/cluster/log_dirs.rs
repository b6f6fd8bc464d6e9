//! Tracks the log directories of brokers: failed ones, cordoned ones, and the one of each replica (KIP-858, KIP-1066).

use std::collections::BTreeSet;

use millrace_formats::types::Uuid;

use super::current_broker;
use super::leadership::change_of;
use crate::cluster::BrokerImage;
use crate::controller::call::AssignLogDir;
use crate::controller::cluster_calls::AssignReplicasToDirs;
use crate::controller::write_batch::WriteBatch;
use crate::controller::{Controller, ControllerError};
use crate::record::{self, LEVEL_CORDONED, LEVEL_DIRECTORIES};

impl Controller {
    /// Takes the replicas in failed directories out of service. Returns false if the broker has no directory left, which a registration
    /// cannot express.
    pub(super) fn remove_failed_dirs(
        &self,
        batch: &mut WriteBatch,
        broker: &BrokerImage,
        offline: &[Uuid],
    ) -> bool {
        let (failed, log_dirs) = split_dirs(broker, offline);
        if failed.is_empty() {
            return true;
        }
        if log_dirs.is_empty() {
            return false;
        }
        let partitions = self.leave_partitions(batch, broker.id, usize::MAX, |partition| {
            partition.directory_on(broker.id).is_some_and(|dir| failed.contains(&dir))
        });
        let change = record::BrokerRegistrationChange { log_dirs, ..change_of(broker) };
        batch.push_unbounded(vec![change.into()]);
        tracing::warn!(broker = broker.id, ?failed, partitions, "log directories have failed");
        true
    }

    pub(in crate::controller) fn assign_replicas_to_dirs(
        &self,
        batch: &mut WriteBatch,
        call: &AssignReplicasToDirs,
    ) -> Result<Vec<Result<(), ControllerError>>, ControllerError> {
        if batch.image().features.metadata_version() < LEVEL_DIRECTORIES {
            let message = "Assigning replicas to directories needs metadata.version 3.7-IV2.";
            return Err(ControllerError::UnsupportedVersion(message.to_owned()));
        }
        let broker = current_broker(batch.image(), call.broker_id, call.broker_epoch)?;
        Ok(call.replicas.iter().map(|replica| self.assign_dir(batch, &broker, *replica)).collect())
    }

    fn assign_dir(
        &self,
        batch: &mut WriteBatch,
        broker: &BrokerImage,
        AssignLogDir { partition: at, log_dir }: AssignLogDir,
    ) -> Result<(), ControllerError> {
        let image = batch.image();
        let (rules, partition) = self.find_partition(image, at)?;
        if !partition.replicas.contains(&broker.id) {
            let message = format!("Broker {} has no replica of the partition.", broker.id);
            return Err(ControllerError::NotReplica(message));
        }
        let mut target = self.target(image, rules, partition);
        target.moved = Some((broker.id, log_dir));
        if !broker.is_online(log_dir) {
            target = target.without(broker.id).with_configured_election();
        }
        let change = target.into_record();
        batch.push_unbounded(change.into_iter().map(Into::into).collect());
        Ok(())
    }
}

/// Records the directories that get no new partitions, if they have changed.
pub(super) fn cordon(batch: &mut WriteBatch, broker: &BrokerImage, cordoned: &[Uuid]) {
    let (cordoned, _) = split_dirs(broker, cordoned);
    let known = broker.cordoned_log_dirs.as_deref().map(|known| split_dirs(broker, known).0);
    if batch.image().features.metadata_version() >= LEVEL_CORDONED
        && known.as_ref() != Some(&cordoned)
    {
        let cordoned_log_dirs = Some(cordoned);
        let change = record::BrokerRegistrationChange { cordoned_log_dirs, ..change_of(broker) };
        batch.push_unbounded(vec![change.into()]);
    }
}

/// Splits the directories of a broker into those that are `named` and the others.
fn split_dirs(broker: &BrokerImage, named: &[Uuid]) -> (Vec<Uuid>, Vec<Uuid>) {
    let named: BTreeSet<&Uuid> = named.iter().collect();
    broker.log_dirs.iter().partition(|dir| named.contains(dir))
}
