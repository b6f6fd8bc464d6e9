//! Moves one member towards its target, as far as it still subscribes to that.

use millrace_formats::types::TopicPartition;

use super::group::ConsumerGroup;
use super::member::{CurrentAssignment, Member, PartitionEpochs};
use crate::group::MemberId;
use crate::group::assignor::{Assignment, contains};
use crate::group::context::Context;
use crate::group::epochs::MemberState;

/// What a member has reported in its call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Report<'a> {
    /// The partitions that it consumes, or none if they are the same as before.
    pub(super) owned: Option<&'a Assignment>,
    pub(super) is_subscription_changed: bool,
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
        let (current, target) = (&member.current, self.target(member_id));
        let next = if self.can_advance(current, report.owned) {
            let is_wanted = |id: &TopicPartition| {
                contains(target, id) && self.is_subscribed_to(member, id, ctx)
            };
            let is_free = |id: &TopicPartition| self.is_released(current, id);
            Some(self.advance((current, target), report.owned, is_wanted, is_free))
        } else if report.is_subscription_changed {
            self.revoke_unsubscribed(member, report, ctx)
        } else {
            None
        };
        next.is_some_and(|next| self.take_step(member_id, next, ctx))
    }

    /// Revokes the topics that the member no longer subscribes to, without waiting for the next target.
    fn revoke_unsubscribed(
        &self,
        member: &Member,
        report: Report<'_>,
        ctx: &Context<'_>,
    ) -> Option<CurrentAssignment> {
        let current = &member.current;
        let (assigned, mut revoking): (PartitionEpochs, _) = (current.assigned.clone().into_iter())
            .partition(|(id, _)| self.is_subscribed_to(member, id, ctx));
        if revoking.is_empty() {
            return None;
        }
        revoking.extend(&current.revoking);
        let (state, revoking) = if Self::may_own_any(report.owned, &revoking) {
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
