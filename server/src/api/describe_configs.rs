//! DescribeConfigs, versions 1 to 4.
//!
//! Describes the configuration of topics, groups, client metrics subscriptions and this broker with the source of each
//! value, optionally with synonyms (KIP-226), and from version 3 with types and documentation (KIP-569). An empty broker
//! name requests the dynamic default configuration of all brokers. Loggers have their levels as settings.
//!
//! A broker with tiered storage also has [`TIERING_STATUS`], and every broker [`QUARANTINED`] and [`CONDITIONS`], but only for a
//! request that names them.

use millrace_config::describe::{
    ConfigEntry, ConfigSource, ConfigSynonym, describe_broker, describe_broker_defaults,
    describe_client_metrics, describe_group, describe_topic_settings,
};
use millrace_config::{BrokerConfig, tiering};
use millrace_engine::log::quarantine_note::is_quarantined;
use millrace_formats::codec::Str;
use millrace_formats::types::NodeId;
use millrace_metadata::MetadataImage;
use millrace_metadata::configs::{ConfigResource, ResourceKind};
use millrace_metadata::controller::topic_name;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext, Service, conditions, loggers, node_logins};
use crate::cluster::protections;
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_configs::{
    DescribeConfigsRequestResource, DescribeConfigsResponseConfig, DescribeConfigsResponseResource,
    DescribeConfigsResponseSynonym,
};
use crate::protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use crate::tiering_calls::with_tiering;

/// `ok`, or what is wrong with tiered storage. Kafka's protocol has no other place from which `health` could learn that.
const TIERING_STATUS: &str = "millrace.tiering.status";
/// The number of quarantined directories, for `health` too.
const QUARANTINED: &str = "millrace.quarantined.directories";
/// The other problems of the broker.
const CONDITIONS: &str = "millrace.conditions";
/// Its memory by use.
const MEMORY_USE: &str = "millrace.memory.use";
/// Present if a controller lacks a protection that a broker requires, and so is about to exit.
const MISSING_PROTECTION: &str = "millrace.missing.protection";

pub(super) async fn handle(
    node: &Service,
    context: &RequestContext,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    if let Some(response) = node_logins::describe(node, context, &request).await {
        return response;
    }
    let mut states = Vec::new();
    let is_asked = |name| request.resources.iter().any(|it| asks_for(it, name));
    let operation = Operation::DescribeConfigs;
    // This opens connections.
    if is_asked(MISSING_PROTECTION) && node.is_authorized(context, operation, Resource::Cluster) {
        states.extend(missing_protection(node).await.map(|it| state(MISSING_PROTECTION, it)));
    }
    if let Some(broker) = node.broker() {
        if is_asked(TIERING_STATUS) {
            states.extend(tiering_status(broker).await);
        }
        if is_asked(QUARANTINED) {
            states.push(quarantined(broker).await);
        }
        if is_asked(MEMORY_USE) {
            let uses = super::memory_use::describe(broker).await;
            states.extend(uses.map(|uses| state(MEMORY_USE, uses)));
        }
        if is_asked(CONDITIONS) {
            states.push(state(CONDITIONS, conditions::describe(broker).await));
        }
    }
    let (image, config) = (node.image(), node.current_config());
    let unknown =
        request.resources.iter().find(|resource| !is_known_resource_type(resource.resource_type));
    // Like Kafka, rejects all resources if one of them has an unknown type.
    let request_error = unknown.map(|resource| {
        let message =
            format!("Unexpected resource type UNKNOWN for resource {}", resource.resource_name);
        ApiError::with_message(ErrorCode::InvalidRequest, message)
    });
    let options = IncludeOptions {
        synonyms: request.include_synonyms,
        documentation: request.include_documentation,
    };
    let results = request.resources.into_iter().map(|resource| {
        let kind = ResourceKind(resource.resource_type);
        let authorization =
            node.authorize_configs(context, operation, kind, &resource.resource_name);
        let described = match (&request_error, authorization) {
            (Some(error), _) => Err(error.clone()),
            (None, Err(error)) => Err(error.into()),
            (None, Ok(())) => describe(&config, &image, options, &resource),
        };
        let (error, mut configs) = match described {
            Ok(configs) => (ApiError::NONE, configs),
            Err(error) => (error, Vec::new()),
        };
        if !configs.is_empty() {
            configs.extend(states.iter().filter(|it| asks_for(&resource, &it.name)).cloned());
        }
        configs.retain(|config| is_wanted(&resource, &config.name));
        DescribeConfigsResponseResource {
            error_code: error.code,
            error_message: error.message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs,
        }
    });
    DescribeConfigsResponse { results: results.collect(), ..DescribeConfigsResponse::default() }
}

/// A resource without keys wants all settings.
fn is_wanted(resource: &DescribeConfigsRequestResource, name: &str) -> bool {
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    keys.is_empty() || keys.iter().any(|key| key.as_str() == name)
}

fn asks_for(resource: &DescribeConfigsRequestResource, name: &str) -> bool {
    ResourceKind(resource.resource_type) == ResourceKind::BROKER
        && resource.configuration_keys.iter().flatten().any(|key| key.as_str() == name)
}

async fn missing_protection(node: &Service) -> Option<String> {
    match node.metadata_owner.own_quorum() {
        Some(controller) => controller.pending_refusal(),
        None => {
            let (env, cluster) = (node.client.env(), node.config.cluster.as_ref()?);
            Box::pin(protections::refusal_of_broker(env, &node.config, cluster)).await
        }
    }
}

