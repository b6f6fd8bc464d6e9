//! AddRaftVoter, versions 0 to 1, and RemoveRaftVoter, version 0.
//!
//! They make an observer of the metadata log a voter, or remove a voter (KIP-853). A single node answers like a Kafka cluster with a static quorum.

use millrace_config::controller::QUORUM_ENABLE;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::forwarding::Forwarded;
use super::{NodeContext, RequestContext};
use crate::controller::QuorumController;
use crate::protocol::ErrorCode;
use crate::protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};

pub(super) async fn add(
    node: &NodeContext,
    context: &RequestContext,
    request: AddRaftVoterRequest,
) -> AddRaftVoterResponse {
    match quorum_to_change(node, context) {
        Ok(controller) => controller.quorum.add_voter(request).await,
        Err(error) => request.failed(context.version(), error),
    }
}

/// The controller of this node, if it belongs to a quorum whose voters the client may change.
fn quorum_to_change<'a>(
    node: &'a NodeContext,
    context: &RequestContext,
) -> Result<&'a QuorumController, ApiError> {
    node.authorize(context, Operation::Alter, Resource::Cluster)?;
    node.metadata_owner.own_quorum().ok_or_else(|| {
        let message =
            format!("A single node has no other voters. Restart it with {QUORUM_ENABLE}=true.");
        ApiError::with_message(ErrorCode::UnsupportedVersion, message)
    })
}

pub(super) async fn remove(
    node: &NodeContext,
    context: &RequestContext,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    match quorum_to_change(node, context) {
        Ok(controller) => controller.quorum.remove_voter(request).await,
        Err(error) => request.failed(context.version(), error),
    }
}
