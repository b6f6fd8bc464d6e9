//! `ConsumerGroupHeartbeat` of a member that joins or stays.
//!
//! A call is checked completely before it changes anything, because a change cannot be taken back.

use std::sync::Arc;

use super::call::{ConsumerHeartbeatCall, ConsumerHeartbeatReply, JOIN_EPOCH};
use super::group::ConsumerGroup;
use super::member::{CurrentAssignment, Member, Profile, partitions_of, to_assignment};
use super::reconcile::Report;
use super::record::ConsumerRecord;
use crate::coordinator::Token;
use crate::group::assignor::Assignment;
use crate::group::context::Context;
use crate::group::{GroupError, GroupReply, MemberId, NAME_BYTES_MAX};

/// A call that has passed all checks.
#[derive(Debug)]
pub(in crate::group) struct Admission {
    pub(super) member_id: MemberId,
    /// The static member whose place the caller takes.
    pub(super) replaced: Option<MemberId>,
    pub(super) profile: Profile,
}

impl ConsumerGroup {
    /// Checks a heartbeat.
    pub(in crate::group) fn admit(
        &self,
        call: &ConsumerHeartbeatCall,
        ctx: &Context<'_>,
    ) -> Result<Admission, GroupError> {
        let instance_id = call.instance_id.as_deref();
        self.check_size(&call.member_id, instance_id, ctx)?;
        let mut replaced = None;
        let known = if call.member_epoch != JOIN_EPOCH {
            let (_, member) = self.find_member(&call.member_id, instance_id)?;
            check_epoch(&member.current, call)?;
            Some(member)
        } else if let Some((id, member)) = self.static_member(instance_id) {
            // A member of the classic protocol does not announce that it leaves.
            if member.profile.classic.is_some() || member.current.is_away() {
                replaced = Some(id.clone());
            } else if **id != *call.member_id {
                // Only the owner itself may join again, which it does after it has missed a reply or was fenced.
                return Err(GroupError::UnreleasedInstanceId);
            }
            Some(member)
        } else {
            self.members.get(call.member_id.as_str())
        };
        let profile = updated_profile(known, call);
        self.check_storable(
            Admission { member_id: call.member_id.as_str().into(), replaced, profile },
            ctx,
        )
    }

    pub(super) fn check_size(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        ctx: &Context<'_>,
    ) -> Result<(), GroupError> {
        let has_place = self.size() < ctx.config.consumer.members_max
            || self.members.contains_key(member_id)
            || self.static_member(instance_id).is_some();
        if has_place { Ok(()) } else { Err(GroupError::GroupMaxSizeReached) }
    }

    /// Checks that records can hold what the member has sent.
    pub(super) fn check_storable(
        &self,
        admission: Admission,
        ctx: &Context<'_>,
    ) -> Result<Admission, GroupError> {
        let Admission { member_id, profile, .. } = &admission;
        if self.members.get(member_id).is_some_and(|member| member.profile == *profile) {
            return Ok(admission);
        }
        let record = ConsumerRecord::Member(member_id.clone(), Some(profile.clone()));
        let record = record.encode(&self.id, ctx.clock.wall_ms);
        let fits = record.is_ok_and(|record| ctx.fits_in_batch([&record].into_iter()))
            && profile.pattern.as_ref().is_none_or(|pattern| pattern.len() <= NAME_BYTES_MAX);
        if fits { Ok(admission) } else { Err(GroupError::GroupTooLarge) }
    }

    /// Handles a heartbeat that [`ConsumerGroup::admit`] has accepted.
    pub(in crate::group) fn heartbeat(
        &mut self,
        admission: Admission,
        call: &ConsumerHeartbeatCall,
        token: Token,
        ctx: &mut Context<'_>,
    ) {
        let member_id = admission.member_id.clone();
        let is_changed = self.update_member(admission, call.owned.as_ref(), ctx);
        let is_joining = call.member_epoch == JOIN_EPOCH;
        // A client sends all fields after an error, in which it may have lost a reply.
        let is_complete = call.rebalance_timeout_ms.is_some()
            && (call.topics.is_some() || call.pattern.is_some())
            && call.owned.is_some();
        // The interval is no shorter during a rebalance, because librdkafka also uses it as the timeout of its heartbeats.
        let heartbeat_interval_ms = ctx.consumer_timing(&self.id).heartbeat_interval_ms;
        let patterns_to_resolve = self.start_resolving(ctx);
        let current = &self.members[&member_id].current;
        let reply = ConsumerHeartbeatReply {
            member_epoch: current.epoch,
            heartbeat_interval_ms,
            assignment: (is_joining || is_complete || is_changed)
                .then(|| to_assignment(current.assigned.keys())),
            patterns_to_resolve,
        };
        self.reply(&member_id, token, GroupReply::ConsumerHeartbeat(Ok(reply)), ctx);
    }

