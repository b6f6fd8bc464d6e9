//! Changes the partitions of a broker that leaves the cluster or returns to it.

use millrace_formats::types::NodeId;

use super::partition_change::{Crash, Target};
use crate::cluster::BrokerImage;
use crate::controller::Controller;
use crate::controller::write_batch::WriteBatch;
use crate::record::{self, MetadataRecord};
use crate::topics::{NO_LEADER, PartitionImage};

/// A change of a registration that changes nothing yet.
pub(super) fn change_of(broker: &BrokerImage) -> record::BrokerRegistrationChange {
    record::BrokerRegistrationChange {
        broker_id: broker.id,
        broker_epoch: broker.epoch,
        ..record::BrokerRegistrationChange::default()
    }
}

impl Controller {
    /// Changes the partitions that `is_affected` selects, at most `limit` of them, and returns their number.
    pub(super) fn change_partitions(
        &self,
        batch: &mut WriteBatch,
        limit: usize,
        is_affected: impl Fn(&PartitionImage) -> bool,
        change: impl Fn(Target<'_>) -> Option<record::PartitionChange>,
    ) -> usize {
        let (image, is_affected, change) = (batch.image(), &is_affected, &change);
        let changes = image.topics.iter_by_id().flat_map(|topic| {
            let mut rules = None;
            let affected = topic.partitions.iter().filter(move |partition| is_affected(partition));
            affected.filter_map(move |partition| {
                let rules = *rules.get_or_insert_with(|| self.topic_rules(image, topic));
                change(self.target(image, rules, partition))
            })
        });
        let records: Vec<_> = changes.take(limit).map(MetadataRecord::from).collect();
        let count = records.len();
        batch.push_unbounded(records);
        count
    }

    /// Removes a broker from the ISR of at most `limit` of the selected partitions, and returns the number of changed ones.
    pub(super) fn leave_partitions(
        &self,
        batch: &mut WriteBatch,
        id: NodeId,
        limit: usize,
        is_affected: impl Fn(&PartitionImage) -> bool,
    ) -> usize {
        self.change_partitions(batch, limit, is_affected, |target| {
            target.without(id).with_configured_election().into_record()
        })
    }

    /// Removes a broker from every ISR, and returns the number of changed partitions.
    pub(super) fn leave_all_partitions(&self, batch: &mut WriteBatch, id: NodeId) -> usize {
        self.leave_partitions(batch, id, usize::MAX, |partition| partition.isr.contains(&id))
    }

    /// Like [`Self::leave_all_partitions`], for a broker that may have lost records and is no eligible leader replica either.
    pub(super) fn forget_replicas(&self, batch: &mut WriteBatch, crash: Crash) -> usize {
        let id = crash.broker;
        let is_affected = |it: &PartitionImage| {
            it.is_electable(id) || (crash.is_rolled_back && it.last_known_elr == [id])
        };
        self.change_partitions(batch, usize::MAX, is_affected, |mut target| {
            target.crash = Some(crash);
            target.without(id).with_configured_election().into_record()
        })
    }

    /// Elects leaders for the partitions that have none, as far as their topics allow, and returns their number.
    pub(super) fn elect_missing_leaders(&self, batch: &mut WriteBatch) -> usize {
        let is_leaderless = |partition: &PartitionImage| partition.leader == NO_LEADER;
        self.change_partitions(batch, usize::MAX, is_leaderless, |target| {
            target.with_configured_election().into_record().filter(|change| change.leader >= 0)
        })
    }

    pub(super) fn fence(&self, batch: &mut WriteBatch, broker: &BrokerImage, reason: &str) {
        self.fence_within(batch, broker, reason, usize::MAX);
    }

    /// Returns the number of changed partitions. If it reaches `limit`, the broker is not fenced yet.
    pub(super) fn fence_within(
        &self,
        batch: &mut WriteBatch,
        broker: &BrokerImage,
        reason: &str,
        limit: usize,
    ) -> usize {
        if broker.fenced {
            return 0;
        }
        let id = broker.id;
        let partitions = self.leave_partitions(batch, id, limit, |it| it.isr.contains(&id));
        if partitions < limit {
            let change = record::BrokerRegistrationChange { fenced: 1, ..change_of(broker) };
            batch.push_unbounded(vec![change.into()]);
        }
        tracing::info!(broker = id, partitions, "fencing a broker: {reason}");
        partitions
    }

    pub(super) fn unfence(
        &self,
        batch: &mut WriteBatch,
        broker: &BrokerImage,
        accepts_short_session: bool,
    ) {
        let change = record::BrokerRegistrationChange {
            fenced: -1,
            accepts_short_session,
            ..change_of(broker)
        };
        batch.push_unbounded(vec![change.into()]);
        let elections = self.elect_missing_leaders(batch);
        tracing::info!(broker = broker.id, elections, "unfencing a broker");
    }

    pub(super) fn begin_shutdown(&self, batch: &mut WriteBatch, broker: &BrokerImage) {
        if !broker.in_controlled_shutdown {
            let change =
                record::BrokerRegistrationChange { in_controlled_shutdown: 1, ..change_of(broker) };
            batch.push_unbounded(vec![change.into()]);
        }
        let partitions = self.leave_all_partitions(batch, broker.id);
        tracing::info!(broker = broker.id, partitions, "a broker begins a controlled shutdown");
    }
}
