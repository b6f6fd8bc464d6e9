//! AddRaftVoter, versions 0 to 1.
//!
//! Makes an observer of the metadata log a voter (KIP-853). A single node answers like a Kafka cluster with a static quorum.

use millrace_config::controller::QUORUM_ENABLE;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::forwarding::Forwarded;
use super::{Broker, RequestContext};
use crate::controller::QuorumController;
use crate::protocol::ErrorCode;
use crate::protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    match quorum_to_change(broker, context) {
        Ok(controller) => controller.quorum.add_voter(request).await,
        Err(error) => request.failed(context.version(), error),
    }
}

/// The controller of this node, if it belongs to a quorum whose voters the client may change.
pub(super) fn quorum_to_change<'a>(
    broker: &'a Broker,
    context: &RequestContext,
) -> Result<&'a QuorumController, ApiError> {
    broker.authorize(context, Operation::Alter, Resource::Cluster)?;
    broker.controller.as_deref().ok_or_else(|| {
        let message =
            format!("A single node has no other voters. Restart it with {QUORUM_ENABLE}=true.");
        ApiError::with_message(ErrorCode::UnsupportedVersion, message)
    })
}
