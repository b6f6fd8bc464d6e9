//! `SyncGroup` for a classic group: the leader's assignment is stored and then distributed.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::group::ClassicGroup;
use crate::coordinator::Token;
use crate::coordinator::budget::Growth;
use crate::group::GroupReply;
use crate::group::call::{GroupError, GroupState, SyncCall};
use crate::group::context::Context;
use crate::group::in_flight::AppendNumber;
use crate::group::rebalances::Cause;
use crate::group::timers::TimerKey;

impl ClassicGroup {
    /// Handles `SyncGroup`. The leader's call contains the assignment of every member.
    pub(in crate::group) fn sync(&mut self, call: &SyncCall, token: Token, ctx: &mut Context<'_>) {
        let check_room = |()| ctx.check_room(&self.id, Growth::Member, self.sync_growth(call));
        if let Err(error) = self.validate_sync(call).and_then(check_room) {
            return ctx.reply(token, GroupReply::Sync(Err(error)));
        }
        self.mark_synced(&call.member_id, ctx);
        if self.state == GroupState::Stable {
            let member = self.members.get(call.member_id.as_str());
            let assignment = member.map(|member| member.assignment.clone()).unwrap_or_default();
            return ctx.reply(token, GroupReply::Sync(Ok(self.sync_reply(assignment))));
        }
        let member = self.members.get_mut(call.member_id.as_str());
        let old = member.and_then(|member| member.awaiting_sync.replace(token));
        if let Some(old) = old {
            // The client has sent the call again, so it has given up on the first one.
            ctx.reply(old, GroupReply::Sync(Err(GroupError::RebalanceInProgress)));
        }
        if self.is_leader(&call.member_id) && self.storing_assignment.is_none() {
            self.store_assignment(&call.assignments, ctx);
            self.measure_generation();
        }
    }

    fn validate_sync(&self, call: &SyncCall) -> Result<(), GroupError> {
        self.validate_member(&call.member_id, call.instance_id.as_deref())?;
        if call.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        if differ(&call.protocol_type, &self.protocol_type)
            || differ(&call.protocol, &self.protocol)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }
        match self.state {
            GroupState::CompletingRebalance | GroupState::Stable => Ok(()),
            GroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            _ => Err(GroupError::UnknownMemberId),
        }
    }

    fn mark_synced(&mut self, member_id: &str, ctx: &mut Context<'_>) {
        self.pending_syncs.remove(member_id);
        if self.pending_syncs.is_empty() {
            ctx.timers.cancel(&TimerKey::Sync(self.id.clone()));
        }
    }

    /// Stores the leader's assignment. Members that it does not contain get an empty one.
    fn store_assignment(&mut self, assignments: &[(String, Bytes)], ctx: &mut Context<'_>) {
        let by_id = assignments.iter().map(|(id, bytes)| (id.as_str(), bytes));
        let by_id = by_id.collect::<BTreeMap<_, _>>();
        for member in self.members.values_mut() {
            // Copied, because a slice would keep the whole request in memory as long as the group exists.
            let assignment = by_id.get(&*member.id).map(|bytes| Bytes::copy_from_slice(bytes));
            member.assignment = assignment.unwrap_or_default();
        }
        self.storing_assignment = self.store(ctx);
        if self.storing_assignment.is_none() {
            self.reset_assignment(&GroupError::GroupTooLarge, ctx);
            self.note(Cause::TooLarge, ctx);
            self.prepare_rebalance("the assignment is too large to store", ctx);
        }
    }

    /// Distributes the assignment that append `number` has committed, unless another rebalance has started.
    pub(in crate::group) fn on_assignment_committed(
        &mut self,
        number: AppendNumber,
        ctx: &mut Context<'_>,
    ) {
        if self.storing_assignment.take_if(|storing| *storing == number).is_some() {
            self.reply_to_syncs(None, ctx);
            self.transition_to(GroupState::Stable, ctx.clock.wall_ms);
            let (generation, members) = (self.generation, self.size());
            tracing::info!(group = &*self.id, generation, members, "group rebalance completed");
        }
    }

    /// Removes members that have not sent `SyncGroup` in time.
    pub(in crate::group) fn on_sync_timeout(&mut self, ctx: &mut Context<'_>) {
        let has_generation =
            matches!(self.state, GroupState::CompletingRebalance | GroupState::Stable);
        if has_generation && !self.pending_syncs.is_empty() {
            for member_id in std::mem::take(&mut self.pending_syncs) {
                self.note_member(&member_id, Cause::SyncTimeout, None, ctx);
                self.remove(&member_id, &GroupError::UnknownMemberId, ctx);
            }
            self.prepare_rebalance("members did not fetch their assignment in time", ctx);
        }
    }
}

/// Whether both values are set and not equal.
fn differ(one: &Option<String>, other: &Option<String>) -> bool {
    matches!((one, other), (Some(one), Some(other)) if one != other)
}
