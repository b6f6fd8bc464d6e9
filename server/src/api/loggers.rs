//! The resource type `BROKER_LOGGER` of DescribeConfigs and IncrementalAlterConfigs.
//!
//! Log levels belong to a process. They are neither stored nor forwarded, so they can be changed without a quorum.

use millrace_metadata::configs::ResourceKind;
use millrace_metadata::controller::call::ConfigOp;

use super::api_error::ApiError;
use super::authorization::Operation;
use super::describe_configs::check_broker;
use super::{NodeContext, RequestContext};
use crate::log_levels::{self, LEVELS, NamedLevel, ROOT};
use crate::protocol::ErrorCode;
use crate::protocol::messages::IncrementalAlterConfigsRequest;
use crate::protocol::messages::describe_configs::DescribeConfigsResponseConfig;
use crate::protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequestConfig, IncrementalAlterConfigsRequestResource,
    IncrementalAlterConfigsResponseResource,
};

/// `DYNAMIC_BROKER_LOGGER_CONFIG`.
const SOURCE: i8 = 6;

pub(super) fn describe() -> Vec<DescribeConfigsResponseConfig> {
    let entry = |(name, level): (&str, &str)| DescribeConfigsResponseConfig {
        name: name.into(),
        value: Some(level.into()),
        config_source: SOURCE,
        documentation: Some("".into()),
        ..Default::default()
    };
    log_levels::describe().into_iter().map(entry).collect()
}

/// Removes the loggers from a request, and changes their levels.
pub(super) fn take_changes(
    node: &NodeContext,
    context: &RequestContext,
    request: &mut IncrementalAlterConfigsRequest,
) -> Vec<IncrementalAlterConfigsResponseResource> {
    let validate_only = request.validate_only;
    let is_logger = |it: &mut IncrementalAlterConfigsRequestResource| {
        ResourceKind(it.resource_type) == ResourceKind::BROKER_LOGGER
    };
    let responses = request.resources.extract_if(.., is_logger).map(|resource| {
        let changed = change(node, context, &resource, validate_only);
        let error = changed.err().unwrap_or(ApiError::NONE);
        IncrementalAlterConfigsResponseResource {
            error_code: error.code,
            error_message: error.message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        }
    });
    responses.collect()
}

fn change(
    node: &NodeContext,
    context: &RequestContext,
    resource: &IncrementalAlterConfigsRequestResource,
    validate_only: bool,
) -> Result<(), ApiError> {
    let (kind, name) = (ResourceKind::BROKER_LOGGER, &resource.resource_name);
    node.authorize_configs(context, Operation::AlterConfigs, kind, name)?;
    check_broker(node.node_id(), name, "")?;
    let mut changes: Vec<(&str, Option<NamedLevel>)> = Vec::new();
    for config in &resource.configs {
        let (logger, level) = parse(config)?;
        if changes.iter().any(|(earlier, _)| *earlier == logger) {
            let message = "Error due to duplicate config keys";
            return Err(ApiError::with_message(ErrorCode::InvalidRequest, message));
        }
        changes.push((logger, level));
    }
    if !validate_only {
        // Before the change, which may hide the line.
        for (logger, level) in &changes {
            let level = level.map_or("default", |(name, _)| name);
            tracing::warn!(logger, level, requested_by = %context, "changing a log level");
        }
        log_levels::change(&changes);
    }
    Ok(())
}

fn parse(
    config: &IncrementalAlterConfigsRequestConfig,
) -> Result<(&'static str, Option<NamedLevel>), ApiError> {
    let name = &config.name;
    let invalid = |message: String| ApiError::with_message(ErrorCode::InvalidConfig, message);
    let refused = |message: &str| Err(ApiError::with_message(ErrorCode::InvalidRequest, message));
    let logger =
        || log_levels::find(name).ok_or_else(|| invalid(format!("Logger {name} does not exist!")));
    match ConfigOp::from_id(config.config_operation) {
        Some(ConfigOp::Set) => {
            let (logger, value) = (logger()?, config.value.as_deref().unwrap_or("null"));
            let level = LEVELS.into_iter().find(|(level, _)| *level == value).ok_or_else(|| {
                let valid = LEVELS.map(|(level, _)| level).join(", ");
                invalid(format!("{value} is not a log level. Use one of {valid} for {name}."))
            })?;
            Ok((logger, Some(level)))
        }
        Some(ConfigOp::Delete) if *name == *ROOT => {
            refused("Removing the log level of the root logger is not allowed")
        }
        Some(ConfigOp::Delete) => Ok((logger()?, None)),
        _ => refused("A log level can only be set or deleted."),
    }
}
