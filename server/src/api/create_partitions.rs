//! CreatePartitions, versions 0 to 3.
//!
//! Adds partitions to topics, or with `validate_only` checks whether they could be added. The response is sent when
//! the partitions are durable in the metadata log and known to every shard.

use millrace_metadata::controller::call::{CreatePartitions, NewPartitions};

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::quotas::Mutations;
use super::{NodeContext, RequestContext};
use crate::protocol::messages::create_partitions::{
    CreatePartitionsRequestTopic, CreatePartitionsResponseTopic,
};
use crate::protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut denied = Vec::new();
    request.topics.retain(|topic| {
        let resource = Resource::Topic(&topic.name);
        let authorization = node.authorize(context, Operation::Alter, resource);
        let error = authorization.map_err(|error| response(&topic.name, error.into()));
        error.map_err(|response| denied.push(response)).is_ok()
    });
    let mut mutations = Mutations::new(node, context, request.validate_only);
    request.topics.retain(|topic| {
        let current = mutations.partitions_of(&topic.name);
        let added = current.map_or(0, |current| i64::from(topic.count) - current);
        let admission = mutations.admit(&topic.name, added);
        admission.map_err(|error| denied.push(response(&topic.name, error.into()))).is_ok()
    });
    let call = CreatePartitions {
        topics: request.topics.iter().map(new_partitions).collect(),
        validate_only: request.validate_only,
    };
    let mut results: Vec<_> = match node.call_controller(call).await {
        Ok(results) => {
            if !request.validate_only {
                let added = results.iter().filter(|(_, result)| result.is_ok());
                added.for_each(|(topic, _)| log_added_partitions(&request, topic, context));
            }
            let results = results.into_iter();
            results.map(|(name, result)| response(&name, ApiError::from(&result))).collect()
        }
        Err(error) => {
            let topics = request.topics.iter();
            topics.map(|topic| response(&topic.name, error.into())).collect()
        }
    };
    mutations.finish(results.iter().filter(|it| it.error_code == 0).map(|it| it.name.as_str()));
    results.append(&mut denied);
    CreatePartitionsResponse { results, ..CreatePartitionsResponse::default() }
}

fn log_added_partitions(request: &CreatePartitionsRequest, topic: &str, context: &RequestContext) {
    let requested = request.topics.iter().find(|requested| requested.name == topic);
    let partitions = requested.map(|requested| requested.count);
    tracing::info!(topic, partitions, requested_by = %context, "partitions added");
}

fn new_partitions(topic: &CreatePartitionsRequestTopic) -> NewPartitions {
    let assignments = topic.assignments.as_ref();
    NewPartitions {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: assignments
            .map(|assignments| assignments.iter().map(|a| a.broker_ids.clone()).collect()),
    }
}

pub(super) fn response(name: &str, error: ApiError) -> CreatePartitionsResponseTopic {
    CreatePartitionsResponseTopic {
        name: name.into(),
        error_code: error.code,
        error_message: error.message,
    }
}
