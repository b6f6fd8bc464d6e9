//! CreateAcls, versions 1 to 3.
//!
//! Adds access control entries. The response is sent when they are durable in the metadata log and enforced by every shard.

use millrace_metadata::controller::acls::CreateAcls;
use millrace_metadata::record::AccessControlEntry;
use millrace_metadata::{MetadataImage, acl};

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::forwarding::Forwarded;
use super::{NodeContext, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::create_acls::{CreateAclsRequestCreation, CreateAclsResponseResult};
use crate::protocol::messages::{CreateAclsRequest, CreateAclsResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let create = async {
        check_alteration(node, context)?;
        if request.creations.iter().any(is_filter) {
            let message = "An ACL cannot have the values ANY or MATCH, which are for filters.";
            return Err(ApiError::with_message(ErrorCode::UnknownServerError, message));
        }
        let call = CreateAcls(request.creations.iter().map(entry).collect());
        Ok(node.call_controller(call).await?)
    };
    match create.await {
        Ok(results) => response(results.iter().map(ApiError::from)),
        Err(error) => request.failed(context.version(), error),
    }
}

/// Checks that the client may change access control lists, and that the broker has an authorizer.
pub(super) fn check_alteration(
    node: &NodeContext,
    context: &RequestContext,
) -> Result<(), ApiError> {
    node.authorize(context, Operation::Alter, Resource::Cluster)?;
    let message = "No Authorizer is configured.";
    let disabled = || ApiError::with_message(ErrorCode::SecurityDisabled, message);
    node.authorizer.as_ref().map(drop).ok_or_else(disabled)
}

/// Kafka rejects the whole request for one of these.
fn is_filter(creation: &CreateAclsRequestCreation) -> bool {
    let pattern_type = creation.resource_pattern_type;
    let codes =
        [creation.resource_type, pattern_type, creation.operation, creation.permission_type];
    codes.contains(&acl::ANY) || pattern_type == acl::MATCH
}

/// The texts are copied, because the metadata would otherwise keep the whole request.
fn entry(creation: &CreateAclsRequestCreation) -> AccessControlEntry {
    AccessControlEntry {
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.detached(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.detached(),
        host: creation.host.detached(),
        operation: creation.operation,
        permission_type: creation.permission_type,
        ..AccessControlEntry::default()
    }
}

fn response(errors: impl Iterator<Item = ApiError>) -> CreateAclsResponse {
    let result = |ApiError { code, message }| CreateAclsResponseResult {
        error_code: code,
        error_message: message,
    };
    CreateAclsResponse { results: errors.map(result).collect(), ..CreateAclsResponse::default() }
}

impl Forwarded for CreateAclsRequest {
    fn failed(&self, _version: i16, error: ApiError) -> CreateAclsResponse {
        response(std::iter::repeat_n(error, self.creations.len()))
    }

    fn is_applied(&self, response: &CreateAclsResponse, image: &MetadataImage) -> bool {
        let results = self.creations.iter().zip(&response.results);
        let mut created = results.filter(|(_, result)| result.error_code == 0);
        created.all(|(creation, _)| image.access.acls.has_equal(&entry(creation)))
    }
}
