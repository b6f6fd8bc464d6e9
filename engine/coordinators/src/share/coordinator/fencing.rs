//! Decides whether an operation is allowed. The checks have the order in which Kafka reports their errors.

use millrace_metadata::topics::Topics;

use super::call::{StateCall, StateError, StateOperation};
use super::record::GROUP_ID_BYTES_MAX;
use crate::share::state::{StateBatch, StateSummary, UNSET_START};

pub(super) fn check(
    StateCall { key, operation }: &StateCall,
    stored: Option<StateSummary>,
    topics: &Topics,
) -> Result<(), StateError> {
    require(key.group.len() <= GROUP_ID_BYTES_MAX, "group id")?;
    require(key.partition.partition >= 0, "partition")?;
    let (leader_epoch, state_epoch) = match operation {
        StateOperation::Initialize { state_epoch, start_offset } => {
            require(*start_offset >= UNSET_START, "start offset")?;
            (None, Some(*state_epoch))
        }
        StateOperation::Read(leader_epoch) => (Some(*leader_epoch), None),
        StateOperation::Write(update) => {
            require(update.batches.iter().all(StateBatch::is_range), "range of a state batch")?;
            (Some(update.leader_epoch), Some(update.state_epoch))
        }
        StateOperation::Delete | StateOperation::Summarize => (None, None),
    };
    require(leader_epoch.is_none_or(|epoch| epoch >= 0), "leader epoch")?;
    require(state_epoch.is_none_or(|epoch| epoch >= 0), "state epoch")?;
    if let Some(epoch) = leader_epoch
        && epoch < stored.ok_or(StateError::Uninitialized)?.leader_epoch
    {
        return Err(StateError::FencedLeaderEpoch);
    }
    if state_epoch.zip(stored).is_some_and(|(epoch, stored)| epoch < stored.state_epoch) {
        return Err(StateError::FencedStateEpoch);
    }
    topics.partition(key.partition).map(|_| ()).ok_or(StateError::UnknownPartition)
}

const fn require(is_valid: bool, field: &'static str) -> Result<(), StateError> {
    if is_valid { Ok(()) } else { Err(StateError::Invalid(field)) }
}
