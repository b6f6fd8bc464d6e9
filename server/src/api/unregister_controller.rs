//! UnregisterController, version 0.
//!
//! Removes the registration of a controller that was shut down for good, which can be in a metadata log that Kafka has written.

use millrace_metadata::controller::call::UnregisterController;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{NodeContext, RequestContext};
use crate::protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: UnregisterControllerRequest,
) -> UnregisterControllerResponse {
    let unregister = async {
        node.authorize(context, Operation::Alter, Resource::Cluster)?;
        let call = UnregisterController { controller_id: request.controller_id };
        Ok(ApiError::from(&node.call_controller(call).await?))
    };
    let error = unregister.await.unwrap_or_else(|error: ApiError| error);
    UnregisterControllerResponse {
        error_code: error.code,
        error_message: error.message,
        ..UnregisterControllerResponse::default()
    }
}
