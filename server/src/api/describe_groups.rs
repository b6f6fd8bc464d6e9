//! DescribeGroups, versions 0 to 6.
//!
//! Describes the state and members of classic groups. Any other group has the state `Dead`, and from
//! version 6 also the error `GROUP_ID_NOT_FOUND` (KIP-1043).

use std::collections::BTreeSet;

use millrace_coordinators::group::call::{
    DescribeCall, DescribedGroup, DescribedMember, GroupState,
};
use millrace_formats::codec::Str;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_groups::{
    DescribeGroupsResponseGroup, DescribeGroupsResponseMember,
};
use crate::protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let mut groups = Vec::with_capacity(request.groups.len());
    // A group that is named again is described once, so that a small request cannot cause a huge response.
    let mut seen = BTreeSet::new();
    for group_id in request.groups {
        if seen.contains(group_id.as_str()) {
            continue;
        }
        let mut group = describe(broker, context, &group_id)
            .await
            .unwrap_or_else(|error| error_response(group_id, error));
        if request.include_authorized_operations && group.error_code == ErrorCode::None.code() {
            let resource = Resource::Group(&group.group_id);
            group.authorized_operations = broker.authorized_operations(context, resource);
        }
        if !group.protocol_type.is_empty() || !group.members.is_empty() {
            seen.insert(group.group_id.to_string());
        }
        groups.push(group);
    }
    DescribeGroupsResponse { groups, ..DescribeGroupsResponse::default() }
}

async fn describe(
    broker: &Broker,
    context: &RequestContext,
    group_id: &str,
) -> Result<DescribeGroupsResponseGroup, ErrorCode> {
    broker.authorize(context, Operation::Describe, Resource::Group(group_id))?;
    let call = DescribeCall { group_id: group_id.to_owned() };
    let group = fanout::call_group(&broker.client, group_id, call).await;
    Ok(response_group(context.version(), group.map_err(|error| error.error_code())?))
}

fn response_group(version: i16, group: DescribedGroup) -> DescribeGroupsResponseGroup {
    if !group.exists && version >= 6 {
        let problem = if group.is_other_kind { "is not a classic group" } else { "not found" };
        let message = format!("Group {} {problem}.", group.group_id);
        return DescribeGroupsResponseGroup {
            error_message: Some(message.into()),
            group_state: Str::from_static(GroupState::Dead.name()),
            ..error_response(group.group_id.into(), ErrorCode::GroupIdNotFound)
        };
    }
    let member = |member: DescribedMember| DescribeGroupsResponseMember {
        member_id: member.member_id.into(),
        group_instance_id: member.instance_id.map(Into::into),
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        member_metadata: member.metadata,
        member_assignment: member.assignment,
    };
    DescribeGroupsResponseGroup {
        group_id: group.group_id.into(),
        group_state: Str::from_static(group.state.name()),
        protocol_type: group.protocol_type.into(),
        protocol_data: group.protocol.into(),
        members: group.members.into_iter().map(member).collect(),
        ..DescribeGroupsResponseGroup::default()
    }
}

fn error_response(group_id: Str, error: ErrorCode) -> DescribeGroupsResponseGroup {
    DescribeGroupsResponseGroup {
        error_code: error.code(),
        group_id,
        ..DescribeGroupsResponseGroup::default()
    }
}
