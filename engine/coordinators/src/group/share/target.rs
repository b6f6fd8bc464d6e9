//! The group epoch, the target assignment, and the step of a member to its target.

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::TopicId;

use super::group::ShareGroup;
use super::record::{ShareGroupMetadataValue, ShareGroupRecord, current_assignment};
use crate::group::MemberId;
use crate::group::assignor::{Assignment, Subscriber, partitions_of, simple, to_assignment};
use crate::group::context::Context;
use crate::group::epochs::metadata_hash::metadata_hash;
use crate::group::rebalances::Cause;

impl ShareGroup {
    fn metadata_hash(&self, ctx: &Context<'_>) -> i64 {
        metadata_hash(self.own.subscribed.keys(), &ctx.metadata.image)
    }

    pub(super) fn start_epoch(&mut self, reason: &str, ctx: &Context<'_>) {
        let (epoch, metadata_hash) = (self.next_epoch(reason), self.metadata_hash(ctx));
        let value = ShareGroupMetadataValue { epoch, metadata_hash };
        self.write(ShareGroupRecord::Epoch(Some(value)), ctx);
    }

    /// Computes the target assignment if it is due. Newly initialized partitions do not wait for the assignment interval.
    pub(super) fn update_target(&mut self, ctx: &mut Context<'_>) {
        if self.is_resetting(ctx) {
            return;
        }
        let mut has_unassigned = false;
        if !std::mem::replace(&mut self.own.are_checked, true) {
            has_unassigned = self.has_unassigned_partition();
            if self.metadata_hash(ctx) != self.epoch.metadata_hash {
                self.note(Cause::TopicsChanged, ctx);
                self.start_epoch("subscribed topics changed", ctx);
            } else if has_unassigned && !self.needs_target() {
                self.note(Cause::PartitionsInitialized, ctx);
                self.start_epoch("partitions were initialized", ctx);
            }
        }
        if self.needs_target() && (has_unassigned || self.may_compute_target(ctx)) {
            self.write_targets(self.compute_targets(ctx), ctx);
        }
    }

    fn assignable(&self) -> Assignment {
        self.initialized(|name| self.is_subscribed(name))
    }

    fn has_unassigned_partition(&self) -> bool {
        let targets = self.members().flat_map(|(_, _, target)| partitions_of(target));
        let assigned: BTreeSet<_> = targets.collect();
        partitions_of(&self.assignable()).any(|partition| !assigned.contains(&partition))
    }

    fn compute_targets(&self, ctx: &Context<'_>) -> Vec<Assignment> {
        let topics = &ctx.metadata.image.topics;
        let mut subscriptions = BTreeMap::<_, BTreeSet<TopicId>>::new();
        for names in self.members.values().map(|member| &member.profile.topics) {
            let ids = || names.iter().filter_map(|name| topics.id_of(name)).collect();
            subscriptions.entry(names).or_insert_with(ids);
        }
        let subscribers = self.members().map(|(member_id, member, assignment)| Subscriber {
            member_id,
            instance_id: None,
            topics: &subscriptions[&member.profile.topics],
            assignment,
        });
        simple::assign(&subscribers.collect::<Vec<_>>(), &self.assignable())
    }

    /// Gives a member its target, as far as it subscribes to that. Returns whether its partitions have changed.
    pub(super) fn reconcile(
        &mut self,
        member_id: &MemberId,
        is_subscription_changed: bool,
        ctx: &mut Context<'_>,
    ) -> bool {
        let Some(member) = self.members.get(member_id) else { return false };
        let (current, names) = (&member.current, &member.profile.topics);
        let epoch = self.target_epoch.epoch;
        if current.epoch == epoch && !is_subscription_changed {
            return false;
        }
        let topics = &ctx.metadata.image.topics;
        let mut assignment = self.target(member_id).clone();
        assignment.retain(|id, _| topics.by_id(*id).is_some_and(|it| names.contains(&*it.name)));
        if assignment.is_empty() && self.needs_target() && !self.is_resetting(ctx) {
            assignment = self.interim_assignment(names);
        }
        let previous = if current.epoch == epoch { current.previous_epoch } else { current.epoch };
        self.take_step(member_id, current_assignment(epoch, previous, &assignment), ctx)
    }

    /// Partitions for a member that arrives within the assignment interval, and would otherwise be idle until its next heartbeat. The
    /// n-th member gets every n-th partition, which takes nothing from the others.
    fn interim_assignment(&self, topics: &BTreeSet<String>) -> Assignment {
        let all: Vec<_> = partitions_of(&self.initialized(|name| topics.contains(name))).collect();
        let rank = self.size().max(1);
        to_assignment(all.iter().skip((rank - 1) % all.len().max(1)).step_by(rank))
    }
}
