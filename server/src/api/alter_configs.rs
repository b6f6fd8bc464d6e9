//! AlterConfigs, versions 0 to 2.
//!
//! Replaces the complete configuration of resources. Deprecated in favor of IncrementalAlterConfigs (KIP-339), which has
//! the same restrictions.

use millrace_metadata::controller::call::{AlterConfigs, ConfigOp, ResourceValues};

use super::api_error::ApiError;
use super::incremental_alter_configs::{check_resource, log_changes, outcomes};
use super::{NodeContext, RequestContext};
use crate::protocol::messages::alter_configs::{
    AlterConfigsRequestResource, AlterConfigsResponseResource,
};
use crate::protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let check = |it: &AlterConfigsRequestResource| {
        check_resource(node, context, (it.resource_type, &it.resource_name), added(it))
    };
    let checks: Vec<_> = request.resources.iter().map(check).collect();
    let valid = request.resources.iter().zip(&checks).filter(|(_, check)| check.is_ok());
    let call = AlterConfigs {
        resources: valid.map(|(resource, _)| values_of(resource)).collect(),
        validate_only: request.validate_only,
    };
    let errors = outcomes(checks, node.call_controller(call).await);
    let responses = request.resources.into_iter().zip(errors).map(|(resource, error)| {
        if error == ApiError::NONE && !request.validate_only {
            let values = added(&resource).map(|(name, value)| (ConfigOp::Set, name, value));
            log_changes(context, resource.resource_type, &resource.resource_name, values);
        }
        AlterConfigsResponseResource {
            error_code: error.code,
            error_message: error.message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        }
    });
    AlterConfigsResponse { responses: responses.collect(), ..AlterConfigsResponse::default() }
}

/// The values that a request sets.
pub(super) fn added(
    resource: &AlterConfigsRequestResource,
) -> impl Iterator<Item = (&str, Option<&str>)> {
    resource.configs.iter().map(|config| (config.name.as_str(), config.value.as_deref()))
}

pub(super) fn values_of(resource: &AlterConfigsRequestResource) -> ResourceValues {
    let values = resource
        .configs
        .iter()
        .map(|config| (config.name.to_string(), config.value.as_ref().map(ToString::to_string)));
    ResourceValues {
        kind: resource.resource_type,
        name: resource.resource_name.to_string(),
        values: values.collect(),
    }
}
