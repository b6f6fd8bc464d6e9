//! A member of a group with epochs.

use std::collections::BTreeMap;

use super::protocol::Stored;
use crate::group::in_flight::AppendNumber;

/// The member epoch with which a member joins.
pub const JOIN_EPOCH: i32 = 0;
/// The member epoch with which a member leaves.
pub const LEAVE_EPOCH: i32 = -1;
/// The member epoch with which a static member leaves and keeps its assignment for its return.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

#[derive(Debug)]
pub(in crate::group) struct Member<P: Stored> {
    pub(in crate::group) profile: P::Profile,
    pub(in crate::group) current: CurrentAssignment<P::Unit>,
    /// The last append that stored `current`. The member must not learn about it before that is committed.
    pub(super) stored_by: Option<AppendNumber>,
}

/// How far a member is on its way to the target assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::group) enum MemberState {
    /// The member has its whole target of its epoch.
    Stable = 0,
    /// The member must give up units before it moves to the next epoch.
    Unrevoked = 1,
    /// The member waits for units that others still own.
    Unreleased = 2,
}

impl MemberState {
    /// In a state of a newer version, the member must say what it owns before it proceeds.
    pub(in crate::group) const fn from_number(number: i8) -> Self {
        match number {
            0 => Self::Stable,
            2 => Self::Unreleased,
            _ => Self::Unrevoked,
        }
    }
}

/// The epoch and the units of a member. Each unit has the epoch in which the member received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentAssignment<U> {
    pub(in crate::group) epoch: i32,
    /// The epoch that the member still uses if the last reply was lost.
    pub(in crate::group) previous_epoch: i32,
    pub(in crate::group) state: MemberState,
    pub(in crate::group) assigned: BTreeMap<U, i32>,
    /// Units that the member must give up, and owns until it confirms that.
    pub(in crate::group) revoking: BTreeMap<U, i32>,
}

impl<U> Default for CurrentAssignment<U> {
    fn default() -> Self {
        Self {
            epoch: JOIN_EPOCH,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: BTreeMap::new(),
            revoking: BTreeMap::new(),
        }
    }
}

impl<U: Ord> CurrentAssignment<U> {
    /// The units that the member may be working on.
    pub(in crate::group) fn owned(&self) -> impl Iterator<Item = &U> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The epoch in which the member received a unit that it owns.
    pub(in crate::group) fn owned_since(&self, unit: &U) -> Option<i32> {
        self.assigned.get(unit).or_else(|| self.revoking.get(unit)).copied()
    }

    /// Whether this is a static member that has left and is expected back.
    pub(in crate::group) fn is_away(&self) -> bool {
        self.epoch == STATIC_LEAVE_EPOCH
    }
}
