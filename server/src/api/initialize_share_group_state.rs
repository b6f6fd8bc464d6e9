//! InitializeShareGroupState, version 0.
//!
//! Creates the state of share partitions, or replaces it if the state epoch is not lower than the stored one.

use millrace_coordinators::share::coordinator::{StateError, StateOperation};

use super::share::state_requests::StateRequest;
pub(super) use super::share::state_requests::handle;
use crate::protocol::messages::initialize_share_group_state::InitializeShareGroupStateRequest;

impl StateRequest for InitializeShareGroupStateRequest {
    fn operation(partition: &Self::Partition) -> Result<StateOperation, StateError> {
        Ok(StateOperation::Initialize {
            state_epoch: partition.state_epoch,
            start_offset: partition.start_offset,
        })
    }
}
