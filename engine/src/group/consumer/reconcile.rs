//! Moves one member towards its target. A partition never has two owners, because a member receives only free partitions.

use super::group::ConsumerGroup;
use super::member::{
    CurrentAssignment, Member, MemberState, PartitionEpochs, contains, partitions_of,
};
use super::record::ConsumerRecord;
use crate::group::MemberId;
use crate::group::assignor::Assignment;
use crate::group::context::Context;
use crate::types::TopicPartition;

/// What a member has reported in its call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Report<'a> {
    /// The partitions that it consumes, or none if they are the same as before.
    pub(super) owned: Option<&'a Assignment>,
    pub(super) is_subscription_changed: bool,
}

impl Report<'_> {
    fn may_own_any(self, partitions: &PartitionEpochs) -> bool {
        self.owned.is_none_or(|owned| partitions.keys().any(|id| contains(owned, id)))
    }
}

impl ConsumerGroup {
    /// Takes the next step that is possible. Returns whether the member's partitions have changed.
    pub(super) fn reconcile(
        &mut self,
        member_id: &MemberId,
        report: Report<'_>,
        ctx: &mut Context<'_>,
    ) -> bool {
        let Some(member) = self.members.get(member_id) else { return false };
        let current = &member.current;
        let can_advance = match current.state {
            MemberState::Stable => current.epoch != self.target_epoch.epoch,
            MemberState::Unrevoked => !report.may_own_any(&current.revoking),
            MemberState::Unreleased => true,
        };
        let next = if can_advance {
            Some(self.advance(member, self.target(member_id), report, ctx))
        } else if report.is_subscription_changed {
            self.revoke_unsubscribed(member, report, ctx)
        } else {
            None
        };
        let Some(next) = next.filter(|next| next != current) else { return false };
        let is_changed = next.assigned != current.assigned;
        self.write(ConsumerRecord::Current(member_id.clone(), Some(next)), ctx);
        self.restart_revocation_timer(member_id, ctx);
        is_changed
    }

    /// Revokes what the target lacks. If nothing is left to revoke, moves to the target's epoch with its free partitions.
    fn advance(
        &self,
        member: &Member,
        target: &Assignment,
        report: Report<'_>,
        ctx: &Context<'_>,
    ) -> CurrentAssignment {
        let current = &member.current;
        let is_wanted =
            |id: &TopicPartition| contains(target, id) && self.is_subscribed_to(member, id, ctx);
        let (mut assigned, mut revoking) = split(&current.assigned, is_wanted);
        let (mut epoch, mut state) = (current.epoch, MemberState::Unrevoked);
        if revoking.is_empty() || !report.may_own_any(&revoking) {
            (epoch, state) = (self.target_epoch.epoch, MemberState::Stable);
            revoking.clear();
            let missing = partitions_of(target).filter(|id| !current.assigned.contains_key(id));
            for id in missing.filter(is_wanted) {
                // The member has just confirmed that it gave up `current.revoking`.
                if self.index.owners.get(&id) == usize::from(current.revoking.contains_key(&id)) {
                    assigned.insert(id, epoch);
                } else {
                    state = MemberState::Unreleased;
                }
            }
        }
        CurrentAssignment { epoch, previous_epoch: current.epoch, state, assigned, revoking }
    }

    /// Revokes the topics that the member no longer subscribes to, without waiting for the next target.
    fn revoke_unsubscribed(
        &self,
        member: &Member,
        report: Report<'_>,
        ctx: &Context<'_>,
    ) -> Option<CurrentAssignment> {
        let current = &member.current;
        let (assigned, mut revoking) =
            split(&current.assigned, |id| self.is_subscribed_to(member, id, ctx));
        if revoking.is_empty() {
            return None;
        }
        revoking.extend(&current.revoking);
        let (state, revoking) = if report.may_own_any(&revoking) {
            (MemberState::Unrevoked, revoking)
        } else {
            (current.state, PartitionEpochs::new())
        };
        let epoch = current.epoch;
        Some(CurrentAssignment { epoch, previous_epoch: epoch, state, assigned, revoking })
    }

    fn is_subscribed_to(&self, member: &Member, id: &TopicPartition, ctx: &Context<'_>) -> bool {
        ctx.metadata.image.topics.by_id(id.topic_id).is_some_and(|topic| {
            self.subscription(&member.profile).any(|names| names.contains(&*topic.name))
        })
    }
}

/// The partitions to keep, and the others.
fn split(
    partitions: &PartitionEpochs,
    is_kept: impl Fn(&TopicPartition) -> bool,
) -> (PartitionEpochs, PartitionEpochs) {
    partitions.iter().map(|(id, epoch)| (*id, *epoch)).partition(|(id, _)| is_kept(id))
}
