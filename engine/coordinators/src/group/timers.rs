//! The deadlines of a group coordinator, at most one per key.

use super::{GroupId, MemberId};
use crate::coordinator::deadlines::Deadlines;

pub(super) type Timers = Deadlines<TimerKey>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimerKey {
    /// The next check for expired offsets and empty groups.
    Expiration,
    /// The end of a join phase.
    Join(GroupId),
    /// The end of the time in which all members must sync.
    Sync(GroupId),
    /// The session timeout of a member, or the join timeout of a pending member.
    Member(GroupId, MemberId),
    /// The rebalance timeout of a member of a group with epochs.
    Rebalance(GroupId, MemberId),
}

impl TimerKey {
    pub(super) const fn group_id(&self) -> Option<&GroupId> {
        match self {
            Self::Expiration => None,
            Self::Join(id) | Self::Sync(id) | Self::Member(id, _) | Self::Rebalance(id, _) => {
                Some(id)
            }
        }
    }
}
