//! The kinds of group, and what they have in common. All kinds share one namespace, and a group keeps its offsets when it changes
//! its kind.

use millrace_formats::types::TimestampMs;

use super::call::{GroupType, ListedGroup};
use super::classic::ClassicGroup;
use super::consumer::ConsumerGroup;
use super::consumer::record::Consumer;
use super::context::Context;
use super::epochs::{EpochGroup, EpochRecord, Protocol};
use super::memory::group_bytes;
use super::record::group_record;
use super::share::ShareGroup;
use super::share::record::Share;
use super::streams::StreamsGroup;
use super::streams::record::Streams;
use super::{GroupError, GroupId, GroupState, Groups};
use crate::coordinator::CoordinatorRecord;

#[derive(Debug)]
pub(super) enum Group {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
    Streams(Box<StreamsGroup>),
    Share(Box<ShareGroup>),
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
            Self::Streams(group) => &group.id,
            Self::Share(group) => &group.id,
        }
    }

    pub(super) fn group_type(&self) -> GroupType {
        match self {
            Self::Classic(_) => GroupType::Classic,
            Self::Consumer(_) => GroupType::Consumer,
            Self::Streams(_) => GroupType::Streams,
            Self::Share(_) => GroupType::Share,
        }
    }

    pub(super) fn as_classic(&self) -> Option<&ClassicGroup> {
        if let Self::Classic(group) = self { Some(group) } else { None }
    }

    pub(super) fn state(&self) -> GroupState {
        match self {
            Self::Classic(group) => group.state(),
            Self::Consumer(group) => group.state(),
            Self::Streams(group) => group.state_with_topology(),
            Self::Share(group) => group.empty_or_stable(),
        }
    }

    pub(super) fn size(&self) -> usize {
        match self {
            Self::Classic(group) => group.size(),
            Self::Consumer(group) => group.size(),
            Self::Streams(group) => group.size(),
            Self::Share(group) => group.size(),
        }
    }

    /// The estimated memory of the group without its offsets. It takes constant time.
    pub(super) fn bytes(&self) -> usize {
        let content = match self {
            Self::Classic(group) => group.bytes(),
            Self::Consumer(group) => group.bytes(),
            Self::Streams(group) => group.bytes() + group.own.reported_bytes,
            Self::Share(group) => group.bytes(),
        };
        group_bytes(self.id(), self.size()) + content
    }

    /// Whether the group has no members, not even pending ones. As in Kafka, share groups never expire.
    pub(super) fn may_expire(&self) -> bool {
        match self {
            Self::Classic(group) => group.is_idle(),
            Self::Consumer(_) | Self::Streams(_) => self.size() == 0,
            Self::Share(_) => false,
        }
    }

    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed(topic),
            Self::Consumer(group) => group.is_subscribed(topic),
            Self::Streams(group) => group.is_subscribed(topic),
            Self::Share(group) => group.is_subscribed(topic),
        }
    }

    /// When the retention time of an offset committed at `committed_ms` starts, or none if it does not expire now.
    pub(super) fn retention_base(&self, committed_ms: TimestampMs) -> Option<TimestampMs> {
        match self {
            Self::Classic(group) => group.retention_base(committed_ms),
            Self::Consumer(_) | Self::Streams(_) | Self::Share(_) => Some(committed_ms),
        }
    }

    pub(super) fn list(&self) -> ListedGroup {
        match self {
            Self::Classic(group) => group.list(),
            Self::Consumer(_) | Self::Streams(_) | Self::Share(_) => ListedGroup {
                group_id: self.id().to_string(),
                protocol_type: self.group_type().name().to_owned(),
                state: self.state(),
                group_type: self.group_type(),
            },
        }
    }

    /// Builds the records that delete the group, but not its offsets.
    pub(super) fn tombstones(&self, wall_ms: TimestampMs) -> Vec<CoordinatorRecord> {
        match self {
            // This does not fail: the length of a group id is checked when the group is created.
            Self::Classic(group) => group_record(wall_ms, &group.id, None).into_iter().collect(),
            Self::Consumer(group) => group.tombstones(wall_ms),
            Self::Streams(group) => group.tombstones(wall_ms),
            Self::Share(group) => group.tombstones(wall_ms),
        }
    }

    /// Gives all members their full session timeout again.
    pub(super) fn renew_sessions(&self, ctx: &mut Context<'_>) {
        match self {
            Self::Classic(group) => {
                group.members().for_each(|member| group.renew_session(&member.id, ctx));
            }
            Self::Consumer(group) => group.restart_timers(ctx),
            Self::Streams(group) => group.restart_timers(ctx),
            Self::Share(group) => group.restart_timers(ctx),
        }
    }

    /// Fails all pending calls with `error` and cancels all deadlines. The group is removed.
    pub(super) fn fail_all(self, error: &GroupError, ctx: &mut Context<'_>) {
        match self {
            Self::Classic(group) => group.fail_all(error, ctx),
            Self::Consumer(group) => group.cancel_timers(ctx),
            Self::Streams(group) => group.cancel_timers(ctx),
            Self::Share(group) => group.cancel_timers(ctx),
        }
    }
}

/// A kind of group with epochs, as one of the variants of [`Group`].
pub(super) trait Kind: Protocol {
    /// The error for a group of another kind.
    const MISMATCH: GroupError;

    fn wrap(group: EpochGroup<Self>) -> Group;

    fn select(group: &mut Group) -> Option<&mut EpochGroup<Self>>;
}

impl Kind for Consumer {
    const MISMATCH: GroupError = GroupError::NotConsumerGroup;

    fn wrap(group: ConsumerGroup) -> Group {
        Group::Consumer(Box::new(group))
    }

    fn select(group: &mut Group) -> Option<&mut ConsumerGroup> {
        if let Group::Consumer(group) = group { Some(group) } else { None }
    }
}

impl Kind for Streams {
    const MISMATCH: GroupError = GroupError::NotStreamsGroup;

    fn wrap(group: StreamsGroup) -> Group {
        Group::Streams(Box::new(group))
    }

    fn select(group: &mut Group) -> Option<&mut StreamsGroup> {
        if let Group::Streams(group) = group { Some(group) } else { None }
    }
}

impl Kind for Share {
    const MISMATCH: GroupError = GroupError::NotShareGroup;

    fn wrap(group: ShareGroup) -> Group {
        Group::Share(Box::new(group))
    }

    fn select(group: &mut Group) -> Option<&mut ShareGroup> {
        if let Group::Share(group) = group { Some(group) } else { None }
    }
}

/// Finds the group that a call names.
pub(super) fn find<'a, P: Kind>(
    groups: &'a mut Groups,
    group_id: &str,
) -> Result<&'a mut EpochGroup<P>, GroupError> {
    P::select(groups.get_mut(group_id).ok_or(GroupError::GroupIdNotFound)?).ok_or(P::MISMATCH)
}

/// Applies a record from the log. A value replaces a group of another kind, which the group's offsets may have created. A tombstone
/// never creates a group.
pub(super) fn replay_epoch_record<P: Kind>(
    groups: &mut Groups,
    group_id: &str,
    record: EpochRecord<P>,
    is_tombstone: bool,
) {
    match (find::<P>(groups, group_id), record) {
        (Ok(_), EpochRecord::Epoch(None)) => drop(groups.remove(group_id)),
        (Ok(group), record) => group.apply(record),
        (Err(_), _) if is_tombstone => {}
        (Err(_), record) => {
            let mut group = EpochGroup::<P>::new(group_id.into());
            group.apply(record);
            groups.insert(group.id.clone(), P::wrap(group));
        }
    }
}