    /// Stores the member, brings the group epoch and the target up to date, and moves the member towards it. Returns whether its
    /// partitions have changed.
    pub(super) fn update_member(
        &mut self,
        Admission { member_id, replaced, profile }: Admission,
        owned: Option<&Assignment>,
        ctx: &mut Context<'_>,
    ) -> bool {
        if let Some(old_id) = replaced {
            self.replace_member(&old_id, &member_id, ctx);
        }
        let old = self.members.get(&member_id).map(|member| &member.profile);
        let (mut reason, mut is_subscription_changed) = (None, false);
        if old != Some(&profile) {
            let action = if old.is_some() { "changed its subscription" } else { "joined" };
            let old = old.cloned().unwrap_or_default();
            let assignor = self.assignor(ctx);
            let is_pattern_changed = old.pattern != profile.pattern;
            is_subscription_changed = is_pattern_changed || old.topics != profile.topics;
            // A new expression changes nothing before it is resolved.
            let is_resolved =
                profile.pattern.as_deref().is_none_or(|p| self.resolved.contains_key(p));
            let is_effective = old.topics != profile.topics || (is_pattern_changed && is_resolved);
            self.write(ConsumerRecord::Member(member_id.clone(), Some(profile)), ctx);
            self.delete_pattern_if_unused(old.pattern.as_deref(), ctx);
            if is_effective || self.assignor(ctx) != assignor {
                reason = Some(format!("member {member_id} {action}"));
            }
        }
        if reason.is_some() || !self.are_topics_checked {
            self.update_epoch(reason.as_deref(), ctx);
        }
        self.update_target(ctx);
        self.renew_session(&member_id, ctx);
        self.reconcile(&member_id, Report { owned, is_subscription_changed }, ctx)
    }

    /// Gives the partitions and the target of a static member to its successor, without a rebalance.
    fn replace_member(&mut self, old_id: &MemberId, new_id: &MemberId, ctx: &mut Context<'_>) {
        let Some(Member { profile, current, .. }) = self.members.get(old_id) else { return };
        let current =
            CurrentAssignment { epoch: JOIN_EPOCH, previous_epoch: JOIN_EPOCH, ..current.clone() };
        let (profile, target) = (profile.clone(), self.target(old_id).clone());
        // The caller can be a member already, under no or another instance id.
        let is_merged = old_id != new_id && self.members.contains_key(new_id);
        if is_merged {
            self.remove_members(std::slice::from_ref(new_id), ctx);
        }
        self.delete_member(old_id, ctx);
        self.write(ConsumerRecord::Member(new_id.clone(), Some(profile)), ctx);
        self.write(ConsumerRecord::Target(new_id.clone(), Some(target)), ctx);
        self.write(ConsumerRecord::Current(new_id.clone(), Some(current)), ctx);
        if is_merged {
            self.update_epoch(Some("a member took the place of another"), ctx);
        }
    }
}

/// Accepts the member's epoch, and its previous one if the reply with the new epoch can have been lost.
fn check_epoch(
    current: &CurrentAssignment,
    call: &ConsumerHeartbeatCall,
) -> Result<(), GroupError> {
    let is_assigned = |owned| partitions_of(owned).all(|id| current.assigned.contains_key(&id));
    let has_missed_reply = || {
        call.member_epoch < current.epoch
            && call.member_epoch == current.previous_epoch
            && call.owned.as_ref().is_some_and(is_assigned)
    };
    let is_valid = call.member_epoch == current.epoch || has_missed_reply();
    if is_valid { Ok(()) } else { Err(GroupError::FencedMemberEpoch) }
}

fn updated_profile(known: Option<&Member>, call: &ConsumerHeartbeatCall) -> Profile {
    let old = known.map(|member| member.profile.clone()).unwrap_or_default();
    Profile {
        instance_id: call.instance_id.clone().or(old.instance_id),
        rack_id: call.rack_id.clone().or(old.rack_id),
        client_id: call.client_id.clone(),
        client_host: call.client_host.clone(),
        topics: call.topics.clone().map_or(old.topics, Arc::new),
        pattern: call.pattern.clone().or(old.pattern).filter(|pattern| !pattern.is_empty()),
        rebalance_timeout_ms: call.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
        assignor: call.assignor.map(|assignor| assignor.name().to_owned()).or(old.assignor),
        classic: None,
    }
}
