//! CreateTopics, versions 2 to 7.
//!
//! Creates topics, or with `validate_only` checks whether they could be created. The response is sent when the
//! topics are durable in the metadata log and known to every shard, so `timeout_ms` has no effect. It contains the
//! topic configuration from version 5 (KIP-525), and the topic ids from version 7.
//!
//! Not supported: `create.topic.policy.class.name`.

use millrace_config::describe::{ConfigEntry, describe_topic};
use millrace_metadata::controller::call::{CreateTopics, CreatedTopic, NewTopic};

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::quotas::Mutations;
use super::{NodeContext, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::create_topics::{
    CreateTopicsRequestTopic, CreateTopicsResponseConfig, CreateTopicsResponseTopic,
};
use crate::protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    mut request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let mut denied = Vec::new();
    request.topics.retain(|topic| {
        let authorization = node.authorize_topic_creation(context, &topic.name);
        let error = authorization.map_err(|error| error_response(&topic.name, error.into()));
        error.map_err(|response| denied.push(response)).is_ok()
    });
    let mut mutations = Mutations::new(node, context, request.validate_only);
    request.topics.retain(|topic| {
        let admission = mutations.admit_creation(&new_topic(topic));
        admission.map_err(|error| denied.push(error_response(&topic.name, error.into()))).is_ok()
    });
    let call = CreateTopics {
        topics: request.topics.iter().map(new_topic).collect(),
        validate_only: request.validate_only,
    };
    let mut topics: Vec<_> = match node.call_controller(call).await {
        Ok(results) => results
            .into_iter()
            .map(|topic| match topic.result {
                Ok(created) => {
                    if !request.validate_only {
                        log_created_topic(&topic.name, &created, context);
                    }
                    created_topic(node, context, &topic.name, &created)
                }
                Err(error) => error_response(&topic.name, ApiError::from(&error)),
            })
            .collect(),
        Err(error) => {
            let topics = request.topics.iter();
            topics.map(|topic| error_response(&topic.name, error.into())).collect()
        }
    };
    mutations.finish(topics.iter().filter(|it| it.error_code == 0).map(|it| it.name.as_str()));
    topics.append(&mut denied);
    CreateTopicsResponse { topics, ..CreateTopicsResponse::default() }
}

fn new_topic(topic: &CreateTopicsRequestTopic) -> NewTopic {
    let assignments = topic.assignments.iter();
    let configs = topic.configs.iter();
    NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: assignments
            .map(|assignment| (assignment.partition_index, assignment.broker_ids.clone()))
            .collect(),
        configs: configs
            .map(|config| (config.name.to_string(), config.value.as_ref().map(ToString::to_string)))
            .collect(),
    }
}

pub(super) fn log_created_topic(
    topic: &str,
    created: &CreatedTopic,
    creator: &dyn std::fmt::Display,
) {
    let configs = created.configs.iter().map(|(name, value)| format!("{name}={value}"));
    let configs = configs.collect::<Vec<_>>().join(",");
    let partitions = created.partitions;
    tracing::info!(topic, partitions, configs, requested_by = %creator, "topic created");
}

fn created_topic(
    node: &NodeContext,
    context: &RequestContext,
    name: &str,
    created: &CreatedTopic,
) -> CreateTopicsResponseTopic {
    let response = CreateTopicsResponseTopic {
        name: name.into(),
        topic_id: created.topic_id,
        configs: Some(Vec::new()),
        ..CreateTopicsResponseTopic::default()
    };
    let resource = Resource::Topic(name);
    if !node.is_authorized(context, Operation::DescribeConfigs, resource) {
        let topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
        return CreateTopicsResponseTopic { topic_config_error_code, ..response };
    }
    let config = |entry: ConfigEntry| CreateTopicsResponseConfig {
        name: entry.name.into(),
        value: entry.value.map(Into::into),
        read_only: entry.read_only,
        config_source: entry.source.number(),
        is_sensitive: entry.sensitive,
    };
    let configs = describe_topic(&node.current_config(), &created.configs);
    CreateTopicsResponseTopic {
        num_partitions: created.partitions,
        replication_factor: created.replication_factor,
        configs: Some(configs.into_iter().map(config).collect()),
        ..response
    }
}

pub(super) fn error_response(name: &str, error: ApiError) -> CreateTopicsResponseTopic {
    CreateTopicsResponseTopic {
        name: name.into(),
        error_code: error.code,
        error_message: error.message,
        configs: Some(Vec::new()),
        ..CreateTopicsResponseTopic::default()
    }
}
