//! ShareGroupHeartbeat, version 1.
//!
//! Joins a share group (KIP-932), keeps the membership alive, returns assignments, and leaves. Partitions are assigned only once they have
//! state in their share coordinators. The response waits briefly for that, because the member's next heartbeat is seconds away.

use std::rc::Rc;

use millrace_coordinators::group::epochs::{JOIN_EPOCH, LEAVE_EPOCH};
use millrace_coordinators::group::share::all_partitions;
use millrace_coordinators::group::share::call::{
    JoinPoint, JoinPoints, ShareHeartbeatCall, ShareHeartbeatReply, StartOffsets,
};
use millrace_coordinators::share::config::OffsetReset;
use millrace_coordinators::share::state::UNSET_START;
use millrace_engine::shard::call::Isolation;
use millrace_formats::types::Nanos;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::epoch_groups::{self, HeartbeatFields, SHARE, check_rules, is_share_member_id};
use super::share::concurrent::detached;
use super::share::{log_ends, state_changes};
use super::{Broker, RequestContext};
use crate::protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

/// How long a response waits for the state of partitions.
const WAIT_MS_MAX: u64 = 2_000;
/// The longest pause between two looks at the group during that wait.
const POLL_MS_MAX: u64 = 64;

pub(super) async fn handle(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let result = async { heartbeat(broker, checked_call(broker, context, &request)?).await }.await;
    match result {
        Ok(reply) => ShareGroupHeartbeatResponse {
            member_id: Some(request.member_id),
            member_epoch: reply.member_epoch,
            heartbeat_interval_ms: reply.heartbeat_interval_ms,
            assignment: reply.assignment.map(epoch_groups::heartbeat_assignment),
            ..ShareGroupHeartbeatResponse::default()
        },
        Err(error) => ShareGroupHeartbeatResponse {
            error_code: error.code,
            error_message: error.message,
            ..ShareGroupHeartbeatResponse::default()
        },
    }
}

fn checked_call(
    broker: &Broker,
    context: &RequestContext,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareHeartbeatCall, ApiError> {
    SHARE.check_enabled(broker)?;
    broker.authorize(context, Operation::Read, Resource::Group(&request.group_id))?;
    check_rules([(!is_share_member_id(&request.member_id), "Invalid member id in the request.")])?;
    let (topics, epoch) = (request.subscribed_topic_names.as_ref(), request.member_epoch);
    for topic in topics.into_iter().flatten() {
        broker.authorize(context, Operation::Describe, Resource::Topic(topic))?;
    }
    let fields = HeartbeatFields {
        group_id: &request.group_id,
        member_id: Some(&request.member_id),
        // There are no static members, so the rules for their epoch do not apply.
        epoch: epoch.max(LEAVE_EPOCH),
        instance_id: None,
        rack_id: request.rack_id.as_ref(),
        lacks_rebalance_timeout: false,
    };
    let lacks_topics = epoch == JOIN_EPOCH && topics.is_none_or(Vec::is_empty);
    check_rules(fields.rules().into_iter().chain([
        (lacks_topics, "SubscribedTopicNames must be set in first request."),
        (epoch < LEAVE_EPOCH, "MemberEpoch is invalid."),
    ]))?;
    Ok(ShareHeartbeatCall {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: epoch,
        rack_id: request.rack_id.as_ref().map(ToString::to_string),
        client_id: context.client_id().to_owned(),
        client_host: context.peer.client_host(),
        topics: topics.map(|names| names.iter().map(ToString::to_string).collect()),
        start_offsets: None,
        unresolved: JoinPoints::new(),
    })
}

async fn heartbeat(
    broker: &Rc<Broker>,
    mut call: ShareHeartbeatCall,
) -> Result<ShareHeartbeatReply, ApiError> {
    super::update_features::store_if_implied(broker, SHARE.feature).await;
    let env = broker.client.env();
    let mut reply = send(broker, call.clone()).await?;
    // librdkafka uses the interval as the timeout of its heartbeats.
    let wait_ms = u64::from(reply.heartbeat_interval_ms.unsigned_abs() / 2).min(WAIT_MS_MAX);
    let deadline = env.now().plus_ms(wait_ms);
    if reply.needs_start_offsets {
        let (known, unresolved) = start_offsets(broker, &call, deadline).await;
        let complete =
            ShareHeartbeatCall { start_offsets: Some(known), unresolved, ..call.clone() };
        reply = send(broker, complete).await?;
    }
    call.topics = None;
    let mut pause_ms = 1;
    while reply.awaits_state && env.now().plus_ms(pause_ms) < deadline {
        env.sleep_until(env.now().plus_ms(pause_ms)).await;
        pause_ms = (pause_ms * 2).min(POLL_MS_MAX);
        call.member_epoch = reply.member_epoch;
        let next = send(broker, call.clone()).await?;
        reply = ShareHeartbeatReply { assignment: next.assignment.or(reply.assignment), ..next };
    }
    Ok(reply)
}

/// Calls the coordinator, and starts the change that it hands out.
async fn send(
    broker: &Rc<Broker>,
    call: ShareHeartbeatCall,
) -> Result<ShareHeartbeatReply, ApiError> {
    let (env, broker) = (broker.client.env(), Rc::clone(broker));
    let task = async move {
        let group_id = call.group_id.clone();
        let mut reply: ShareHeartbeatReply = epoch_groups::call(&broker, &group_id, call).await?;
        if reply.is_state_check_due {
            let check = state_changes::replace_lost(Rc::clone(&broker), group_id.as_str().into());
            broker.client.env().spawn(check);
        }
        if let Some(change) = reply.change.take() {
            let env = broker.client.env().clone();
            env.spawn(async move {
                // After a failure, a later heartbeat gets the change again.
                state_changes::execute(&broker, &group_id.into(), change).await.ok();
            });
        }
        Ok(reply)
    };
    detached(env, task).await
}

/// Resolves `latest` for the topics of a call. Left to the first fetch, it would skip the records that arrive until then.
async fn start_offsets(
    broker: &Broker,
    call: &ShareHeartbeatCall,
    deadline: Nanos,
) -> (StartOffsets, JoinPoints) {
    let (image, time_ms) = (broker.image(), broker.client.env().wall_ms());
    let topics = call.topics.iter().flatten().filter_map(|name| image.topics.by_name(name));
    let partitions: Vec<_> = topics.flat_map(|topic| all_partitions(topic)).collect();
    let rules = broker.config.share.delivery.of_group(&image, &call.group_id);
    if rules.reset != OffsetReset::Latest {
        return (partitions.into_iter().map(|id| (id, UNSET_START)).collect(), JoinPoints::new());
    }
    let isolation =
        if rules.reads_committed { Isolation::Committed } else { Isolation::Uncommitted };
    let ends = log_ends::find(broker, partitions, isolation, deadline).await;
    let known = ends.iter().filter_map(|(id, end)| Some((*id, end.ok()?)));
    let unresolved = ends.iter().filter(|(_, end)| end.is_err()).filter_map(|(id, _)| {
        Some((*id, JoinPoint { leader_epoch: image.topics.partition(*id)?.leader_epoch, time_ms }))
    });
    (known.collect(), unresolved.collect())
}
