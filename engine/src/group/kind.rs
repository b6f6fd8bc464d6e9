//! The kinds of group, and what they have in common. All kinds share one namespace, and a group keeps its offsets when it changes
//! its kind.

use super::call::{GroupType, ListedGroup};
use super::classic::ClassicGroup;
use super::consumer::ConsumerGroup;
use super::consumer::record::ConsumerRecord;
use super::context::Context;
use super::record::group_record;
use super::subscription::CONSUMER_PROTOCOL;
use super::{GroupError, GroupId, GroupState, Groups};
use crate::coordinator::CoordinatorRecord;
use crate::types::TimestampMs;

#[derive(Debug)]
pub(super) enum Group {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
}

impl Group {
    /// Creates a group that has only offsets so far. Kafka calls it a simple group, and counts it as a classic one.
    pub(super) fn simple(id: GroupId, now_ms: TimestampMs) -> Self {
        Self::Classic(Box::new(ClassicGroup::new(id, now_ms)))
    }

    pub(super) fn id(&self) -> &GroupId {
        match self {
            Self::Classic(group) => &group.id,
            Self::Consumer(group) => &group.id,
        }
    }

    pub(super) fn group_type(&self) -> GroupType {
        match self {
            Self::Classic(_) => GroupType::Classic,
            Self::Consumer(_) => GroupType::Consumer,
        }
    }

    pub(super) fn as_classic(&self) -> Option<&ClassicGroup> {
        if let Self::Classic(group) = self { Some(group) } else { None }
    }

    pub(super) fn state(&self) -> GroupState {
        match self {
            Self::Classic(group) => group.state(),
            Self::Consumer(group) => group.state(),
        }
    }

    pub(super) fn size(&self) -> usize {
        match self {
            Self::Classic(group) => group.size(),
            Self::Consumer(group) => group.size(),
        }
    }

    /// Whether the group has no members, not even pending ones.
    pub(super) fn is_idle(&self) -> bool {
        self.as_classic().map_or(self.size() == 0, ClassicGroup::is_idle)
    }

    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed(topic),
            Self::Consumer(group) => group.is_subscribed(topic),
        }
    }

    /// When the retention time of an offset committed at `committed_ms` starts, or none if it does not expire now.
    pub(super) fn retention_base(&self, committed_ms: TimestampMs) -> Option<TimestampMs> {
        match self {
            Self::Classic(group) => group.retention_base(committed_ms),
            Self::Consumer(_) => Some(committed_ms),
        }
    }

    pub(super) fn list(&self) -> ListedGroup {
        match self {
            Self::Classic(group) => group.list(),
            Self::Consumer(group) => ListedGroup {
                group_id: group.id.to_string(),
                protocol_type: CONSUMER_PROTOCOL.to_owned(),
                state: group.state(),
                group_type: GroupType::Consumer,
            },
        }
    }

    /// Builds the records that delete the group, but not its offsets.
    pub(super) fn tombstones(&self, wall_ms: TimestampMs) -> Vec<CoordinatorRecord> {
        match self {
            // This does not fail: the length of a group id is checked when the group is created.
            Self::Classic(group) => group_record(wall_ms, &group.id, None).into_iter().collect(),
            Self::Consumer(group) => group.tombstones(wall_ms),
        }
    }

    /// Gives all members their full session timeout again.
    pub(super) fn renew_sessions(&self, ctx: &mut Context<'_>) {
        match self {
            Self::Classic(group) => {
                group.members().for_each(|member| group.renew_session(&member.id, ctx));
            }
            Self::Consumer(group) => group.restart_timers(ctx),
        }
    }

    /// Fails all pending calls with `error` and cancels all deadlines. The group is removed.
    pub(super) fn fail_all(self, error: &GroupError, ctx: &mut Context<'_>) {
        match self {
            Self::Classic(group) => group.fail_all(error, ctx),
            Self::Consumer(group) => group.cancel_timers(ctx),
        }
    }
}

/// Finds the consumer group that a call names.
pub(super) fn find_consumer_group<'a>(
    groups: &'a mut Groups,
    group_id: &str,
) -> Result<&'a mut ConsumerGroup, GroupError> {
    match groups.get_mut(group_id) {
        Some(Group::Consumer(group)) => Ok(group),
        Some(_) => Err(GroupError::NotConsumerGroup),
        None => Err(GroupError::GroupIdNotFound),
    }
}

/// Applies a record of a consumer group from the log. A value replaces a group of another kind, which the group's offsets may have
/// created. A tombstone never creates a group.
pub(super) fn replay_consumer_record(
    groups: &mut Groups,
    group_id: &str,
    record: ConsumerRecord,
    is_tombstone: bool,
) {
    match (find_consumer_group(groups, group_id), record) {
        (Ok(_), ConsumerRecord::Epoch(None)) => drop(groups.remove(group_id)),
        (Ok(group), record) => group.apply(record),
        (Err(_), _) if is_tombstone => {}
        (Err(_), record) => {
            let mut group = Box::new(ConsumerGroup::new(group_id.into()));
            group.apply(record);
            groups.insert(group.id.clone(), Group::Consumer(group));
        }
    }
}
