//! What monitoring wants to know about groups.

use std::ops::Bound;
use std::sync::Arc;

use super::call::{GroupState, GroupType};
use super::coordinator::GroupCoordinator;
use super::kind::Group;
use super::offsets::CommittedOffsets;
use super::rebalances::Rebalances;
use super::share::call::StartOffsets;

/// A group with its committed offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStats {
    /// The group id.
    pub group_id: Arc<str>,
    /// Its kind.
    pub group_type: GroupType,
    /// Its state.
    pub state: GroupState,
    /// The number of members.
    pub members: usize,
    /// The committed offsets.
    pub offsets: Vec<CommittedOffsets>,
    /// Where a share group will start in partitions that have no state yet.
    pub pending_starts: StartOffsets,
    /// Why it has rebalanced lately.
    pub rebalances: Rebalances,
}

impl GroupStats {
    /// The number of committed offsets.
    #[must_use]
    pub fn offset_count(&self) -> usize {
        self.offsets.iter().map(|(_, partitions)| partitions.len()).sum()
    }
}

impl GroupCoordinator {
    /// The groups with a larger id than `after`, in order.
    pub fn stats_after(&self, after: Option<&str>) -> impl Iterator<Item = GroupStats> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let groups = self.groups.range::<str, _>((start, Bound::Unbounded));
        groups.map(|(group_id, group)| GroupStats {
            group_id: Arc::clone(group_id),
            group_type: group.group_type(),
            state: group.state(),
            members: group.size(),
            offsets: self.offsets.committed(group_id),
            pending_starts: match group {
                Group::Share(share) => share.pending_starts(&self.metadata.image.topics),
                _ => StartOffsets::new(),
            },
            rebalances: self.rebalances.of(group_id),
        })
    }
}
