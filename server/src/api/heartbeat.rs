//! Heartbeat, versions 0 to 4.
//!
//! Keeps a member of a classic group alive and tells it when to rejoin. Like in Kafka, heartbeats succeed while
//! the coordinator is loading.

use millrace_coordinators::group::call::HeartbeatCall;
use millrace_engine::shard::call::CoordinatorError;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::{HeartbeatRequest, HeartbeatResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    let result = heartbeat(broker, context, request).await;
    HeartbeatResponse {
        error_code: ErrorCode::from_result(result).code(),
        ..HeartbeatResponse::default()
    }
}

async fn heartbeat(
    broker: &Broker,
    context: &RequestContext,
    request: HeartbeatRequest,
) -> Result<(), ErrorCode> {
    broker.authorize(context, Operation::Read, Resource::Group(&request.group_id))?;
    let call = HeartbeatCall {
        group_id: request.group_id.to_string(),
        generation: request.generation_id,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.map(|id| id.to_string()),
    };
    match fanout::call_group(&broker.client, &request.group_id, call).await {
        Ok(result) => result.map_err(|error| error.error_code()),
        Err(CoordinatorError::LoadInProgress) => Ok(()),
        Err(error) => Err(error.error_code()),
    }
}
