//! SyncGroup, versions 0 to 5.
//!
//! Fetches the assignment of a member. The group leader also submits the assignments of all members. The response
//! is sent when the assignment is durable. From version 5, the protocol type and name are required (KIP-559).

use millrace_coordinators::group::call::SyncCall;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::{SyncGroupRequest, SyncGroupResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    sync(broker, context, request).await.unwrap_or_else(|error| SyncGroupResponse {
        error_code: error.code(),
        ..SyncGroupResponse::default()
    })
}

async fn sync(
    broker: &Broker,
    context: &RequestContext,
    request: SyncGroupRequest,
) -> Result<SyncGroupResponse, ErrorCode> {
    let has_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if context.version() >= 5 && !has_protocol {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    broker.authorize(context, Operation::Read, Resource::Group(&request.group_id))?;
    let call = sync_call(&request);
    let reply = fanout::try_call_group(&broker.client, &request.group_id, call).await?;
    Ok(SyncGroupResponse {
        protocol_type: reply.protocol_type.map(Into::into),
        protocol_name: reply.protocol.map(Into::into),
        assignment: reply.assignment,
        ..SyncGroupResponse::default()
    })
}

fn sync_call(request: &SyncGroupRequest) -> SyncCall {
    let assignments = request.assignments.iter();
    SyncCall {
        group_id: request.group_id.to_string(),
        generation: request.generation_id,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
        protocol_type: request.protocol_type.as_ref().map(ToString::to_string),
        protocol: request.protocol_name.as_ref().map(ToString::to_string),
        assignments: assignments
            .map(|member| (member.member_id.to_string(), member.assignment.clone()))
            .collect(),
    }
}
