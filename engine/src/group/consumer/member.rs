//! A member of a consumer group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::call::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::assignor::Assignment;
use crate::group::in_flight::AppendNumber;
use crate::types::TopicPartition;

/// Partitions, each with the epoch in which the member received it.
pub(super) type PartitionEpochs = BTreeMap<TopicPartition, i32>;

#[derive(Debug, Default)]
pub(in crate::group) struct Member {
    pub(in crate::group) profile: Profile,
    pub(super) current: CurrentAssignment,
    /// The last append that stored `current`. The member must not learn about it before that is committed.
    pub(super) stored_by: Option<AppendNumber>,
}

impl Member {
    /// The partitions that it may be consuming, including those that it must give up.
    pub(in crate::group) fn owned(&self) -> Assignment {
        to_assignment(self.current.owned())
    }
}

/// What a member has said about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    pub(in crate::group) instance_id: Option<String>,
    pub(in crate::group) rack_id: Option<String>,
    pub(in crate::group) client_id: String,
    pub(in crate::group) client_host: String,
    /// Shared, because every heartbeat copies the profile.
    pub(in crate::group) topics: Arc<BTreeSet<String>>,
    /// A regular expression for further topics; not empty.
    pub(in crate::group) pattern: Option<String>,
    pub(in crate::group) rebalance_timeout_ms: i32,
    /// A name, because Kafka may have stored that of a plug-in.
    pub(in crate::group) assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub(in crate::group) classic: Option<ClassicProfile>,
}

/// What only members of the classic protocol say about themselves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::group) struct ClassicProfile {
    pub(in crate::group) session_timeout_ms: i32,
    /// Assignment protocols in order of preference, each with a subscription.
    pub(in crate::group) protocols: Vec<(String, Bytes)>,
}

/// How far a member is on its way to the target assignment. The numbers are those of the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberState {
    /// The member has its whole target of its epoch.
    Stable = 0,
    /// The member must give up partitions before it moves to the next epoch.
    Unrevoked = 1,
    /// The member waits for partitions that others still own.
    Unreleased = 2,
}

/// The epoch and the partitions of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentAssignment {
    pub(super) epoch: i32,
    /// The epoch that the member still uses if the last reply was lost.
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    pub(super) assigned: PartitionEpochs,
    /// Partitions that the member must give up, and owns until it confirms that.
    pub(super) revoking: PartitionEpochs,
}

impl Default for CurrentAssignment {
    fn default() -> Self {
        Self {
            epoch: JOIN_EPOCH,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: PartitionEpochs::new(),
            revoking: PartitionEpochs::new(),
        }
    }
}

impl CurrentAssignment {
    /// The state of a member that has received all of `assignment` in `epoch`.
    pub(in crate::group) fn stable(epoch: i32, assignment: &Assignment) -> Self {
        let assigned = partitions_of(assignment).map(|partition| (partition, epoch)).collect();
        Self { epoch, previous_epoch: epoch, assigned, ..Self::default() }
    }

    /// The partitions that no other member may get.
    pub(super) fn owned(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Whether this is a static member that has left and is expected back.
    pub(super) fn is_away(&self) -> bool {
        self.epoch == STATIC_LEAVE_EPOCH
    }
}

pub(super) fn partitions_of(assignment: &Assignment) -> impl Iterator<Item = TopicPartition> {
    assignment.iter().flat_map(|(&topic_id, indexes)| {
        indexes.iter().map(move |&partition| TopicPartition { topic_id, partition })
    })
}

pub(super) fn to_assignment<'a>(
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Assignment {
    let mut assignment = Assignment::new();
    for id in partitions {
        assignment.entry(id.topic_id).or_default().insert(id.partition);
    }
    assignment
}

pub(super) fn contains(assignment: &Assignment, id: &TopicPartition) -> bool {
    assignment.get(&id.topic_id).is_some_and(|indexes| indexes.contains(&id.partition))
}