async fn tiering_status(broker: &Broker) -> Option<DescribeConfigsResponseConfig> {
    let config = broker.current_config();
    let status = if config.tiering.is_some() {
        let problem =
            with_tiering(&broker.client, |it| async move { it.current_stats().problem() });
        problem.await?.unwrap_or_else(|| "ok".to_owned())
    } else {
        tiering::refusal(&config)?.to_string()
    };
    Some(state(TIERING_STATUS, status))
}

async fn quarantined(broker: &Broker) -> DescribeConfigsResponseConfig {
    let (client, config, mut count) = (&broker.client, broker.current_config(), 0);
    let dirs = config.log_dirs.iter().enumerate();
    for (_, dir) in dirs.filter(|(index, _)| !client.signals().disks.has_failed(*index)) {
        let entries = client.env().list_dir(dir).await.unwrap_or_default();
        count += entries.iter().filter(|entry| is_quarantined(&entry.name)).count();
    }
    state(QUARANTINED, count.to_string())
}

/// A part of the broker's state, in the shape of a setting.
pub(super) fn state(name: &'static str, value: String) -> DescribeConfigsResponseConfig {
    DescribeConfigsResponseConfig {
        name: Str::from_static(name),
        value: Some(value.into()),
        read_only: true,
        config_source: ConfigSource::Default.number(),
        ..Default::default()
    }
}

/// What to include for each configuration entry.
#[derive(Debug, Clone, Copy)]
struct IncludeOptions {
    synonyms: bool,
    documentation: bool,
}

fn is_known_resource_type(kind: i8) -> bool {
    [
        ResourceKind::TOPIC,
        ResourceKind::BROKER,
        ResourceKind::BROKER_LOGGER,
        ResourceKind::CLIENT_METRICS,
        ResourceKind::GROUP,
    ]
    .contains(&ResourceKind(kind))
}

fn describe(
    config: &BrokerConfig,
    image: &MetadataImage,
    options: IncludeOptions,
    resource: &DescribeConfigsRequestResource,
) -> Result<Vec<DescribeConfigsResponseConfig>, ApiError> {
    let name = resource.resource_name.as_str();
    let response = |entries: Vec<ConfigEntry>| {
        entries.into_iter().map(|entry| response_entry(entry, options)).collect()
    };
    let kind = ResourceKind(resource.resource_type);
    let own = image.configs.get(&ConfigResource { kind, name: name.into() });
    let own = own.cloned().unwrap_or_default();
    match kind {
        ResourceKind::TOPIC => {
            topic_name::check(name).map_err(|error| ApiError::from(&error))?;
            image
                .topics
                .id_of(name)
                .ok_or_else(|| ApiError::from_code(ErrorCode::UnknownTopicOrPartition))?;
            Ok(response(describe_topic_settings(config, &own, &|name| is_wanted(resource, name))))
        }
        ResourceKind::BROKER if name.is_empty() => Ok(response(describe_broker_defaults(config))),
        ResourceKind::BROKER => {
            check_broker(config.node_id, name, " or empty string,")?;
            Ok(response(describe_broker(config)))
        }
        ResourceKind::BROKER_LOGGER if name.is_empty() => Err(empty_name_error("Broker id")),
        ResourceKind::BROKER_LOGGER => {
            check_broker(config.node_id, name, "")?;
            Ok(loggers::describe())
        }
        ResourceKind::CLIENT_METRICS if name.is_empty() => {
            Err(empty_name_error("Client metrics subscription name"))
        }
        ResourceKind::GROUP if name.is_empty() => Err(empty_name_error("Group name")),
        ResourceKind::CLIENT_METRICS => Ok(response(describe_client_metrics(&own))),
        ResourceKind::GROUP => Ok(response(describe_group(config, &own))),
        _ => Ok(Vec::new()),
    }
}

fn empty_name_error(what: &str) -> ApiError {
    ApiError::with_message(ErrorCode::InvalidRequest, format!("{what} must not be empty"))
}

pub(super) fn check_broker(expected: NodeId, name: &str, or: &str) -> Result<(), ApiError> {
    let message = match name.parse::<NodeId>() {
        Ok(id) if id == expected => return Ok(()),
        Ok(_) => format!("Unexpected broker id, expected {expected}{or} but received {name}"),
        Err(_) => format!("Broker id must be an integer, but it is: {name}"),
    };
    Err(ApiError::with_message(ErrorCode::InvalidRequest, message))
}

fn response_entry(entry: ConfigEntry, options: IncludeOptions) -> DescribeConfigsResponseConfig {
    let synonym = |synonym: ConfigSynonym| DescribeConfigsResponseSynonym {
        name: synonym.name.into(),
        value: synonym.value.map(Into::into),
        source: synonym.source.number(),
    };
    let synonyms = if options.synonyms { entry.synonyms } else { Vec::new() };
    DescribeConfigsResponseConfig {
        name: entry.name.into(),
        value: entry.value.map(Into::into),
        read_only: entry.read_only,
        config_source: entry.source.number(),
        is_sensitive: entry.sensitive,
        synonyms: synonyms.into_iter().map(synonym).collect(),
        config_type: entry.config_type,
        documentation: entry.documentation.filter(|_| options.documentation).map(Str::from_static),
    }
}
