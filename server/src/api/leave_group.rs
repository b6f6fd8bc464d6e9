//! LeaveGroup, versions 0 to 5.
//!
//! Removes members from a classic group: one member up to version 2, several from version 3, including static
//! members by their group instance id (KIP-345).

use millrace_coordinators::group::call::{LeaveCall, LeaveResult, MemberIdentity};

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::leave_group::LeaveGroupResponseMember;
use crate::protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    match leave(broker, context, &request).await {
        Ok(results) => response(context.version(), results),
        Err(error) => error_response(error),
    }
}

async fn leave(
    broker: &Broker,
    context: &RequestContext,
    request: &LeaveGroupRequest,
) -> Result<Vec<LeaveResult>, ErrorCode> {
    broker.authorize(context, Operation::Read, Resource::Group(&request.group_id))?;
    let group_id = request.group_id.to_string();
    let members = leaving_members(context.version(), request);
    let client_id = context.client_id().to_owned();
    let call = LeaveCall { group_id, members, client_id, requested_by: context.to_string() };
    fanout::try_call_group(&broker.client, &request.group_id, call).await
}

fn leaving_members(version: i16, request: &LeaveGroupRequest) -> Vec<MemberIdentity> {
    if version <= 2 {
        return vec![MemberIdentity {
            member_id: request.member_id.to_string(),
            ..MemberIdentity::default()
        }];
    }
    let members = request.members.iter();
    members
        .map(|member| MemberIdentity {
            member_id: member.member_id.to_string(),
            instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
            reason: member.reason.as_ref().map(ToString::to_string),
        })
        .collect()
}

fn response(version: i16, results: Vec<LeaveResult>) -> LeaveGroupResponse {
    let error = |left: &LeaveResult| {
        ErrorCode::from_result(left.result.as_ref().map_err(ToErrorCode::error_code))
    };
    if version <= 2 {
        return error_response(results.first().map_or(ErrorCode::None, error));
    }
    let members = results.into_iter().map(|left| LeaveGroupResponseMember {
        error_code: error(&left).code(),
        member_id: left.member_id.into(),
        group_instance_id: left.instance_id.map(Into::into),
    });
    LeaveGroupResponse { members: members.collect(), ..LeaveGroupResponse::default() }
}

fn error_response(error: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse { error_code: error.code(), ..LeaveGroupResponse::default() }
}
