//! `JoinGroup` for a classic group.

use super::group::ClassicGroup;
use super::member::{Member, Protocols, dedup_protocols, generate_member_id};
use super::memory::pending_bytes;
use crate::coordinator::Token;
use crate::group::call::{GroupError, GroupState, JoinCall, JoinReply};
use crate::group::context::Context;
use crate::group::rebalances::{Cause, Participant};
use crate::group::subscription::subscribed_topics;
use crate::group::timers::TimerKey;
use crate::group::{GroupReply, MemberId};

/// The reply to a join, or none if the join stays pending until the join phase ends.
type ImmediateReply = Option<Result<JoinReply, GroupError>>;

impl ClassicGroup {
    /// Handles `JoinGroup` from a new member or one that rejoins.
    pub(in crate::group) fn join(&mut self, call: &JoinCall, token: Token, ctx: &mut Context<'_>) {
        let reply = if !self.accepts(&call.member_id, ctx.config.members_max) {
            self.remove_pending(&call.member_id, ctx);
            self.note_member(&call.member_id, Cause::TooManyMembers, None, ctx);
            self.remove(&call.member_id, &GroupError::GroupMaxSizeReached, ctx);
            self.maybe_complete_join(ctx);
            Some(Err(GroupError::GroupMaxSizeReached))
        } else if !self.supports(&call.protocol_type, &call.protocols) {
            Some(Err(GroupError::InconsistentGroupProtocol))
        } else if call.member_id.is_empty() {
            self.join_without_id(call, token, ctx)
        } else {
            self.join_with_id(call, token, ctx)
        };
        if let Some(reply) = reply {
            ctx.reply(token, GroupReply::Join(reply));
        }
    }

    /// Whether the group size limit admits the member.
    fn accepts(&self, member_id: &str, members_max: usize) -> bool {
        let member = self.members.get(member_id);
        match self.state {
            GroupState::PreparingRebalance => {
                member.is_some_and(|member| member.awaiting_join.is_some())
                    || self.awaiting_join_count() < members_max
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                member.is_some() || self.members.len() < members_max
            }
            _ => true,
        }
    }

    fn join_without_id(
        &mut self,
        call: &JoinCall,
        token: Token,
        ctx: &mut Context<'_>,
    ) -> ImmediateReply {
        let new_id = generate_member_id(call);
        if self.members.contains_key(&new_id) || self.pending_joins.contains(&new_id) {
            // Practically impossible: the same random bits were used before. The client retries.
            return Some(Err(GroupError::UnknownMemberId));
        }
        let instance_id = call.instance_id.as_deref();
        if let Some(old_id) = instance_id.and_then(|id| self.static_members.get(id)).cloned() {
            self.replace_static_member(call, token, (&old_id, new_id), ctx);
            None
        } else if call.require_known_member_id && instance_id.is_none() {
            let timeout_ms = u64::try_from(call.session_timeout_ms).unwrap_or(0);
            let key = TimerKey::Member(self.id.clone(), new_id.clone());
            ctx.timers.set(key, ctx.clock.monotonic.plus_ms(timeout_ms));
            self.pending_joins.insert(new_id.clone());
            self.member_bytes += pending_bytes(&new_id);
            Some(Err(GroupError::MemberIdRequired { member_id: new_id.to_string() }))
        } else {
            self.add_member(call, token, new_id, ctx);
            None
        }
    }

    fn join_with_id(
        &mut self,
        call: &JoinCall,
        token: Token,
        ctx: &mut Context<'_>,
    ) -> ImmediateReply {
        if let Some(pending_id) = self.pending_joins.get(call.member_id.as_str()).cloned() {
            if call.instance_id.is_some() {
                // Only dynamic members get an id before they join.
                return Some(Err(GroupError::UnknownMemberId));
            }
            self.add_member(call, token, pending_id, ctx);
            return None;
        }
        if let Err(error) = self.validate_member(&call.member_id, call.instance_id.as_deref()) {
            return Some(Err(error));
        }
        let protocols = dedup_protocols(&call.protocols);
        let is_same = self.members.get(call.member_id.as_str())?.protocols == protocols;
        let must_rebalance = match self.state {
            GroupState::PreparingRebalance => true,
            // An unchanged member rejoins because the reply to its join was lost.
            GroupState::CompletingRebalance => !is_same,
            // A leader rejoins to trigger a new assignment.
            GroupState::Stable => !is_same || self.is_leader(&call.member_id),
            _ => return Some(Err(GroupError::UnknownMemberId)),
        };
        if must_rebalance {
            if let Some(cause) = self.cause_of_rejoin(call) {
                self.note_join(&call.member_id, cause, call, ctx);
            }
            self.defer_join(call, &call.member_id, protocols, Some(token), ctx);
            self.rebalance_or_complete(&format!("member rejoined: {}", call.requested_by), ctx);
            return None;
        }
        let mut joined = self.join_reply(&call.member_id);
        if self.state == GroupState::Stable {
            joined.members.clear();
        }
        Some(Ok(joined))
    }

