//! Heartbeats and session timeouts of a classic group.

use super::group::ClassicGroup;
use crate::group::call::{GroupError, GroupState, HeartbeatCall};
use crate::group::context::Context;
use crate::group::rebalances::Cause;
use crate::group::timers::TimerKey;

impl ClassicGroup {
    /// Handles `Heartbeat`.
    pub(in crate::group) fn heartbeat(
        &mut self,
        call: &HeartbeatCall,
        ctx: &mut Context<'_>,
    ) -> Result<(), GroupError> {
        self.validate_member(&call.member_id, call.instance_id.as_deref())?;
        if call.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        self.renew_session(&call.member_id, ctx);
        match self.state {
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
            _ => Err(GroupError::UnknownMemberId),
        }
    }

    /// Restarts the session timeout of a member.
    pub(in crate::group) fn renew_session(&self, member_id: &str, ctx: &mut Context<'_>) {
        if let Some(member) = self.members.get(member_id) {
            let timeout_ms = u64::try_from(member.session_timeout_ms).unwrap_or(0);
            let key = TimerKey::Member(self.id.clone(), member.id.clone());
            ctx.timers.set(key, ctx.clock.monotonic.plus_ms(timeout_ms));
        }
    }

    /// Removes a member whose session has timed out, or a pending member that did not join in time.
    pub(in crate::group) fn on_session_timeout(&mut self, member_id: &str, ctx: &mut Context<'_>) {
        if self.pending_joins.contains(member_id) {
            self.remove_pending(member_id, ctx);
            self.complete_if_all_joined(ctx);
            return;
        }
        // The session of a member whose call is pending restarts when the call is answered.
        if self.members.get(member_id).is_none_or(|member| member.is_awaiting_reply()) {
            return;
        }
        self.note_member(member_id, Cause::SessionExpired, None, ctx);
        self.remove(member_id, &GroupError::UnknownMemberId, ctx);
        match self.state {
            GroupState::Stable | GroupState::CompletingRebalance => {
                self.prepare_rebalance(&format!("member {member_id} timed out"), ctx);
            }
            GroupState::PreparingRebalance => self.complete_if_all_joined(ctx),
            _ => {}
        }
    }

    /// Completes the join phase, even during the initial delay, if all members have joined.
    fn complete_if_all_joined(&mut self, ctx: &mut Context<'_>) {
        if self.state == GroupState::PreparingRebalance && self.has_all_joined() {
            self.complete_join(ctx);
        }
    }
}
