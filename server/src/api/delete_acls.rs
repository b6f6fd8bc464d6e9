//! DeleteAcls, versions 1 to 3.
//!
//! Removes the access control entries that match a filter, and lists them. The response is sent when that is durable in the metadata log
//! and known to every shard.

use millrace_metadata::MetadataImage;
use millrace_metadata::controller::acls::{DeleteAcls, DeletedAcls};
use millrace_metadata::record::AccessControlEntry;

use super::api_error::ApiError;
use super::create_acls::check_alteration;
use super::describe_acls::filter;
use super::forwarding::Forwarded;
use super::{NodeContext, RequestContext};
use crate::protocol::messages::delete_acls::{
    DeleteAclsResponseFilterResult, DeleteAclsResponseMatchingAcl,
};
use crate::protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let delete = async {
        check_alteration(node, context)?;
        let call = DeleteAcls(request.filters.iter().map(filter).collect());
        Ok(node.call_controller(call).await?)
    };
    match delete.await {
        Ok(results) => {
            let filter_results = results.iter().map(filter_result).collect();
            DeleteAclsResponse { filter_results, ..DeleteAclsResponse::default() }
        }
        Err(error) => request.failed(context.version(), error),
    }
}

fn filter_result(result: &DeletedAcls) -> DeleteAclsResponseFilterResult {
    match result {
        Ok(entries) => DeleteAclsResponseFilterResult {
            matching_acls: entries.iter().map(|entry| matching_acl(entry)).collect(),
            ..failed_filter(ApiError::NONE)
        },
        Err(error) => failed_filter(error.into()),
    }
}

fn failed_filter(ApiError { code, message }: ApiError) -> DeleteAclsResponseFilterResult {
    let matching_acls = Vec::new();
    DeleteAclsResponseFilterResult { error_code: code, error_message: message, matching_acls }
}

fn matching_acl(entry: &AccessControlEntry) -> DeleteAclsResponseMatchingAcl {
    DeleteAclsResponseMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: entry.resource_type,
        resource_name: entry.resource_name.clone(),
        pattern_type: entry.pattern_type,
        principal: entry.principal.clone(),
        host: entry.host.clone(),
        operation: entry.operation,
        permission_type: entry.permission_type,
    }
}

impl Forwarded for DeleteAclsRequest {
    fn failed(&self, _version: i16, error: ApiError) -> DeleteAclsResponse {
        let filter_results = vec![failed_filter(error); self.filters.len()];
        DeleteAclsResponse { filter_results, ..DeleteAclsResponse::default() }
    }

    fn is_applied(&self, response: &DeleteAclsResponse, image: &MetadataImage) -> bool {
        // The deletions are one batch of the metadata log, so one filter shows whether all are applied.
        let mut results = self.filters.iter().zip(&response.filter_results);
        let effective = results.find(|(_, result)| !result.matching_acls.is_empty());
        let filter = effective.map(|(request, _)| filter(request));
        filter.is_none_or(|filter| image.access.acls.matching(&filter).is_empty())
    }
}
