//! The handlers that only the listeners of a controller have.
//!
//! Administrative requests have the same handlers as on a single node. Request quotas do not apply, because they would delay heartbeats.

pub(super) mod brokers;
pub(super) mod envelope;
pub(super) mod partitions;
pub(super) mod quorum;

use std::rc::Rc;

use millrace_formats::codec::Reader;

use super::authorization::{self, Operation, Resource};
pub(super) use super::mirrors::changes as mirrors;
use super::tables::start_on_controller;
use super::{ControllerContext, RequestContext, RequestError, ResponseFuture, Service};
use crate::controller::QuorumController;
use crate::protocol::ErrorCode;

/// Starts to process a request that has arrived on a listener of the controller.
pub(super) fn dispatch(
    node: Rc<ControllerContext>,
    context: RequestContext,
    reader: Reader,
) -> Result<ResponseFuture, RequestError> {
    node.controller.publish_image();
    let is_early = || !node.controller.quorum.status().is_loaded;
    if !node.permissions(context.header.api).is_empty()
        && node.authorizer.as_ref().is_some_and(|it| !it.is_super_user(&context.peer))
        && is_early()
    {
        return Err(RequestError::AclsNotLoaded(context.peer.principal().to_string()));
    }
    start(node, context, reader)
}

fn start(
    node: Rc<ControllerContext>,
    context: RequestContext,
    reader: Reader,
) -> Result<ResponseFuture, RequestError> {
    if node.authorizer.is_none() {
        return start_on_controller(node, context, reader);
    }
    let response = start_on_controller(Rc::clone(&node), context.clone(), reader.clone())?;
    Ok(authorization::audited(&Service::Controller(node), &context, &reader, response))
}

/// The controller, if the client may send the requests of brokers and controllers.
fn controller_for_nodes<'a>(
    node: &'a ControllerContext,
    context: &RequestContext,
) -> Result<&'a QuorumController, ErrorCode> {
    node.authorize(context, Operation::ClusterAction, Resource::Cluster)?;
    Ok(&node.controller)
}
