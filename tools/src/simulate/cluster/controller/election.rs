//! The rules by which Kafka's controller changes a partition (`PartitionChangeBuilder`).

use millrace_engine::metadata::record::PartitionChange;
use millrace_engine::metadata::topics::{NO_LEADER, NO_LEADER_CHANGE, PartitionImage};
use millrace_engine::types::{NodeId, TopicPartition, Uuid};

/// Which leader to prefer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// The current one.
    Any,
    /// The first replica.
    Preferred,
}

/// The state that a partition shall have.
#[derive(Debug, Clone)]
pub struct Target {
    pub replicas: Vec<NodeId>,
    pub removing: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub in_sync: Vec<NodeId>,
    /// A replica that is in another log directory now.
    pub log_dir: Option<(NodeId, Uuid)>,
    /// A replica that may have lost records, so that it is no eligible leader replica.
    pub unclean: Option<NodeId>,
    /// Whether the leader reports that it has recovered from an unclean election.
    pub is_recovered: bool,
}

/// What the controller knows of brokers.
pub struct Brokers<'a> {
    /// Whether a broker can lead partitions.
    pub is_acceptable: &'a dyn Fn(NodeId) -> bool,
    /// The log directory of new replicas on a broker.
    pub directory: &'a dyn Fn(NodeId) -> Uuid,
    /// The effective `min.insync.replicas`, if eligible leader replicas are enabled (KIP-966).
    pub min_in_sync: Option<usize>,
}

impl Target {
    /// The current state.
    pub fn unchanged(partition: &PartitionImage) -> Self {
        Self {
            replicas: partition.replicas.clone(),
            removing: partition.removing_replicas.clone(),
            adding: partition.adding_replicas.clone(),
            in_sync: partition.isr.clone(),
            log_dir: None,
            unclean: None,
            is_recovered: false,
        }
    }

    /// Starts a reassignment. Replicas are removed when the new ones are in sync.
    pub fn start_reassignment(&mut self, replicas: &[NodeId]) {
        self.removing = self.replicas.iter().copied().filter(|id| !replicas.contains(id)).collect();
        self.adding = replicas.iter().copied().filter(|id| !self.replicas.contains(id)).collect();
        self.replicas = replicas.iter().chain(&self.removing).copied().collect();
    }

    /// The replicas outside the in-sync replicas that have all committed records, because the high watermark has not advanced
    /// since they left.
    fn eligible(&self, partition: &PartitionImage, min_in_sync: Option<usize>) -> Vec<NodeId> {
        let is_stalled = min_in_sync.is_some_and(|min| self.in_sync.len() < min);
        let is_eligible = |id: &NodeId| {
            (partition.isr.contains(id) || partition.elr.contains(id))
                && !self.in_sync.contains(id)
                && self.unclean != Some(*id)
        };
        self.replicas.iter().copied().filter(|id| is_stalled && is_eligible(id)).collect()
    }

    /// Ends a reassignment whose new replicas are in sync.
    fn complete_reassignment(&mut self) {
        let kept = |replicas: &[NodeId]| -> Vec<NodeId> {
            replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
        };
        let (replicas, in_sync) = (kept(&self.replicas), kept(&self.in_sync));
        let has_all = |wanted: &[NodeId]| wanted.iter().all(|id| in_sync.contains(id));
        let is_reduced = self.adding.len() < self.removing.len();
        if (self.removing.is_empty() && self.adding.is_empty())
            || in_sync.is_empty()
            || !has_all(&self.adding)
            || (is_reduced && !has_all(&replicas))
        {
            return;
        }
        *self = Self { replicas, in_sync, removing: Vec::new(), adding: Vec::new(), ..*self };
    }
}

/// The change that gives a partition a new state, and a leader with all committed records. `None` if nothing changes.
pub fn change(
    id: TopicPartition,
    partition: &PartitionImage,
    mut target: Target,
    election: Election,
    brokers: &Brokers<'_>,
) -> Option<PartitionChange> {
    target.complete_reassignment();
    let mut eligible = target.eligible(partition, brokers.min_in_sync);
    let Target { replicas, removing, adding, mut in_sync, log_dir, is_recovered, .. } = target;
    // The last known leader is the last resort. Kafka counts its election as unclean.
    let is_unclean = in_sync.is_empty() && eligible.is_empty();
    let electable = [&in_sync, &eligible].into_iter().find(|ids| !ids.is_empty());
    let electable = electable.unwrap_or(&partition.last_known_elr);
    let can_lead = |id: &NodeId| electable.contains(id) && (brokers.is_acceptable)(*id);
    let preferred = replicas.first().filter(|_| election == Election::Preferred);
    let candidates = preferred.into_iter().chain([&partition.leader]).chain(&replicas);
    let leader = candidates.copied().find(can_lead).unwrap_or(NO_LEADER);
    let mut last_known = Vec::new();
    let mut is_recovering = partition.leader_recovering && !is_recovered;
    if leader != NO_LEADER && in_sync.is_empty() {
        in_sync = vec![leader];
        eligible.retain(|id| *id != leader);
        is_recovering |= is_unclean;
    } else if leader == NO_LEADER && brokers.min_in_sync.is_some() {
        last_known = vec![partition.last_known_elr.first().copied().unwrap_or(partition.leader)];
    } else if in_sync.is_empty() {
        // The last in-sync replica stays in the set when it fails, because only it has all records.
        in_sync.clone_from(&partition.isr);
    }
    // The leader epoch changes with every removal of a replica.
    let is_same_epoch =
        leader == partition.leader && partition.replicas.iter().all(|id| replicas.contains(id));
    let directory = |id: &NodeId| {
        let assigned = log_dir.filter(|(replica, _)| replica == id).map(|(_, log_dir)| log_dir);
        assigned.or(partition.directory_on(*id)).unwrap_or((brokers.directory)(*id))
    };
    let has_new_replicas = replicas != partition.replicas;
    let directories: Vec<_> = replicas.iter().map(directory).collect();
    let directories =
        (has_new_replicas || directories != partition.directories).then_some(directories);
    let unchanged = PartitionChange {
        partition_id: id.partition,
        topic_id: id.topic_id,
        ..PartitionChange::default()
    };
    let change = PartitionChange {
        leader: if is_same_epoch { NO_LEADER_CHANGE } else { leader },
        isr: (in_sync != partition.isr).then_some(in_sync),
        eligible_leader_replicas: (eligible != partition.elr).then_some(eligible),
        last_known_elr: (last_known != partition.last_known_elr).then_some(last_known),
        leader_recovery_state: match is_recovering == partition.leader_recovering {
            true => unchanged.leader_recovery_state,
            false => i8::from(is_recovering),
        },
        replicas: has_new_replicas.then_some(replicas),
        removing_replicas: (removing != partition.removing_replicas).then_some(removing),
        adding_replicas: (adding != partition.adding_replicas).then_some(adding),
        directories,
        ..unchanged.clone()
    };
    (change != unchanged).then_some(change)
}
