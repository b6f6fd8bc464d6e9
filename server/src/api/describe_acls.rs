//! DescribeAcls, versions 1 to 3.
//!
//! Lists the access control entries of this broker's metadata that match a filter, by resource pattern.

use std::collections::BTreeMap;

use millrace_metadata::acl::AclFilter;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{NodeContext, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_acls::{
    DescribeAclsResponseAcl, DescribeAclsResponseResource,
};
use crate::protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let (error, resources) = match describe(node, context, &filter(&request)) {
        Ok(resources) => (ApiError::NONE, resources),
        Err(error) => (error, Vec::new()),
    };
    DescribeAclsResponse {
        error_code: error.code,
        error_message: error.message,
        resources,
        ..DescribeAclsResponse::default()
    }
}

fn describe(
    node: &NodeContext,
    context: &RequestContext,
    filter: &AclFilter,
) -> Result<Vec<DescribeAclsResponseResource>, ApiError> {
    node.authorize(context, Operation::Describe, Resource::Cluster)?;
    if node.authorizer.is_none() {
        let message = "No Authorizer is configured on the broker";
        return Err(ApiError::with_message(ErrorCode::SecurityDisabled, message));
    }
    let mut by_pattern = BTreeMap::<_, Vec<_>>::new();
    for entry in node.image().access.acls.matching(filter) {
        let pattern = (entry.resource_type, entry.resource_name.clone(), entry.pattern_type);
        by_pattern.entry(pattern).or_default().push(DescribeAclsResponseAcl {
            principal: entry.principal.clone(),
            host: entry.host.clone(),
            operation: entry.operation,
            permission_type: entry.permission_type,
        });
    }
    let resource = |((resource_type, resource_name, pattern_type), acls)| {
        DescribeAclsResponseResource { resource_type, resource_name, pattern_type, acls }
    };
    Ok(by_pattern.into_iter().map(resource).collect())
}

pub(super) fn filter(request: &DescribeAclsRequest) -> AclFilter {
    AclFilter {
        resource_type: request.resource_type_filter,
        resource_name: request.resource_name_filter.clone(),
        pattern_type: request.pattern_type_filter,
        principal: request.principal_filter.clone(),
        host: request.host_filter.clone(),
        operation: request.operation,
        permission_type: request.permission_type,
    }
}
