//! JoinGroup, versions 0 to 9.
//!
//! Adds a member to a classic group, or lets it rejoin. The response is sent when the join phase ends.
//!
//! - From version 4, a new dynamic member first receives a member id, with which it must join again (KIP-394).
//! - From version 5, members can be static (KIP-345).
//! - From version 9, the leader can be told to skip the assignment (KIP-814).
//!
//! A member can also join a group of the consumer protocol (KIP-848), in which the coordinator assigns its partitions.

use millrace_coordinators::group::call::{GroupError, JoinCall, JoinReply, JoinedMember};
use millrace_formats::codec::Str;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::join_group::JoinGroupResponseMember;
use crate::protocol::messages::{JoinGroupRequest, JoinGroupResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let version = context.version();
    let group = Resource::Group(&request.group_id);
    if let Err(error) = broker.authorize(context, Operation::Read, group) {
        return error_response(version, error);
    }
    let call = join_call(context, broker.random(), &request);
    match fanout::call_group(&broker.client, &request.group_id, call).await {
        Ok(Ok(reply)) => joined_response(version, reply),
        Ok(Err(error)) => {
            let member_id = match &error {
                GroupError::MemberIdRequired { member_id } => member_id.as_str().into(),
                GroupError::GroupMaxSizeReached => Str::default(),
                _ => request.member_id,
            };
            let response = error_response(version, error.error_code());
            JoinGroupResponse { member_id, ..response }
        }
        Err(error) => error_response(version, error.error_code()),
    }
}

fn join_call(context: &RequestContext, random: u128, request: &JoinGroupRequest) -> JoinCall {
    let version = context.version();
    let protocols = request.protocols.iter();
    JoinCall {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_ref().map(ToString::to_string),
        client_id: context.client_id().to_owned(),
        client_host: context.peer.client_host(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: if version == 0 {
            request.session_timeout_ms
        } else {
            request.rebalance_timeout_ms
        },
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols
            .map(|protocol| (protocol.name.to_string(), protocol.metadata.clone()))
            .collect(),
        require_known_member_id: version >= 4,
        supports_skip_assignment: version >= 9,
        requested_by: match request.reason.as_deref() {
            Some(reason) if !reason.is_empty() => format!("{context}, {reason:?}"),
            _ => context.to_string(),
        },
        reason: request.reason.as_ref().map(ToString::to_string),
        random,
    }
}

fn joined_response(version: i16, reply: JoinReply) -> JoinGroupResponse {
    let protocol = reply.protocol.filter(|name| !name.is_empty());
    let member = |member: JoinedMember| JoinGroupResponseMember {
        member_id: member.member_id.into(),
        group_instance_id: member.instance_id.map(Into::into),
        metadata: member.metadata,
    };
    JoinGroupResponse {
        generation_id: reply.generation,
        protocol_type: reply.protocol_type.map(Into::into),
        protocol_name: protocol_name(version, protocol),
        leader: reply.leader.into(),
        skip_assignment: reply.skip_assignment,
        member_id: reply.member_id.into(),
        members: reply.members.into_iter().map(member).collect(),
        ..JoinGroupResponse::default()
    }
}

fn error_response(version: i16, error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: error.code(),
        protocol_name: protocol_name(version, None),
        ..JoinGroupResponse::default()
    }
}

/// Before version 7, the protocol name is empty instead of null.
fn protocol_name(version: i16, name: Option<String>) -> Option<Str> {
    match name {
        Some(name) => Some(name.into()),
        None => (version < 7).then(Str::default),
    }
}
