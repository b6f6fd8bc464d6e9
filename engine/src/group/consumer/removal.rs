//! The deadlines of members, and the removal of members and of the whole group.

use super::call::{ConsumerHeartbeatCall, STATIC_LEAVE_EPOCH};
use super::group::ConsumerGroup;
use super::member::{CurrentAssignment, Member, MemberState, PartitionEpochs};
use super::record::{ConsumerRecord, TargetEpoch};
use crate::coordinator::CoordinatorRecord;
use crate::group::context::Context;
use crate::group::timers::TimerKey;
use crate::group::{GroupError, MemberId};
use crate::types::TimestampMs;

impl ConsumerGroup {
    pub(super) fn renew_session(&self, member_id: &MemberId, ctx: &mut Context<'_>) {
        let Some(member) = self.members.get(member_id) else { return };
        let timeout_ms = match &member.profile.classic {
            Some(classic) => classic.session_timeout_ms,
            None => ctx.consumer_timing(&self.id).session_timeout_ms,
        };
        start_timer(TimerKey::Member(self.id.clone(), member_id.clone()), timeout_ms, ctx);
    }

    pub(super) fn rebalance_timer(&self, member_id: &MemberId) -> TimerKey {
        TimerKey::Rebalance(self.id.clone(), member_id.clone())
    }

    pub(super) fn start_rebalance_timer(&self, member_id: &MemberId, ctx: &mut Context<'_>) {
        if let Some(member) = self.members.get(member_id) {
            start_timer(self.rebalance_timer(member_id), member.profile.rebalance_timeout_ms, ctx);
        }
    }

    /// Limits the time in which a member gives up partitions. For a member of the classic protocol, the rebalance timeout limits
    /// the time until its next join or sync instead.
    pub(super) fn restart_revocation_timer(&self, member_id: &MemberId, ctx: &mut Context<'_>) {
        let Some(Member { profile, current, .. }) = self.members.get(member_id) else { return };
        if current.state == MemberState::Unrevoked
            && !current.is_away()
            && profile.classic.is_none()
        {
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
        call: &ConsumerHeartbeatCall,
        ctx: &mut Context<'_>,
    ) -> Result<Option<MemberId>, GroupError> {
        let (id, member) = self.find_member(&call.member_id, call.instance_id.as_deref())?;
        let id = id.clone();
        if call.member_epoch != STATIC_LEAVE_EPOCH {
            return Ok(Some(id));
        }
        // The member stays until its session ends. Its successor owns the partitions from its first epoch on.
        let away = CurrentAssignment {
            epoch: STATIC_LEAVE_EPOCH,
            assigned: member.current.assigned.keys().map(|partition| (*partition, 0)).collect(),
            revoking: PartitionEpochs::new(),
            ..member.current
        };
        self.write(ConsumerRecord::Current(id.clone(), Some(away)), ctx);
        self.restart_revocation_timer(&id, ctx);
        self.flush(ctx);
        Ok(None)
    }

    /// Stages the removal of members. [`ConsumerGroup::rebalance_remaining`] or a conversion must follow.
    pub(in crate::group) fn remove_members(&mut self, ids: &[MemberId], ctx: &mut Context<'_>) {
        for member_id in ids {
            let Some(member) = self.members.get(member_id) else { continue };
            let pattern = member.profile.pattern.clone();
            self.delete_member(member_id, ctx);
            self.delete_pattern_if_unused(pattern.as_deref(), ctx);
        }
    }

    /// Kafka refuses to load these tombstones in another order.
    pub(super) fn delete_member(&mut self, member_id: &MemberId, ctx: &mut Context<'_>) {
        self.write(ConsumerRecord::Current(member_id.clone(), None), ctx);
        self.write(ConsumerRecord::Target(member_id.clone(), None), ctx);
        self.write(ConsumerRecord::Member(member_id.clone(), None), ctx);
        self.cancel_member_timers(member_id, ctx);
    }

    /// Starts the epoch in which the remaining members share the partitions of removed ones.
    pub(in crate::group) fn rebalance_remaining(&mut self, reason: &str, ctx: &mut Context<'_>) {
        self.update_epoch(Some(reason), ctx);
        if self.members.is_empty() {
            let empty = TargetEpoch { epoch: self.epoch(), timestamp_ms: 0 };
            self.write(ConsumerRecord::TargetEpoch(Some(empty)), ctx);
        }
        self.flush(ctx);
    }

    /// Builds the records that delete the group, in the order that Kafka requires.
    pub(in crate::group) fn tombstones(&self, wall_ms: TimestampMs) -> Vec<CoordinatorRecord> {
        let members = || self.members.keys().cloned();
        let records = (members().map(|id| ConsumerRecord::Current(id, None)))
            .chain(members().map(|id| ConsumerRecord::Target(id, None)))
            .chain([ConsumerRecord::TargetEpoch(None)])
            .chain(members().map(|id| ConsumerRecord::Member(id, None)))
            .chain(self.resolved.keys().map(|text| ConsumerRecord::Pattern(text.clone(), None)))
            .chain([ConsumerRecord::Topics { exists: false }, ConsumerRecord::Epoch(None)]);
        // Encoding cannot fail, because the names were in records before.
        records.filter_map(|record| record.encode(&self.id, wall_ms).ok()).collect()
    }
}

fn start_timer(key: TimerKey, timeout_ms: i32, ctx: &mut Context<'_>) {
    ctx.timers.set(key, ctx.clock.monotonic.plus_ms(u64::try_from(timeout_ms).unwrap_or(0)));
}
