//! ListGroups, versions 0 to 5.
//!
//! Lists the groups of all coordinators on this broker, optionally filtered by state (from version 4) and type
//! (from version 5).

use millrace_coordinators::group::call::{ListCall, ListedGroup};
use millrace_engine::shard::call::CoordinatorError;
use millrace_formats::codec::Str;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::list_groups::ListGroupsResponseGroup;
use crate::protocol::messages::{ListGroupsRequest, ListGroupsResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let strings = |texts: Vec<Str>| texts.iter().map(ToString::to_string).collect();
    let filter =
        ListCall { states: strings(request.states_filter), types: strings(request.types_filter) };
    let mut groups = Vec::new();
    for reply in fanout::call_all_groups(&broker.client, &filter).await {
        match reply {
            Ok(listed) => groups.extend(listed),
            Err(CoordinatorError::NotCoordinator) => {}
            Err(error) => return error_response(error.error_code()),
        }
    }
    // Clients that may not describe the cluster see only the groups that they may describe.
    if !broker.is_authorized(context, Operation::Describe, Resource::Cluster) {
        groups.retain(|group| {
            let group = Resource::Group(&group.group_id);
            broker.is_authorized(context, Operation::Describe, group)
        });
    }
    ListGroupsResponse {
        groups: groups.into_iter().map(response_group).collect(),
        ..ListGroupsResponse::default()
    }
}

fn response_group(group: ListedGroup) -> ListGroupsResponseGroup {
    ListGroupsResponseGroup {
        group_id: group.group_id.into(),
        protocol_type: group.protocol_type.into(),
        group_state: Str::from_static(group.state.name()),
        group_type: Str::from_static(group.group_type.name()),
    }
}

fn error_response(error: ErrorCode) -> ListGroupsResponse {
    ListGroupsResponse { error_code: error.code(), ..ListGroupsResponse::default() }
}
