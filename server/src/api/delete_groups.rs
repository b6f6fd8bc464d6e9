//! DeleteGroups, versions 0 to 3.
//!
//! Deletes empty groups and their committed offsets. The response is sent when all deletions are durable. A group
//! that the request contains twice has one result.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::codec::Str;
use millrace_engine::group::call::DeleteCall;
use millrace_engine::io::Env;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::delete_groups::DeleteGroupsResponseGroup;
use crate::protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

pub(super) async fn handle<E: Env>(
    broker: &Broker<E>,
    context: &RequestContext,
    mut request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut seen = BTreeSet::new();
    request.groups_names.retain(|group_id| seen.insert(group_id.clone()));
    let mut errors: BTreeMap<String, ErrorCode> = BTreeMap::new();
    let mut by_coordinator: BTreeMap<Option<i32>, Vec<String>> = BTreeMap::new();
    for group_id in request.groups_names.iter().map(Str::to_string) {
        match broker.authorize(context, Operation::Delete, Resource::Group(&group_id)) {
            Ok(()) => {
                let coordinator = fanout::coordinator_partition(&broker.client, &group_id);
                by_coordinator.entry(coordinator).or_default().push(group_id);
            }
            Err(error) => drop(errors.insert(group_id, error)),
        }
    }
    for group_ids in by_coordinator.into_values() {
        let Some(first) = group_ids.first() else { continue };
        let call = DeleteCall { group_ids: group_ids.clone() };
        match fanout::call_group(&broker.client, first, call).await {
            Ok(results) => {
                for (group, _) in results.iter().filter(|(_, result)| result.is_ok()) {
                    tracing::info!(group, requested_by = %context, "group deleted");
                }
                let results = results.into_iter();
                errors.extend(results.map(|(id, result)| {
                    (id, ErrorCode::from_result(result.as_ref().map_err(ToErrorCode::error_code)))
                }));
            }
            Err(error) => {
                let error = error.error_code();
                errors.extend(group_ids.into_iter().map(|group_id| (group_id, error)));
            }
        }
    }
    let results = request.groups_names.into_iter().map(|group_id| {
        let error = errors.get(group_id.as_str()).copied();
        let error = error.unwrap_or(ErrorCode::UnknownServerError);
        DeleteGroupsResponseGroup { error_code: error.code(), group_id, error_message: None }
    });
    DeleteGroupsResponse { results: results.collect(), ..DeleteGroupsResponse::default() }
}
