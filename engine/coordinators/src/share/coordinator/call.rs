//! The calls that a share coordinator takes, and its replies.

use millrace_formats::types::{LeaderEpoch, Offset};

use crate::coordinator::budget::BudgetExceeded;
use crate::share::state::{ShareKey, StateBatch, StateSummary, StateUpdate};

/// A call to a share coordinator. The reply comes when the state that it depends on is committed.
#[derive(Debug, Clone)]
pub struct StateCall {
    /// The share partition.
    pub key: ShareKey,
    /// What to do with its state.
    pub operation: StateOperation,
}

/// An operation on the state of a share partition.
#[derive(Debug, Clone)]
pub enum StateOperation {
    /// Creates or replaces the state. Only this can lower the start offset.
    Initialize {
        /// At least the stored one.
        state_epoch: i32,
        /// The new start offset.
        start_offset: Offset,
    },
    /// Returns the state with its batches, and fences the leaders of earlier epochs.
    Read(LeaderEpoch),
    /// Adds to the state. Repeating it changes nothing.
    Write(StateUpdate),
    /// Removes the state, if there is one.
    Delete,
    /// Changes nothing.
    Summarize,
}

/// The state after an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateReply {
    /// The default if there is no state.
    pub summary: StateSummary,
    /// Empty except for [`StateOperation::Read`].
    pub batches: Vec<StateBatch>,
    /// As in [`StoredState`](crate::share::state::StoredState).
    pub log_epoch: LeaderEpoch,
}

/// The reply to a [`StateCall`].
pub type StateResult = Result<StateReply, StateError>;

/// Why a share coordinator refuses an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// A field has an impossible value.
    #[error("The {0} is invalid.")]
    Invalid(&'static str),
    /// The group coordinator has not created the state, or has deleted it.
    #[error("The share partition is not initialized.")]
    Uninitialized,
    /// The partition has another leader.
    #[error("A leader with a later epoch has read the state.")]
    FencedLeaderEpoch,
    /// The start offset has been altered.
    #[error("The share partition has a later state epoch.")]
    FencedStateEpoch,
    /// The metadata of the coordinator lack the partition.
    #[error("The share coordinator does not know the topic or partition.")]
    UnknownPartition,
    /// There is no memory for another share partition.
    #[error(transparent)]
    Memory(#[from] BudgetExceeded),
}