    /// Returns none for a member that only takes part in a rebalance.
    fn cause_of_rejoin(&self, call: &JoinCall) -> Option<Cause> {
        let old = &self.members.get(call.member_id.as_str())?.protocols.first()?.1;
        let new = &call.protocols.first()?.1;
        if self.uses_consumer_protocol()
            && old != new
            && subscribed_topics(old) != subscribed_topics(new)
        {
            Some(Cause::SubscriptionChanged)
        } else if self.state == GroupState::PreparingRebalance {
            None
        } else if self.is_leader(&call.member_id) {
            Some(Cause::LeaderRejoined)
        } else {
            Some(Cause::Rejoined)
        }
    }

    /// Names the client of the call, because a static member keeps the client id and the host of its predecessor.
    fn note_join(&self, member_id: &str, cause: Cause, call: &JoinCall, ctx: &mut Context<'_>) {
        let client = (&*call.client_id, &*call.client_host);
        let member = Participant::new(member_id, call.instance_id.as_deref(), client);
        let why = (cause, call.reason.as_deref());
        ctx.rebalances.note(ctx.clock.wall_ms, (&self.id, self.generation), why, Some(member));
    }

    fn add_member(&mut self, call: &JoinCall, token: Token, id: MemberId, ctx: &mut Context<'_>) {
        if self.members.is_empty() {
            self.protocol_type = Some(call.protocol_type.clone());
        }
        if self.initial_delay.is_some() {
            self.new_member_added = true;
        }
        self.note_join(&id, Cause::Joined, call, ctx);
        self.insert(Member::new(id.clone(), call, dedup_protocols(&call.protocols), token));
        let at = ctx.clock.monotonic.plus_ms(ctx.config.new_member_join_timeout_ms);
        ctx.timers.set(TimerKey::Member(self.id.clone(), id), at);
        self.rebalance_or_complete(&format!("member joined: {}", call.requested_by), ctx);
    }

    /// Updates a member that rejoins, and keeps its join pending. A previous pending join fails, because the client has
    /// given up on it.
    fn defer_join(
        &mut self,
        call: &JoinCall,
        member_id: &str,
        protocols: Protocols,
        token: Option<Token>,
        ctx: &mut Context<'_>,
    ) {
        self.set_protocols(member_id, protocols);
        if let Some(member) = self.members.get_mut(member_id) {
            member.rebalance_timeout_ms = call.rebalance_timeout_ms.max(0);
            member.session_timeout_ms = call.session_timeout_ms.max(0);
        }
        if let Some(old) = self.set_awaiting_join(member_id, token) {
            ctx.reply(old, GroupReply::Join(Err(GroupError::RebalanceInProgress)));
        }
    }

    /// Handles a static member that restarted and got a new member id (KIP-345). The old id is fenced. If the group is
    /// stable and would select the same protocol, the member keeps its assignment and there is no rebalance.
    fn replace_static_member(
        &mut self,
        call: &JoinCall,
        token: Token,
        (old_id, new_id): (&MemberId, MemberId),
        ctx: &mut Context<'_>,
    ) {
        let old_leader = self.leader.clone();
        self.replace_member_id(old_id, &new_id, ctx);
        let protocols = dedup_protocols(&call.protocols);
        self.defer_join(call, &new_id, protocols, Some(token), ctx);
        self.renew_session(&new_id, ctx);
        let keeps_assignment =
            self.state == GroupState::Stable && self.select_protocol() == self.protocol;
        let cause = if keeps_assignment { Cause::StaticReturned } else { Cause::StaticReplaced };
        self.note_join(&new_id, cause, call, ctx);
        match self.state {
            GroupState::Stable if keeps_assignment => {
                let mut joined = self.join_reply(&new_id);
                if call.supports_skip_assignment {
                    joined.skip_assignment = self.is_leader(&new_id);
                } else {
                    // An old client that finds itself to be the leader would compute a new assignment, so it gets the
                    // id of the old leader.
                    joined.leader = old_leader.as_deref().unwrap_or_default().to_owned();
                    joined.members.clear();
                }
                self.reply_when_stored(new_id, joined, ctx);
            }
            GroupState::Stable | GroupState::CompletingRebalance => {
                self.prepare_rebalance(
                    &format!("static member restarted: {}", call.requested_by),
                    ctx,
                );
            }
            GroupState::PreparingRebalance => self.maybe_complete_join(ctx),
            _ => {}
        }
    }

    /// Changes the id of a member and fences pending calls that use the old id.
    fn replace_member_id(&mut self, old_id: &MemberId, new_id: &MemberId, ctx: &mut Context<'_>) {
        let has_pending_sync = self.pending_syncs.contains(old_id);
        let Some(mut member) = self.take(old_id) else { return };
        ctx.timers.cancel(&TimerKey::Member(self.id.clone(), old_id.clone()));
        if let Some(old) = member.awaiting_join.take() {
            ctx.reply(old, GroupReply::Join(Err(GroupError::FencedInstanceId)));
        }
        if let Some(old) = member.awaiting_sync.take() {
            ctx.reply(old, GroupReply::Sync(Err(GroupError::FencedInstanceId)));
        }
        member.id = new_id.clone();
        member.is_new = false;
        self.insert(member);
        if has_pending_sync {
            self.pending_syncs.insert(new_id.clone());
        }
        if self.is_leader(old_id) {
            self.leader = Some(new_id.clone());
        }
    }
}
