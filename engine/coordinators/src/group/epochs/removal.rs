//! The deadlines of members, and the removal of members and of the whole group.

use std::collections::BTreeMap;

use millrace_formats::types::TimestampMs;

use super::admission::Caller;
use super::group::EpochGroup;
use super::member::{CurrentAssignment, MemberState, STATIC_LEAVE_EPOCH};
use super::protocol::Protocol;
use super::record::{EpochRecord, TargetEpoch};
use crate::coordinator::CoordinatorRecord;
use crate::group::context::Context;
use crate::group::rebalances::Cause;
use crate::group::timers::TimerKey;
use crate::group::{GroupError, MemberId};

impl<P: Protocol> EpochGroup<P> {
    pub(in crate::group) fn renew_session(&self, member_id: &MemberId, ctx: &mut Context<'_>) {
        let Some(member) = self.members.get(member_id) else { return };
        let timeout_ms = P::classic_session_timeout_ms(&member.profile)
            .unwrap_or_else(|| P::timing(&self.id, ctx).session_timeout_ms);
        start_timer(TimerKey::Member(self.id.clone(), member_id.clone()), timeout_ms, ctx);
    }

    pub(in crate::group) fn rebalance_timer(&self, member_id: &MemberId) -> TimerKey {
        TimerKey::Rebalance(self.id.clone(), member_id.clone())
    }

    pub(in crate::group) fn start_rebalance_timer(
        &self,
        member_id: &MemberId,
        ctx: &mut Context<'_>,
    ) {
        if let Some(member) = self.members.get(member_id) {
            let timeout_ms = P::rebalance_timeout_ms(&member.profile);
            start_timer(self.rebalance_timer(member_id), timeout_ms, ctx);
        }
    }

    /// Limits the time in which a member gives up units. For a member of the classic protocol, the rebalance timeout limits
    /// the time until its next join or sync instead.
    pub(in crate::group) fn restart_revocation_timer(
        &self,
        member_id: &MemberId,
        ctx: &mut Context<'_>,
    ) {
        let Some(member) = self.members.get(member_id) else { return };
        let current = &member.current;
        if current.state == MemberState::Unrevoked && !current.is_away() && !member.is_classic() {
            self.start_rebalance_timer(member_id, ctx);
        } else {
            ctx.timers.cancel(&self.rebalance_timer(member_id));
        }
    }

    /// Gives all members their full time again.
    pub(in crate::group) fn restart_timers(&self, ctx: &mut Context<'_>) {
        for member_id in self.members.keys() {
            self.renew_session(member_id, ctx);
            self.restart_revocation_timer(member_id, ctx);
        }
    }

    pub(in crate::group) fn cancel_timers(&self, ctx: &mut Context<'_>) {
        self.members.keys().for_each(|member_id| self.cancel_member_timers(member_id, ctx));
    }

    fn cancel_member_timers(&self, member_id: &MemberId, ctx: &mut Context<'_>) {
        ctx.timers.cancel(&TimerKey::Member(self.id.clone(), member_id.clone()));
        ctx.timers.cancel(&self.rebalance_timer(member_id));
    }

    /// Handles the last heartbeat of a member. Returns its id if it must be removed.
    pub(in crate::group) fn leave(
        &mut self,
        caller: Caller<'_>,
        ctx: &mut Context<'_>,
    ) -> Result<Option<MemberId>, GroupError> {
        let (id, member) = self.find_member(caller.member_id, caller.instance_id)?;
        let id = id.clone();
        if caller.epoch != STATIC_LEAVE_EPOCH {
            self.note_member(&id, Cause::Left, None, ctx);
            return Ok(Some(id));
        }
        self.note_member(&id, Cause::StaticLeft, None, ctx);
        // The member stays until its session ends. Its successor owns the units from its first epoch on.
        let away = CurrentAssignment {
            epoch: STATIC_LEAVE_EPOCH,
            assigned: member.current.assigned.keys().map(|unit| (unit.clone(), 0)).collect(),
            revoking: BTreeMap::new(),
            ..member.current
        };
        self.write(EpochRecord::Current(id.clone(), Some(away)), ctx);
        self.restart_revocation_timer(&id, ctx);
        self.flush(ctx);
        Ok(None)
    }

    /// Kafka refuses to load these tombstones in another order.
    pub(in crate::group) fn delete_member(&mut self, member_id: &MemberId, ctx: &mut Context<'_>) {
        self.write(EpochRecord::Current(member_id.clone(), None), ctx);
        self.write(EpochRecord::Target(member_id.clone(), None), ctx);
        self.write(EpochRecord::Member(member_id.clone(), None), ctx);
        self.cancel_member_timers(member_id, ctx);
    }

    /// Appends the removal of members, after the next group epoch was started. An empty group needs no assignment.
    pub(in crate::group) fn finish_removal(&mut self, ctx: &mut Context<'_>) {
        if self.members.is_empty() {
            let empty = TargetEpoch { epoch: self.epoch(), timestamp_ms: 0 };
            self.write(EpochRecord::TargetEpoch(Some(empty)), ctx);
        }
        self.flush(ctx);
    }

    /// Builds the records that delete the group, in the order that Kafka requires.
    pub(in crate::group) fn tombstones(&self, wall_ms: TimestampMs) -> Vec<CoordinatorRecord> {
        let members = || self.members.keys().cloned();
        let records = (members().map(|id| EpochRecord::Current(id, None)))
            .chain(members().map(|id| EpochRecord::Target(id, None)))
            .chain([EpochRecord::TargetEpoch(None)])
            .chain(members().map(|id| EpochRecord::Member(id, None)))
            .chain(P::extra_tombstones(&self.own).into_iter().map(EpochRecord::Extra))
            .chain([EpochRecord::Epoch(None)]);
        // Encoding cannot fail, because the names were in records before.
        records.filter_map(|record| P::encode(&record, &self.id, wall_ms).ok()).collect()
    }
}

fn start_timer(key: TimerKey, timeout_ms: i32, ctx: &mut Context<'_>) {
    ctx.timers.set(key, ctx.clock.monotonic.plus_ms(u64::try_from(timeout_ms).unwrap_or(0)));
}
