//! What distinguishes the kinds of group with epochs.

use std::fmt::Debug;

use super::counts::Step;
use super::record::Format;
use crate::group::context::Context;
use crate::group::{GroupConfig, MemberTiming};

/// What the records of a kind of group contain.
pub trait Stored: Debug + Clone + PartialEq {
    /// The group epoch, and what it was started for.
    type Epoch: Debug + Clone + PartialEq + Default;
    /// What a member has said about itself.
    type Profile: Debug + Clone + PartialEq + Default;
    /// A unit of work.
    type Unit: Debug + Clone + Ord;
    /// A set of units.
    type Units: Debug + Clone + PartialEq + Default;
    /// A record that only this kind has.
    type Extra: Debug + Clone + PartialEq;
}

pub(in crate::group) trait Protocol: Format {
    /// The state that only this kind has.
    type State: Debug + Default;

    fn epoch_of(epoch: &Self::Epoch) -> i32;

    fn initial_epoch(epoch: i32) -> Self::Epoch;

    fn instance_id(profile: &Self::Profile) -> Option<&str>;

    /// The client id and the host.
    fn client(profile: &Self::Profile) -> (&str, &str);

    fn rebalance_timeout_ms(profile: &Self::Profile) -> i32;

    /// The session timeout of a member that uses the classic protocol.
    fn classic_session_timeout_ms(_profile: &Self::Profile) -> Option<i32> {
        None
    }

    fn iter(units: &Self::Units) -> impl Iterator<Item = Self::Unit>;

    fn contains(units: &Self::Units, unit: &Self::Unit) -> bool;

    fn timing(group_id: &str, ctx: &Context<'_>) -> MemberTiming;

    fn members_max(config: &GroupConfig) -> usize;

    /// Notes a profile that a member gets or loses.
    fn count_profile(state: &mut Self::State, step: Step, profile: &Self::Profile);

    /// The estimated memory of a profile without its client id and instance id.
    fn profile_bytes(profile: &Self::Profile) -> usize;

    /// The estimated memory of what [`Protocol::apply_extra`] has stored.
    fn extra_bytes(state: &Self::State) -> usize;

    fn apply_extra(state: &mut Self::State, record: Self::Extra);

    fn extra_tombstones(state: &Self::State) -> Vec<Self::Extra>;
}
