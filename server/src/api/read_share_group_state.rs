//! ReadShareGroupState, version 0.
//!
//! Returns the state of share partitions to their leader, and fences earlier leaders.

use millrace_coordinators::share::coordinator::{StateError, StateOperation, StateReply};

pub(super) use super::share::state_requests::handle;
use super::share::state_requests::{StateRequest, to_wire};
use crate::protocol::messages::read_share_group_state::{
    ReadShareGroupStateRequest, ReadShareGroupStateResponsePartition,
};

impl StateRequest for ReadShareGroupStateRequest {
    fn operation(partition: &Self::Partition) -> Result<StateOperation, StateError> {
        Ok(StateOperation::Read(partition.leader_epoch))
    }

    fn result(reply: StateReply) -> Self::ItemResult {
        ReadShareGroupStateResponsePartition {
            state_epoch: reply.summary.state_epoch,
            start_offset: reply.summary.start_offset,
            state_batches: to_wire(&reply.batches),
            log_epoch: reply.log_epoch,
            ..Default::default()
        }
    }
}
