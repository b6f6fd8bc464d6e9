//! Moves one member towards its target. An exclusive unit never has two owners, because a member receives only free ones.

use std::collections::BTreeMap;

use super::group::EpochGroup;
use super::member::{CurrentAssignment, MemberState};
use super::protocol::Protocol;
use super::record::EpochRecord;
use crate::group::MemberId;
use crate::group::context::Context;

impl<P: Protocol> EpochGroup<P> {
    /// `owned` is what a member has reported in its call, or none if that is the same as before.
    pub(in crate::group) fn may_own_any(
        owned: Option<&P::Units>,
        units: &BTreeMap<P::Unit, i32>,
    ) -> bool {
        owned.is_none_or(|owned| units.keys().any(|unit| P::contains(owned, unit)))
    }

    pub(in crate::group) fn can_advance(
        &self,
        current: &CurrentAssignment<P::Unit>,
        owned: Option<&P::Units>,
    ) -> bool {
        match current.state {
            MemberState::Stable => current.epoch != self.target_epoch.epoch,
            MemberState::Unrevoked => !Self::may_own_any(owned, &current.revoking),
            MemberState::Unreleased => true,
        }
    }

    /// Revokes the units that are not wanted. If nothing is left to revoke, moves to the epoch of the target with its free units.
    pub(in crate::group) fn advance(
        &self,
        (current, target): (&CurrentAssignment<P::Unit>, &P::Units),
        owned: Option<&P::Units>,
        is_wanted: impl Fn(&P::Unit) -> bool,
        is_free: impl Fn(&P::Unit) -> bool,
    ) -> CurrentAssignment<P::Unit> {
        let (mut assigned, mut revoking): (BTreeMap<_, _>, _) =
            current.assigned.clone().into_iter().partition(|(unit, _)| is_wanted(unit));
        let (mut epoch, mut state) = (current.epoch, MemberState::Unrevoked);
        if revoking.is_empty() || !Self::may_own_any(owned, &revoking) {
            (epoch, state) = (self.target_epoch.epoch, MemberState::Stable);
            revoking.clear();
            let missing = P::iter(target).filter(|unit| !current.assigned.contains_key(unit));
            for unit in missing.filter(is_wanted) {
                if is_free(&unit) {
                    assigned.insert(unit, epoch);
                } else {
                    state = MemberState::Unreleased;
                }
            }
        }
        CurrentAssignment { epoch, previous_epoch: current.epoch, state, assigned, revoking }
    }

    /// Whether no other member owns a unit. A member that advances has just confirmed that it gave up `current.revoking`.
    pub(in crate::group) fn is_released(
        &self,
        current: &CurrentAssignment<P::Unit>,
        unit: &P::Unit,
    ) -> bool {
        self.owners.get(unit) == usize::from(current.revoking.contains_key(unit))
    }

    /// Stores the next step of a member. Returns whether its units have changed.
    pub(in crate::group) fn take_step(
        &mut self,
        member_id: &MemberId,
        next: CurrentAssignment<P::Unit>,
        ctx: &mut Context<'_>,
    ) -> bool {
        let current = self.members.get(member_id).map(|member| &member.current);
        let Some(current) = current.filter(|current| **current != next) else { return false };
        let is_changed = next.assigned != current.assigned;
        self.write(EpochRecord::Current(member_id.clone(), Some(next)), ctx);
        self.restart_revocation_timer(member_id, ctx);
        is_changed
    }
}
