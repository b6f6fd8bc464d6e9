//! Who may commit and fetch the offsets of a consumer group.

use super::group::ConsumerGroup;
use super::member::Member;
use crate::group::GroupError;
use crate::group::call::OffsetCommitCall;
use crate::types::TopicPartition;

impl ConsumerGroup {
    /// Checks the member and the epoch of a commit.
    ///
    /// A commit can cross the heartbeat that raises the member's epoch. An older epoch is therefore accepted for partitions that the
    /// member has owned ever since (KIP-1251).
    pub(in crate::group) fn validate_commit(
        &self,
        call: &OffsetCommitCall,
        is_transactional: bool,
    ) -> Result<(), GroupError> {
        let epoch = call.generation;
        let is_anonymous = epoch == -1 && call.member_id.is_empty() && call.instance_id.is_none();
        if (epoch < 0 && self.members.is_empty()) || (is_transactional && is_anonymous) {
            return Ok(());
        }
        let (_, member) = self.find_member(&call.member_id, None)?;
        if !call.supports_member_epoch && member.profile.classic.is_none() {
            return Err(GroupError::UnsupportedVersion);
        }
        let current = &member.current;
        let is_owned_since = |id| {
            let received = current.assigned.get(&id).or_else(|| current.revoking.get(&id));
            received.is_some_and(|received| *received <= epoch)
        };
        let mut partitions = call.topics.iter().flat_map(|topic| {
            let indexes = topic.partitions.iter().map(|offset| offset.partition);
            indexes.map(|partition| TopicPartition { topic_id: topic.topic_id, partition })
        });
        let is_valid =
            epoch == current.epoch || (epoch < current.epoch && partitions.all(is_owned_since));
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

fn wrong_epoch(member: &Member) -> GroupError {
    match member.profile.classic {
        Some(_) => GroupError::IllegalGeneration,
        None => GroupError::StaleMemberEpoch,
    }
}
