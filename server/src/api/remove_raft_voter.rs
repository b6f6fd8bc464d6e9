//! RemoveRaftVoter, version 0.
//!
//! Removes a voter of the metadata log (KIP-853). A single node answers like a Kafka cluster with a static quorum.

use super::add_raft_voter::quorum_to_change;
use super::forwarding::Forwarded;
use super::{Broker, RequestContext};
use crate::protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    match quorum_to_change(broker, context) {
        Ok(controller) => controller.quorum.remove_voter(request).await,
        Err(error) => request.failed(context.version(), error),
    }
}
