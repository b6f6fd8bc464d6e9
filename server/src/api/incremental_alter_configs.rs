//! IncrementalAlterConfigs, versions 0 to 1.
//!
//! Changes individual configuration entries of topics, brokers, groups and client metrics subscriptions (KIP-339): set,
//! delete, append or subtract, or with `validate_only` only checks the changes. The response is sent when the changes are
//! durable in the metadata log and known to every shard.

use millrace_config::definitions::{self, Definition};
use millrace_metadata::configs::{ConfigResource, ResourceKind};
use millrace_metadata::controller::call::{
    AlterConfigResult, ConfigChange, ConfigOp, IncrementalAlterConfigs, ResourceChanges,
};
use millrace_metadata::group_config::{DEAD_LETTER_TOPIC, dead_letter_topic};

use super::api_error::{ApiError, ControllerUnavailable};
use super::authorization::{Operation, Resource};
use super::cordons::CORDONED;
use super::{NodeContext, RequestContext, loggers};
use crate::protocol::ErrorCode;
use crate::protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequestResource, IncrementalAlterConfigsResponseResource,
};
use crate::protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    mut request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let of_loggers = loggers::take_changes(node, context, &mut request);
    if request.resources.is_empty() {
        return IncrementalAlterConfigsResponse { responses: of_loggers, ..Default::default() };
    }
    let check = |it: &IncrementalAlterConfigsRequestResource| {
        check_resource(node, context, (it.resource_type, &it.resource_name), added(it))
    };
    let checks: Vec<_> = request.resources.iter().map(check).collect();
    let valid = request.resources.iter().zip(&checks).filter(|(_, check)| check.is_ok());
    let call = IncrementalAlterConfigs {
        resources: valid.map(|(resource, _)| changes_of(resource)).collect(),
        validate_only: request.validate_only,
    };
    let errors = outcomes(checks, node.call_controller(call).await);
    let responses = request.resources.into_iter().zip(errors).map(|(resource, error)| {
        if error == ApiError::NONE && !request.validate_only {
            let changes = resource.configs.iter().filter_map(|config| {
                let op = ConfigOp::from_id(config.config_operation)?;
                Some((op, config.name.as_str(), config.value.as_deref()))
            });
            log_changes(context, resource.resource_type, &resource.resource_name, changes);
        }
        IncrementalAlterConfigsResponseResource {
            error_code: error.code,
            error_message: error.message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
        }
    });
    IncrementalAlterConfigsResponse {
        responses: responses.chain(of_loggers).collect(),
        ..IncrementalAlterConfigsResponse::default()
    }
}

/// The error of each resource. The controller has replied for those that passed their check.
pub(super) fn outcomes(
    checks: Vec<Result<(), ApiError>>,
    reply: Result<Vec<AlterConfigResult>, ControllerUnavailable>,
) -> impl Iterator<Item = ApiError> {
    let mut results = reply.map(Vec::into_iter);
    checks.into_iter().map(move |check| match (check, &mut results) {
        (Err(error), _) => error,
        (_, Err(error)) => ApiError::from(*error),
        (_, Ok(all)) => ApiError::from(&all.next().expect("one result per valid resource").result),
    })
}

/// The values that a request sets or appends.
pub(super) fn added(
    resource: &IncrementalAlterConfigsRequestResource,
) -> impl Iterator<Item = (&str, Option<&str>)> {
    let is_added = |op| matches!(ConfigOp::from_id(op), Some(ConfigOp::Set | ConfigOp::Append));
    let added = resource.configs.iter().filter(move |config| is_added(config.config_operation));
    added.map(|config| (config.name.as_str(), config.value.as_deref()))
}

