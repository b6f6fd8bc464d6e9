//! FindCoordinator, versions 0 to 6.
//!
//! Finds the broker that coordinates a group, a transactional id or a share partition. The first request creates the internal topic of that
//! kind. Kafka responds to it with `COORDINATOR_NOT_AVAILABLE`, so that the client has to retry; this broker waits until the topic has been
//! created.

use millrace_coordinators::share::state::ShareKey;
use millrace_formats::codec::Str;
use millrace_metadata::controller::topic_name::{
    CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE,
};

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext, auto_create};
use crate::fanout::{coordinator_partition, share_state_partition, transaction_partition};
use crate::protocol::ErrorCode;
use crate::protocol::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse, FindCoordinatorResponseCoordinator,
};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if context.version() >= 4 {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in &request.coordinator_keys {
            coordinators.push(find(broker, context, request.key_type, key).await);
        }
        return FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
    }
    let found = find(broker, context, request.key_type, &request.key).await;
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    }
}

async fn find(
    broker: &Broker,
    context: &RequestContext,
    key_type: i8,
    key: &Str,
) -> FindCoordinatorResponseCoordinator {
    let found = match key_type {
        GROUP => find_group_coordinator(broker, context, key).await,
        TRANSACTION => find_transaction_coordinator(broker, context, key).await,
        SHARE if context.version() >= 6 => find_share_coordinator(broker, context, key).await,
        _ => {
            let message = format!("The coordinator key type {key_type} is not supported.");
            Err(ApiError::with_message(ErrorCode::InvalidRequest, message))
        }
    };
    found.unwrap_or_else(|error| FindCoordinatorResponseCoordinator {
        key: key.clone(),
        node_id: -1,
        port: -1,
        error_code: error.code,
        error_message: error.message,
        ..FindCoordinatorResponseCoordinator::default()
    })
}

async fn find_group_coordinator(
    broker: &Broker,
    context: &RequestContext,
    group_id: &Str,
) -> Result<FindCoordinatorResponseCoordinator, ApiError> {
    broker.authorize(context, Operation::Describe, Resource::Group(group_id))?;
    auto_create::create_if_missing(broker, context, CONSUMER_OFFSETS).await;
    let partition = coordinator_partition(&broker.client, group_id);
    leader(broker, context, group_id, CONSUMER_OFFSETS, partition)
}

async fn find_transaction_coordinator(
    broker: &Broker,
    context: &RequestContext,
    id: &Str,
) -> Result<FindCoordinatorResponseCoordinator, ApiError> {
    broker.authorize(context, Operation::Describe, Resource::TransactionalId(id))?;
    auto_create::create_if_missing(broker, context, TRANSACTION_STATE).await;
    let partition = transaction_partition(&broker.client, id).map(|found| found.partition);
    leader(broker, context, id, TRANSACTION_STATE, partition)
}

async fn find_share_coordinator(
    broker: &Broker,
    context: &RequestContext,
    text: &Str,
) -> Result<FindCoordinatorResponseCoordinator, ApiError> {
    broker.authorize(context, Operation::ClusterAction, Resource::Cluster)?;
    let key = ShareKey::parse(text).ok_or(ErrorCode::InvalidRequest)?;
    auto_create::create_if_missing(broker, context, SHARE_GROUP_STATE).await;
    let partition = share_state_partition(&broker.client, &key).map(|found| found.partition);
    leader(broker, context, text, SHARE_GROUP_STATE, partition)
}

/// The leader of the partition that stores `key`.
fn leader(
    broker: &Broker,
    context: &RequestContext,
    key: &Str,
    topic: &str,
    partition: Option<i32>,
) -> Result<FindCoordinatorResponseCoordinator, ApiError> {
    let image = broker.image();
    let coordinator = image.topics.by_name(topic).and_then(|topic| {
        let partition = topic.partition(partition?)?;
        let leader = image.cluster.broker(partition.leader).filter(|node| !node.fenced)?;
        let endpoint = leader.endpoint(&context.peer.listener)?;
        Some(FindCoordinatorResponseCoordinator {
            key: key.clone(),
            node_id: leader.id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            ..FindCoordinatorResponseCoordinator::default()
        })
    });
    coordinator.ok_or_else(|| ErrorCode::CoordinatorNotAvailable.into())
}
