//! ReadShareGroupStateSummary, versions 0 to 1.
//!
//! Returns the progress of share partitions. As in Kafka, the leader epoch in the request has no effect.
//! The request also carries notices for the leaders of share partitions.

use std::rc::Rc;

use millrace_coordinators::share::coordinator::{StateError, StateOperation, StateReply};

use super::share::notices;
use super::share::state_requests::{self, StateRequest};
use super::{Broker, RequestContext};
use crate::protocol::messages::read_share_group_state_summary::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
    ReadShareGroupStateSummaryResponsePartition,
};

pub(super) async fn handle(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: ReadShareGroupStateSummaryRequest,
) -> ReadShareGroupStateSummaryResponse {
    if request.topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.notice != 0) {
        return notices::handle(broker, context, request).await;
    }
    state_requests::handle(broker, context, request).await
}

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
