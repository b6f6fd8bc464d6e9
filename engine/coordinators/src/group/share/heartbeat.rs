//! `ShareGroupHeartbeat`.

use std::sync::Arc;

use super::call::{ShareHeartbeatCall, ShareHeartbeatReply};
use super::group::ShareGroup;
use super::record::{Share, ShareGroupRecord, ShareProfile};
use crate::group::assignor::{Assignment, to_assignment};
use crate::group::context::Context;
use crate::group::epochs::{Admission, JOIN_EPOCH, LEAVE_EPOCH, Protocol};
use crate::group::rebalances::Cause;
use crate::group::{GroupError, MemberId};

impl ShareGroup {
    /// Stages the records of a heartbeat. An error leaves the group unchanged.
    pub(in crate::group) fn heartbeat(
        &mut self,
        call: &ShareHeartbeatCall,
        ctx: &mut Context<'_>,
    ) -> Result<ShareHeartbeatReply, GroupError> {
        if call.member_epoch == LEAVE_EPOCH {
            let member_id = self.find_member(&call.member_id, None)?.0.clone();
            self.note_member(&member_id, Cause::Left, None, ctx);
            self.remove_member(&member_id, &format!("member {member_id} left"), ctx);
            return Ok(ShareHeartbeatReply { member_epoch: LEAVE_EPOCH, ..Default::default() });
        }
        // A member owns nothing exclusively, so its previous epoch is always acceptable.
        let (owned, update) = (Assignment::new(), |old| updated_profile(old, call));
        let admission = self.admit_caller(call.caller(), Some(&owned), update, ctx)?;
        let heartbeat_interval_ms = Share::timing(&self.id, ctx).heartbeat_interval_ms;
        if let Some(names) = &call.topics {
            let topics = names.iter().filter_map(|name| ctx.metadata.image.topics.by_name(name));
            let has_new = topics.clone().any(|topic| self.own.partitions.is_new(topic.id));
            let unset = topics.clone().filter(|topic| {
                !self.is_subscribed(&topic.name) && self.own.partitions.has_unset_starts(topic.id)
            });
            if (has_new || unset.clone().next().is_some()) && call.start_offsets.is_none() {
                return Ok(ShareHeartbeatReply {
                    needs_start_offsets: true,
                    heartbeat_interval_ms,
                    ..Default::default()
                });
            }
            // This record precedes the member's. Otherwise, a crash between them would make the topics look newly created.
            let mut partitions = self.own.partitions.clone();
            unset.for_each(|topic| partitions.set_starts(topic, call));
            topics.for_each(|topic| partitions.add_missing(topic, Some(call)));
            if has_new {
                self.check_room(&partitions, ctx)?;
            }
            self.write_partitions(partitions, ctx)?;
        }
        Ok(ShareHeartbeatReply {
            heartbeat_interval_ms,
            is_state_check_due: self.begin_state_check(call.member_epoch == JOIN_EPOCH, ctx),
            ..self.update_member(admission, call, ctx)
        })
    }

    /// Stores the member, brings the group epoch and the target up to date, and moves the member there.
    fn update_member(
        &mut self,
        Admission { member_id, profile, .. }: Admission<Share>,
        call: &ShareHeartbeatCall,
        ctx: &mut Context<'_>,
    ) -> ShareHeartbeatReply {
        let old = self.members.get(&member_id);
        let may_lack_assignment = call.member_epoch == JOIN_EPOCH
            || call.topics.is_some()
            || old.is_some_and(|old| old.current.epoch != call.member_epoch);
        let is_subscription_changed = old.is_none_or(|old| old.profile.topics != profile.topics);
        let (cause, action) = match old {
            Some(_) => (Cause::SubscriptionChanged, "changed its subscription"),
            None => (Cause::Joined, "joined"),
        };
        if old.is_none_or(|old| old.profile != profile) {
            self.write(ShareGroupRecord::Member(member_id.clone(), Some(profile)), ctx);
        }
        let is_change_due = self.is_change_due(ctx);
        if is_subscription_changed {
            self.note_member(&member_id, cause, None, ctx);
            self.start_epoch(&format!("member {member_id} {action}"), ctx);
        } else if is_change_due {
            self.note(Cause::PartitionsInitialized, ctx);
            self.start_epoch("partitions need to be initialized", ctx);
        }
        let change = is_change_due.then(|| self.begin_pending_change(ctx));
        self.update_target(ctx);
        self.renew_session(&member_id, ctx);
        let is_changed = self.reconcile(&member_id, is_subscription_changed, ctx);
        let member = &self.members[&member_id];
        let is_initializing = self.own.partitions.topics.values().any(|topic| {
            topic.initializing.values().any(|start| start.offset().is_some())
                && member.profile.topics.contains(&*topic.name)
        });
        ShareHeartbeatReply {
            member_epoch: member.current.epoch,
            assignment: (may_lack_assignment || is_changed)
                .then(|| to_assignment(member.current.owned())),
            awaits_state: is_initializing || self.is_resetting(ctx),
            change,
            ..Default::default()
        }
    }

    pub(in crate::group) fn remove_member(
        &mut self,
        member_id: &MemberId,
        reason: &str,
        ctx: &mut Context<'_>,
    ) {
        self.delete_member(member_id, ctx);
        self.start_epoch(reason, ctx);
        self.finish_removal(ctx);
    }
}

fn updated_profile(old: ShareProfile, call: &ShareHeartbeatCall) -> ShareProfile {
    ShareProfile {
        rack_id: call.rack_id.clone().or(old.rack_id),
        client_id: call.client_id.clone(),
        client_host: call.client_host.clone(),
        topics: call.topics.clone().map_or(old.topics, Arc::new),
    }
}
