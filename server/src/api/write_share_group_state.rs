//! WriteShareGroupState, versions 0 to 1.
//!
//! Adds to the state of share partitions. The response is sent when the change is on the disks of all in-sync replicas.

use millrace_coordinators::share::coordinator::{StateError, StateOperation};
use millrace_coordinators::share::state::StateUpdate;

pub(super) use super::share::state_requests::handle;
use super::share::state_requests::{StateRequest, from_wire};
use crate::protocol::messages::write_share_group_state::WriteShareGroupStateRequest;

impl StateRequest for WriteShareGroupStateRequest {
    fn operation(partition: &Self::Partition) -> Result<StateOperation, StateError> {
        Ok(StateOperation::Write(StateUpdate {
            state_epoch: partition.state_epoch,
            leader_epoch: partition.leader_epoch,
            start_offset: partition.start_offset,
            delivery_complete_count: partition.delivery_complete_count,
            batches: from_wire(&partition.state_batches)
                .ok_or(StateError::Invalid("delivery state"))?,
        }))
    }
}
