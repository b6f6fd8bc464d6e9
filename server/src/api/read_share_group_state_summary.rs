//! ReadShareGroupStateSummary, versions 0 to 1.
//!
//! Returns the progress of share partitions. As in Kafka, the leader epoch in the request has no effect.

use millrace_engine::share::coordinator::{StateError, StateOperation, StateReply};

use super::share::state_requests::StateRequest;
pub(super) use super::share::state_requests::handle;
use crate::protocol::messages::read_share_group_state_summary::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponsePartition,
};

impl StateRequest for ReadShareGroupStateSummaryRequest {
    fn operation(_: &Self::Partition) -> Result<StateOperation, StateError> {
        Ok(StateOperation::Summarize)
    }

    fn result(reply: StateReply) -> Self::ItemResult {
        ReadShareGroupStateSummaryResponsePartition {
            state_epoch: reply.summary.state_epoch,
            start_offset: reply.summary.start_offset,
            leader_epoch: reply.summary.leader_epoch,
            delivery_complete_count: reply.summary.delivery_complete_count,
            ..Default::default()
        }
    }
}
