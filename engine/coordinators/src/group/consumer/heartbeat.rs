//! `ConsumerGroupHeartbeat` of a member that joins or stays.

use std::sync::Arc;

use super::call::{ConsumerHeartbeatCall, ConsumerHeartbeatReply, JOIN_EPOCH};
use super::group::ConsumerGroup;
use super::member::Profile;
use super::reconcile::Report;
use super::record::{Consumer, ConsumerRecord};
use crate::coordinator::Token;
use crate::group::assignor::{Assignment, to_assignment};
use crate::group::context::Context;
use crate::group::epochs::{Admission, Protocol};
use crate::group::rebalances::Cause;
use crate::group::{GroupError, GroupReply, MemberId, NAME_BYTES_MAX};

impl ConsumerGroup {
    /// Checks a heartbeat.
    pub(in crate::group) fn admit(
        &self,
        call: &ConsumerHeartbeatCall,
        ctx: &Context<'_>,
    ) -> Result<Admission<Consumer>, GroupError> {
        let update = |old| updated_profile(old, call);
        let admission = self.admit_caller(call.caller(), call.owned.as_ref(), update, ctx)?;
        // An expression is also the key of a record.
        let fits = call.pattern.as_ref().is_none_or(|pattern| pattern.len() <= NAME_BYTES_MAX);
        if fits { Ok(admission) } else { Err(GroupError::GroupTooLarge) }
    }

    /// Handles a heartbeat that [`ConsumerGroup::admit`] has accepted.
    pub(in crate::group) fn heartbeat(
        &mut self,
        admission: Admission<Consumer>,
        call: &ConsumerHeartbeatCall,
        token: Token,
        ctx: &mut Context<'_>,
    ) {
        let member_id = admission.member_id.clone();
        let is_changed = self.update_member(admission, call.owned.as_ref(), None, ctx);
        let is_joining = call.member_epoch == JOIN_EPOCH;
        // A client sends all fields after an error, in which it may have lost a reply.
        let is_complete = call.rebalance_timeout_ms.is_some()
            && (call.topics.is_some() || call.pattern.is_some())
            && call.owned.is_some();
        // The interval is no shorter during a rebalance, because librdkafka also uses it as the timeout of its heartbeats.
        let heartbeat_interval_ms = Consumer::timing(&self.id, ctx).heartbeat_interval_ms;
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
        Admission { member_id, replaced, profile }: Admission<Consumer>,
        owned: Option<&Assignment>,
        client_reason: Option<&str>,
        ctx: &mut Context<'_>,
    ) -> bool {
        let mut cause = replaced.as_ref().map(|_| Cause::StaticReturned);
        if let Some(old_id) = replaced {
            self.replace_member(&old_id, &member_id, ctx);
        }
        let old = self.members.get(&member_id).map(|member| &member.profile);
        let (mut reason, mut is_subscription_changed) = (None, false);
        if old != Some(&profile) {
            let is_new = old.is_none();
            let action = if is_new { "joined" } else { "changed its subscription" };
            let old = old.cloned().unwrap_or_default();
            let assignor = self.assignor(ctx);
            let is_pattern_changed = old.pattern != profile.pattern;
            is_subscription_changed = is_pattern_changed || old.topics != profile.topics;
            // A new expression changes nothing before it is resolved.
            let is_resolved =
                profile.pattern.as_deref().is_none_or(|p| self.own.resolved.contains_key(p));
            let is_effective = old.topics != profile.topics || (is_pattern_changed && is_resolved);
            self.write(ConsumerRecord::Member(member_id.clone(), Some(profile)), ctx);
            self.delete_pattern_if_unused(old.pattern.as_deref(), ctx);
            if is_effective || self.assignor(ctx) != assignor {
                reason = Some(format!("member {member_id} {action}"));
                cause = Some(if is_effective {
                    Cause::SubscriptionChanged
                } else {
                    Cause::MemberChanged
                });
            }
            if is_new {
                cause = Some(Cause::Joined);
            }
        }
        if let Some(cause) = cause {
            self.note_member(&member_id, cause, client_reason, ctx);
        }
        if reason.is_some() || !self.own.are_topics_checked {
            self.update_epoch(reason.as_deref(), ctx);
        }
        self.update_target(ctx);
        self.renew_session(&member_id, ctx);
        self.reconcile(&member_id, Report { owned, is_subscription_changed }, ctx)
    }

    fn replace_member(&mut self, old_id: &MemberId, new_id: &MemberId, ctx: &mut Context<'_>) {
        // The caller can be a member already, under no or another instance id.
        let is_merged = old_id != new_id && self.members.contains_key(new_id);
        if is_merged {
            self.remove_members(std::slice::from_ref(new_id), ctx);
        }
        self.hand_over(old_id, new_id, ctx);
        if is_merged {
            self.note_member(new_id, Cause::StaticReplaced, None, ctx);
            self.update_epoch(Some("a member took the place of another"), ctx);
        }
    }
}

fn updated_profile(old: Profile, call: &ConsumerHeartbeatCall) -> Profile {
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
