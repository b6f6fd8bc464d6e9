//! Who may commit and fetch the offsets of a group with epochs.

use super::group::EpochGroup;
use super::member::Member;
use super::protocol::Protocol;
use crate::group::GroupError;
use crate::group::call::{OffsetCommitCall, OffsetCommitTopic};

impl<P: Protocol> EpochGroup<P> {
    /// Checks the member and the epoch of a commit.
    ///
    /// A commit can cross the heartbeat that raises the member's epoch. An older epoch is therefore accepted for partitions that the
    /// member has owned ever since (KIP-1251). `unit_of` finds the unit that reads a partition.
    pub(in crate::group) fn validate_commit_of_units(
        &self,
        call: &OffsetCommitCall,
        is_transactional: bool,
        unit_of: impl Fn(&OffsetCommitTopic, i32) -> Option<P::Unit>,
    ) -> Result<(), GroupError> {
        let epoch = call.generation;
        let is_anonymous = epoch == -1 && call.member_id.is_empty() && call.instance_id.is_none();
        if (epoch < 0 && self.members.is_empty()) || (is_transactional && is_anonymous) {
            return Ok(());
        }
        let (_, member) = self.find_member(&call.member_id, None)?;
        if !call.supports_member_epoch && !member.is_classic() {
            return Err(GroupError::UnsupportedVersion);
        }
        let current = &member.current;
        let is_owned_since = |topic: &OffsetCommitTopic| {
            topic.partitions.iter().all(|offset| {
                let unit = unit_of(topic, offset.partition);
                unit.and_then(|unit| current.owned_since(&unit)).is_some_and(|since| since <= epoch)
            })
        };
        let is_valid = epoch == current.epoch
            || (epoch < current.epoch && call.topics.iter().all(is_owned_since));
        if is_valid { Ok(()) } else { Err(wrong_epoch(member)) }
    }

    /// Checks the member and the epoch that a fetch names.
    pub(in crate::group) fn validate_fetch(
        &self,
        member_id: &str,
        epoch: i32,
    ) -> Result<(), GroupError> {
        let (_, member) = self.find_member(member_id, None)?;
        if epoch == member.current.epoch { Ok(()) } else { Err(wrong_epoch(member)) }
    }
}

fn wrong_epoch<P: Protocol>(member: &Member<P>) -> GroupError {
    if member.is_classic() { GroupError::IllegalGeneration } else { GroupError::StaleMemberEpoch }
}