/// Checks that the client may change the configuration of a resource, and that the resource type is supported. `added` are the values that
/// it sets or appends.
pub(super) fn check_resource<'a>(
    node: &NodeContext,
    context: &RequestContext,
    (resource_type, name): (i8, &str),
    mut added: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<(), ApiError> {
    let kind = ResourceKind(resource_type);
    node.authorize_configs(context, Operation::AlterConfigs, kind, name)?;
    if kind == ResourceKind::BROKER_LOGGER {
        let message = "Log levels can only be changed with IncrementalAlterConfigs.";
        return Err(ApiError::with_message(ErrorCode::InvalidRequest, message));
    }
    if kind == ResourceKind::GROUP {
        return authorize_dead_letter_topic(node, context, name, added);
    }
    // Only a broker knows its directories.
    if kind == ResourceKind::BROKER
        && node.metadata_owner.own_quorum().is_some()
        && !context.peer.is_forwarded
    {
        let image = node.image();
        let current = image.configs.get(&ConfigResource { kind, name: name.into() });
        let current = current.and_then(|values| values.get(CORDONED)).map_or("", String::as_str);
        let is_new = |dir: &str| !dir.is_empty() && !current.split(',').any(|it| it.trim() == dir);
        if added.any(|(key, dirs)| {
            key == CORDONED && dirs.unwrap_or_default().split(',').map(str::trim).any(is_new)
        }) {
            let message = "A controller can only remove directories from cordoned.log.dirs. Send the request to the broker.";
            return Err(ApiError::with_message(ErrorCode::InvalidConfig, message));
        }
    }
    Ok(())
}

/// Brokers write dead letters and create their topic with their own permissions, so the client that names it must be allowed to do the
/// same. `Create` is needed even if brokers do not create such topics, because that setting can change and differ between them.
pub(super) fn authorize_dead_letter_topic<'a>(
    node: &NodeContext,
    context: &RequestContext,
    group: &str,
    added: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<(), ApiError> {
    let image = node.image();
    let current =
        image.configs.get(&ConfigResource { kind: ResourceKind::GROUP, name: group.into() });
    let current = current.and_then(|values| dead_letter_topic(values.get(DEAD_LETTER_TOPIC)?));
    let named = added.filter(|(key, _)| *key == DEAD_LETTER_TOPIC);
    for topic in named.filter_map(|(_, value)| dead_letter_topic(value?)) {
        // Others must not learn the current topic from the error.
        node.authorize(context, Operation::AlterConfigs, Resource::Group(group))?;
        if Some(topic) == current {
            continue;
        }
        let denied = |code| {
            let message = format!(
                "{DEAD_LETTER_TOPIC} needs Write on the topic, and Create if it does not exist."
            );
            ApiError::with_message(code, message)
        };
        node.authorize(context, Operation::Write, Resource::Topic(topic)).map_err(denied)?;
        if image.topics.by_name(topic).is_none() {
            node.authorize_topic_creation(context, topic).map_err(denied)?;
        }
    }
    Ok(())
}

/// Logs the changed settings of a resource.
pub(super) fn log_changes<'a>(
    context: &RequestContext,
    resource_type: i8,
    name: &str,
    changes: impl Iterator<Item = (ConfigOp, &'a str, Option<&'a str>)>,
) {
    let is_broker = ResourceKind(resource_type) == ResourceKind::BROKER;
    let changes = changes.map(|(op, name, value)| {
        // The value of an unknown broker setting could be a secret.
        let is_sensitive = definitions::find(name).map_or(is_broker, Definition::is_sensitive);
        let value = if is_sensitive { "[hidden]" } else { value.unwrap_or_default() };
        match op {
            ConfigOp::Delete => format!("{name} reset"),
            ConfigOp::Append => format!("{name}+={value}"),
            ConfigOp::Subtract => format!("{name}-={value}"),
            ConfigOp::Set => format!("{name}={value}"),
        }
    });
    let changes = changes.collect::<Vec<_>>().join(", ");
    let resource_type = kind_name(resource_type);
    tracing::info!(resource_type, name, changes, requested_by = %context, "settings changed");
}

/// The name of a resource type in the log.
pub(super) const fn kind_name(resource_type: i8) -> &'static str {
    match ResourceKind(resource_type) {
        ResourceKind::TOPIC => "topic",
        ResourceKind::BROKER => "broker",
        ResourceKind::GROUP => "group",
        ResourceKind::CLIENT_METRICS => "client-metrics",
        _ => "other",
    }
}

pub(super) fn changes_of(resource: &IncrementalAlterConfigsRequestResource) -> ResourceChanges {
    let changes = resource.configs.iter().map(|config| ConfigChange {
        name: config.name.to_string(),
        op: config.config_operation,
        value: config.value.as_ref().map(ToString::to_string),
    });
    ResourceChanges {
        kind: resource.resource_type,
        name: resource.resource_name.to_string(),
        changes: changes.collect(),
    }
}
