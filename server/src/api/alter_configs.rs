//! AlterConfigs, versions 0 to 2.
//!
//! Replaces the complete configuration of resources. Deprecated in favor of IncrementalAlterConfigs (KIP-339), which has
//! the same restrictions.

use millrace_metadata::controller::call::{AlterConfigs, ConfigOp, ResourceValues};

use super::api_error::ApiError;
use super::incremental_alter_configs::{check_resource, log_changes};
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
    let check = |resource: &AlterConfigsRequestResource| {
        check_resource(
            node,
            context,
            (resource.resource_type, &resource.resource_name),
            added(resource),
        )
    };
    let checks: Vec<_> = request.resources.iter().map(check).collect();
    let valid = request.resources.iter().zip(&checks).filter(|(_, check)| check.is_ok());
    let call = AlterConfigs {
        resources: valid.map(|(resource, _)| values_of(resource)).collect(),
        validate_only: request.validate_only,
    };
    let results: Vec<_> = match node.call_controller(call).await {
        Ok(results) => results.iter().map(|result| ApiError::from(&result.result)).collect(),
        Err(error) => vec![ApiError::from(error); request.resources.len()],
    };
    let mut results = results.into_iter();
    let responses = request.resources.into_iter().zip(checks).map(|(resource, check)| {
        let error = match check {
            Ok(()) => results.next().expect("there is one result per valid resource"),
            Err(error) => error,
        };
        if error == ApiError::NONE && !request.validate_only {
            let values = resource.configs.iter();
            let values =
                values.map(|config| (ConfigOp::Set, config.name.as_str(), config.value.as_deref()));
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
