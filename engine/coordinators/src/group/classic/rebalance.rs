//! The rebalance of a classic group, from the first join until all members know the new generation.

use bytes::Bytes;

use super::group::{ClassicGroup, InitialDelay};
use crate::group::GroupReply;
use crate::group::call::{GroupError, GroupState};
use crate::group::context::Context;
use crate::group::in_flight::OnCommit;
use crate::group::rebalances::{Cause, Participant};
use crate::group::timers::TimerKey;

/// Shortest interval between checks of a join phase that no member has joined. Milliseconds.
const JOIN_RETRY_MS_MIN: u64 = 1_000;

impl ClassicGroup {
    /// Notes why the whole group is about to rebalance.
    pub(in crate::group) fn note(&self, cause: Cause, ctx: &mut Context<'_>) {
        ctx.rebalances.note(ctx.clock.wall_ms, (&self.id, self.generation), (cause, None), None);
    }

    /// Notes what a member has done, with its own `reason`. This must precede its removal and the next generation.
    pub(super) fn note_member(
        &self,
        member_id: &str,
        cause: Cause,
        reason: Option<&str>,
        ctx: &mut Context<'_>,
    ) {
        let Some(member) = self.members.get(member_id) else { return };
        let client = (&*member.client_id, &*member.client_host);
        let member = Some(Participant::new(member_id, member.instance_id.as_deref(), client));
        ctx.rebalances.note(
            ctx.clock.wall_ms,
            (&self.id, self.generation),
            (cause, reason),
            member,
        );
    }

    /// Starts a rebalance, or completes the join phase of the current one if all members have joined.
    pub(super) fn rebalance_or_complete(&mut self, reason: &str, ctx: &mut Context<'_>) {
        match self.state {
            GroupState::Empty | GroupState::Stable | GroupState::CompletingRebalance => {
                self.prepare_rebalance(reason, ctx);
            }
            GroupState::PreparingRebalance => self.maybe_complete_join(ctx),
            _ => {}
        }
    }

    /// Completes the join phase if all members have joined and no initial delay is running.
    pub(super) fn maybe_complete_join(&mut self, ctx: &mut Context<'_>) {
        let preparing = self.state == GroupState::PreparingRebalance;
        if preparing && self.initial_delay.is_none() && self.has_all_joined() {
            self.complete_join(ctx);
        }
    }

    /// Starts the join phase of a rebalance. Members learn from their heartbeats that they must rejoin.
    pub(in crate::group) fn prepare_rebalance(&mut self, reason: &str, ctx: &mut Context<'_>) {
        let (group, generation, members) = (&*self.id, self.generation, self.size());
        tracing::info!(group, generation, members, %reason, "group rebalance started");
        if self.state == GroupState::CompletingRebalance {
            self.reset_assignment(&GroupError::RebalanceInProgress, ctx);
        }
        self.pending_syncs.clear();
        self.returned.clear();
        ctx.timers.cancel(&TimerKey::Sync(self.id.clone()));
        let is_initial = self.state == GroupState::Empty;
        self.transition_to(GroupState::PreparingRebalance, ctx.clock.wall_ms);
        if is_initial {
            let delay_ms = ctx.config.initial_rebalance_delay_ms;
            let remaining_ms = self.rebalance_timeout_ms().saturating_sub(delay_ms);
            self.start_initial_delay(InitialDelay { delay_ms, remaining_ms }, ctx);
        } else if self.has_all_joined() {
            self.complete_join(ctx);
        } else {
            let at = ctx.clock.monotonic.plus_ms(self.rebalance_timeout_ms());
            ctx.timers.set(TimerKey::Join(self.id.clone()), at);
        }
    }

    fn start_initial_delay(&mut self, delay: InitialDelay, ctx: &mut Context<'_>) {
        self.new_member_added = false;
        self.initial_delay = Some(delay);
        let at = ctx.clock.monotonic.plus_ms(delay.delay_ms);
        ctx.timers.set(TimerKey::Join(self.id.clone()), at);
    }

