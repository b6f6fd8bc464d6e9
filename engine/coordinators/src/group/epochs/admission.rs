//! Checks who a heartbeat comes from. A call is checked completely before it changes anything, because a change cannot be taken back.

use super::group::EpochGroup;
use super::member::{CurrentAssignment, JOIN_EPOCH, Member};
use super::protocol::{Protocol, Stored};
use super::record::EpochRecord;
use crate::coordinator::budget::Growth;
use crate::group::context::Context;
use crate::group::{GroupError, MemberId};

/// The sender of a heartbeat.
#[derive(Debug, Clone, Copy)]
pub(in crate::group) struct Caller<'a> {
    pub(in crate::group) member_id: &'a str,
    pub(in crate::group) instance_id: Option<&'a str>,
    pub(in crate::group) epoch: i32,
}

/// A call that has passed all checks.
#[derive(Debug)]
pub(in crate::group) struct Admission<P: Stored> {
    pub(in crate::group) member_id: MemberId,
    /// The static member whose place the caller takes.
    pub(in crate::group) replaced: Option<MemberId>,
    pub(in crate::group) profile: P::Profile,
}

impl<P: Protocol> EpochGroup<P> {
    /// Checks the member and the epoch of a heartbeat. `update` turns the caller's previous profile into its new one.
    pub(in crate::group) fn admit_caller(
        &self,
        caller: Caller<'_>,
        owned: Option<&P::Units>,
        update: impl FnOnce(P::Profile) -> P::Profile,
        ctx: &Context<'_>,
    ) -> Result<Admission<P>, GroupError> {
        let Caller { member_id, instance_id, epoch } = caller;
        self.check_size(member_id, instance_id, ctx)?;
        let mut replaced = None;
        let known = if epoch != JOIN_EPOCH {
            let (_, member) = self.find_member(member_id, instance_id)?;
            check_epoch::<P>(&member.current, epoch, owned)?;
            Some(member)
        } else if let Some((id, member)) = self.static_member(instance_id) {
            // A member of the classic protocol does not announce that it leaves.
            if member.is_classic() || member.current.is_away() {
                replaced = Some(id.clone());
            } else if **id != *member_id {
                // Only the owner itself may join again, which it does after it has missed a reply or was fenced.
                return Err(GroupError::UnreleasedInstanceId);
            }
            Some(member)
        } else {
            self.members.get(member_id)
        };
        let profile = update(known.map(|member| member.profile.clone()).unwrap_or_default());
        self.check_storable(Admission { member_id: member_id.into(), replaced, profile }, ctx)
    }

    pub(in crate::group) fn check_size(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        ctx: &Context<'_>,
    ) -> Result<(), GroupError> {
        let has_place = self.size() < P::members_max(ctx.config)
            || self.members.contains_key(member_id)
            || self.static_member(instance_id).is_some();
        if has_place { Ok(()) } else { Err(GroupError::GroupMaxSizeReached) }
    }

    /// Checks that a record and the memory can hold what the member has sent.
    pub(in crate::group) fn check_storable(
        &self,
        admission: Admission<P>,
        ctx: &Context<'_>,
    ) -> Result<Admission<P>, GroupError> {
        let Admission { member_id, profile, replaced } = &admission;
        if self.members.get(member_id).is_some_and(|member| member.profile == *profile) {
            return Ok(admission);
        }
        if !self.can_store(&EpochRecord::Member(member_id.clone(), Some(profile.clone())), ctx) {
            return Err(GroupError::GroupTooLarge);
        }
        let (growth, freed) = match self.members.get(replaced.as_ref().unwrap_or(member_id)) {
            Some(old) => (Growth::Member, Self::bytes_with(&old.profile)),
            None => (Growth::NewMember, 0),
        };
        ctx.check_room(&self.id, growth, Self::bytes_with(profile).saturating_sub(freed))?;
        Ok(admission)
    }

    pub(in crate::group) fn can_store(&self, record: &EpochRecord<P>, ctx: &Context<'_>) -> bool {
        let record = P::encode(record, &self.id, ctx.clock.wall_ms);
        record.is_ok_and(|record| ctx.fits_in_batch([&record].into_iter()))
    }

    /// Gives the units and the target of a static member to its successor, without a rebalance.
    pub(in crate::group) fn hand_over(
        &mut self,
        old_id: &MemberId,
        new_id: &MemberId,
        ctx: &mut Context<'_>,
    ) {
        let Some(Member { profile, current, .. }) = self.members.get(old_id) else { return };
        let current =
            CurrentAssignment { epoch: JOIN_EPOCH, previous_epoch: JOIN_EPOCH, ..current.clone() };
        let (profile, target) = (profile.clone(), self.target(old_id).clone());
        self.delete_member(old_id, ctx);
        self.write(EpochRecord::Member(new_id.clone(), Some(profile)), ctx);
        self.write(EpochRecord::Target(new_id.clone(), Some(target)), ctx);
        self.write(EpochRecord::Current(new_id.clone(), Some(current)), ctx);
    }
}

impl<P: Protocol> Member<P> {
    pub(super) fn is_classic(&self) -> bool {
        P::classic_session_timeout_ms(&self.profile).is_some()
    }
}

/// Accepts the member's epoch, and its previous one if the reply with the new epoch can have been lost.
fn check_epoch<P: Protocol>(
    current: &CurrentAssignment<P::Unit>,
    epoch: i32,
    owned: Option<&P::Units>,
) -> Result<(), GroupError> {
    let is_assigned = |owned| P::iter(owned).all(|unit| current.assigned.contains_key(&unit));
    let has_missed_reply = || {
        epoch < current.epoch && epoch == current.previous_epoch && owned.is_some_and(is_assigned)
    };
    let is_valid = epoch == current.epoch || has_missed_reply();
    if is_valid { Ok(()) } else { Err(GroupError::FencedMemberEpoch) }
}
