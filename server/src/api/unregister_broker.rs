//! UnregisterBroker, version 0.
//!
//! Removes the registration of a broker that was shut down for good, which can be in a metadata log that Kafka has
//! written. Unlike in Kafka, this broker cannot unregister itself while it is running.

use millrace_metadata::controller::call::UnregisterBroker;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{NodeContext, RequestContext};
use crate::protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let result = unregister(node, context, request.broker_id).await;
    let ApiError { code: error_code, message: error_message } =
        result.err().unwrap_or(ApiError::NONE);
    UnregisterBrokerResponse { error_code, error_message, ..UnregisterBrokerResponse::default() }
}

async fn unregister(
    node: &NodeContext,
    context: &RequestContext,
    broker_id: i32,
) -> Result<(), ApiError> {
    node.authorize(context, Operation::Alter, Resource::Cluster)?;
    let result = node.call_controller(UnregisterBroker { broker_id }).await?;
    result.map_err(|error| ApiError::from(&error))
}