    /// Handles the end of the initial delay or of the rebalance timeout.
    pub(in crate::group) fn on_join_timeout(&mut self, ctx: &mut Context<'_>) {
        if self.state != GroupState::PreparingRebalance {
            return;
        }
        match self.initial_delay {
            Some(InitialDelay { delay_ms, remaining_ms })
                if self.new_member_added && remaining_ms != 0 =>
            {
                let next_ms = ctx.config.initial_rebalance_delay_ms.min(remaining_ms);
                let remaining_ms = remaining_ms.saturating_sub(delay_ms);
                self.start_initial_delay(InitialDelay { delay_ms: next_ms, remaining_ms }, ctx);
            }
            _ => self.complete_join(ctx),
        }
    }

    /// Completes the join phase: removes dynamic members that have not rejoined and starts the next generation.
    pub(super) fn complete_join(&mut self, ctx: &mut Context<'_>) {
        ctx.timers.cancel(&TimerKey::Join(self.id.clone()));
        let absent = self.members.values().filter(|m| m.awaiting_join.is_none() && !m.is_static());
        for member_id in absent.map(|member| member.id.clone()).collect::<Vec<_>>() {
            self.note_member(&member_id, Cause::RebalanceTimeout, None, ctx);
            self.remove(&member_id, &GroupError::UnknownMemberId, ctx);
        }
        if !self.members.is_empty() && !self.elect_joined_leader() {
            // Only static members are left and none has rejoined: wait for them or for their session timeouts.
            let wait_ms = self.rebalance_timeout_ms().max(JOIN_RETRY_MS_MIN);
            ctx.timers.set(TimerKey::Join(self.id.clone()), ctx.clock.monotonic.plus_ms(wait_ms));
            return;
        }
        self.init_next_generation(ctx.clock.wall_ms);
        if self.state == GroupState::Empty {
            tracing::info!(group = &*self.id, generation = self.generation, "group is empty");
            self.store_empty_group(ctx);
        } else {
            self.reply_to_joins(ctx);
            let at = ctx.clock.monotonic.plus_ms(self.rebalance_timeout_ms());
            ctx.timers.set(TimerKey::Sync(self.id.clone()), at);
        }
    }

    /// Elects a new leader if the current one has not rejoined. Returns false if no member has.
    fn elect_joined_leader(&mut self) -> bool {
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        if leader.is_some_and(|leader| leader.awaiting_join.is_some()) {
            return true;
        }
        let Some(joined) = self.members.values().find(|member| member.awaiting_join.is_some())
        else {
            return false;
        };
        self.leader = Some(joined.id.clone());
        true
    }

    /// Answers all pending joins. The members must sync next.
    fn reply_to_joins(&mut self, ctx: &mut Context<'_>) {
        let ids = self.members.keys().cloned().collect::<Vec<_>>();
        for member_id in ids {
            if let Some(token) = self.set_awaiting_join(&member_id, None) {
                ctx.reply(token, GroupReply::Join(Ok(self.join_reply(&member_id))));
            }
            if let Some(member) = self.members.get_mut(&member_id) {
                member.is_new = false;
            }
            self.renew_session(&member_id, ctx);
            self.pending_syncs.insert(member_id);
        }
    }

    /// Stores that the group is empty, so that its members do not reappear after a restart.
    fn store_empty_group(&mut self, ctx: &mut Context<'_>) {
        // This does not fail: the length of strings is checked when a member joins.
        if let Ok(record) = self.to_record(ctx.clock.wall_ms) {
            ctx.append(vec![record], OnCommit::default());
        }
    }

    /// Discards the assignment and fails the calls that wait for it with `error`.
    pub(super) fn reset_assignment(&mut self, error: &GroupError, ctx: &mut Context<'_>) {
        self.storing_assignment = None;
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
        }
        self.reply_to_syncs(Some(error), ctx);
    }

    /// Answers all pending syncs with the assignment of the member, or with `error`.
    pub(super) fn reply_to_syncs(&mut self, error: Option<&GroupError>, ctx: &mut Context<'_>) {
        let ids = self.members.keys().cloned().collect::<Vec<_>>();
        for member_id in ids {
            let Some(member) = self.members.get_mut(&member_id) else { continue };
            let Some(token) = member.awaiting_sync.take() else { continue };
            let assignment = member.assignment.clone();
            let result = match error {
                Some(error) => Err(error.clone()),
                None => Ok(self.sync_reply(assignment)),
            };
            ctx.reply(token, GroupReply::Sync(result));
            self.renew_session(&member_id, ctx);
        }
    }
}
