//! ConsumerGroupHeartbeat, versions 0 and 1.
//!
//! Joins a consumer group (KIP-848), keeps the membership alive, exchanges assignments, and leaves. From version 1, the member
//! chooses its id (KIP-1082) and can subscribe by regular expression.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_coordinators::group::assignor::{Assignment, Assignor};
use millrace_coordinators::group::consumer::call::{ConsumerHeartbeatCall, ResolvePatternsCall};
use millrace_coordinators::group::epochs::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use millrace_formats::text::pattern::NamePattern;
use millrace_formats::types::Uuid;

use super::api_error::{ApiError, shortened};
use super::authorization::{Operation, Resource};
use super::epoch_groups::{self, CONSUMER, HeartbeatFields, check_rules};
use super::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use crate::{fanout, patterns};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    heartbeat(broker, context, request).await.unwrap_or_else(|error| {
        ConsumerGroupHeartbeatResponse {
            error_code: error.code,
            error_message: error.message,
            ..ConsumerGroupHeartbeatResponse::default()
        }
    })
}

async fn heartbeat(
    broker: &Broker,
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
    CONSUMER.check_enabled(broker)?;
    let group_id = &request.group_id;
    broker.authorize(context, Operation::Read, Resource::Group(group_id))?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        broker.authorize(context, Operation::Describe, Resource::Topic(topic))?;
    }
    check_request(context.version(), &request)?;
    let configured = &broker.config.consumer_groups.assignors;
    let assignor = request.server_assignor.as_ref().map(|name| find_assignor(name, configured));
    let assignor = assignor.transpose()?;
    super::update_features::store_if_implied(broker, CONSUMER.feature).await;
    if let Some(pattern) = &request.subscribed_topic_regex
        && request.member_epoch >= JOIN_EPOCH
        && !pattern.is_empty()
    {
        compile(broker, pattern).await?;
    }
    let member_id = match request.member_id.as_str() {
        "" => Uuid(broker.random()).to_string(),
        given => given.to_owned(),
    };
    let call = heartbeat_call(context, &request, member_id.clone(), assignor);
    let reply = epoch_groups::call(broker, group_id, call).await?;
    if !reply.patterns_to_resolve.is_empty() {
        resolve_patterns(broker, context, group_id, reply.patterns_to_resolve).await;
    }
    Ok(ConsumerGroupHeartbeatResponse {
        member_id: Some(member_id.into()),
        member_epoch: reply.member_epoch,
        heartbeat_interval_ms: reply.heartbeat_interval_ms,
        assignment: reply.assignment.map(epoch_groups::heartbeat_assignment),
        ..ConsumerGroupHeartbeatResponse::default()
    })
}

fn check_request(version: i16, request: &ConsumerGroupHeartbeatRequest) -> Result<(), ApiError> {
    let epoch = request.member_epoch;
    let is_joining = epoch == JOIN_EPOCH;
    let may_lack_id = version == 0 && (is_joining || epoch <= STATIC_LEAVE_EPOCH);
    let fields = HeartbeatFields {
        group_id: &request.group_id,
        member_id: (!may_lack_id).then_some(&request.member_id),
        epoch,
        instance_id: request.instance_id.as_ref(),
        rack_id: request.rack_id.as_ref(),
        lacks_rebalance_timeout: request.rebalance_timeout_ms == -1,
    };
    let has_subscription =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let owns_nothing = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
    check_rules(fields.rules().into_iter().chain([
        (is_joining && !owns_nothing, "TopicPartitions must be empty when (re-)joining."),
        (
            is_joining && !has_subscription,
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
        ),
    ]))
}

fn find_assignor(name: &str, configured: &[Assignor]) -> Result<Assignor, ApiError> {
    Assignor::from_name(name).filter(|found| configured.contains(found)).ok_or_else(|| {
        let names: Vec<_> = configured.iter().map(|assignor| assignor.name()).collect();
        let (name, names) = (shortened(name), names.join(", "));
        let message =
            format!("ServerAssignor {name} is not supported. Supported assignors: {names}.");
        ApiError::with_message(ErrorCode::UnsupportedAssignor, message)
    })
}

fn heartbeat_call(
    context: &RequestContext,
    request: &ConsumerGroupHeartbeatRequest,
    member_id: String,
    assignor: Option<Assignor>,
) -> ConsumerHeartbeatCall {
    let owned = request.topic_partitions.as_ref().map(|topics| {
        let mut owned = Assignment::new();
        for topic in topics {
            owned.entry(topic.topic_id).or_default().extend(&topic.partitions);
        }
        owned
    });
    let topics = request.subscribed_topic_names.as_ref();
    ConsumerHeartbeatCall {
        group_id: request.group_id.to_string(),
        member_id,
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(ToString::to_string),
        rack_id: request.rack_id.as_ref().map(ToString::to_string),
        client_id: context.client_id().to_owned(),
        client_host: context.peer.client_host(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topics: topics.map(|names| names.iter().map(ToString::to_string).collect()),
        pattern: request.subscribed_topic_regex.as_ref().map(ToString::to_string),
        assignor,
        owned,
    }
}

async fn compile(broker: &Broker, expression: &str) -> Result<Arc<NamePattern>, ApiError> {
    let compiled = patterns::compile(broker.client.env(), expression.to_owned()).await;
    // The client tries again if the helper thread cannot run.
    compiled.ok().ok_or(ErrorCode::CoordinatorLoadInProgress)?.map_err(|error| {
        let (expression, error) = (shortened(expression), shortened(&error.to_string()));
        let message = format!(
            "SubscribedTopicRegex `{expression}` is not a valid regular expression: {error}."
        );
        ApiError::with_message(ErrorCode::InvalidRegularExpression, message)
    })
}

/// Sends the coordinator the topics that match each expression and that this client may describe. If that fails, the coordinator
/// asks again.
async fn resolve_patterns(
    broker: &Broker,
    context: &RequestContext,
    group_id: &str,
    expressions: Vec<String>,
) {
    let image = broker.image();
    let mut patterns = Vec::with_capacity(expressions.len());
    for expression in expressions {
        let mut topics = match compile(broker, &expression).await {
            Ok(pattern) => {
                let names = image.topics.iter().map(|topic| &*topic.name);
                match patterns::matching(broker.client.env(), &pattern, names).await {
                    Ok(topics) => topics,
                    Err(_) => return,
                }
            }
            Err(error) if error.code == ErrorCode::InvalidRegularExpression.code() => {
                let problem = error.message.as_deref();
                tracing::warn!(group = group_id, problem, "a stored subscription matches no topic");
                BTreeSet::new()
            }
            Err(_) => return,
        };
        topics.retain(|topic| {
            broker.is_authorized(context, Operation::Describe, Resource::Topic(topic))
        });
        patterns.push((expression, topics));
    }
    let metadata_offset = image.provenance.offset;
    let call = ResolvePatternsCall { group_id: group_id.to_owned(), metadata_offset, patterns };
    if let Err(error) = fanout::call_group(&broker.client, group_id, call).await {
        tracing::debug!(group = group_id, %error, "cannot store the topics of a subscription");
    }
}
