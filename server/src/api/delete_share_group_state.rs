//! DeleteShareGroupState, version 0.
//!
//! Removes the state of share partitions. It is no error if they have none.

use millrace_coordinators::share::coordinator::{StateError, StateOperation};

use super::share::state_requests::StateRequest;
pub(super) use super::share::state_requests::handle;
use crate::protocol::messages::delete_share_group_state::DeleteShareGroupStateRequest;

impl StateRequest for DeleteShareGroupStateRequest {
    fn operation(_: &Self::Partition) -> Result<StateOperation, StateError> {
        Ok(StateOperation::Delete)
    }
}
