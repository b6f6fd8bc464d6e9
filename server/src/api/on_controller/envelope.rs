//! Envelope, version 0.
//!
//! Processes a request that a broker forwards, with the principal and the address of its client (KIP-590).

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use millrace_formats::codec::Reader;

use super::{controller_for_nodes, start};
use crate::api::forwarding::FORWARDED;
use crate::api::{ControllerContext, Outcome, Peer, Principal, RequestContext, RequestError};
use crate::cluster::forwarding::ForwardedClient;
use crate::protocol::frame::SIZE_BYTES;
use crate::protocol::messages::{EnvelopeRequest, EnvelopeResponse};
use crate::protocol::{ErrorCode, HeaderError, RequestHeader};

pub(in crate::api) async fn handle(
    node: &Rc<ControllerContext>,
    context: &RequestContext,
    request: EnvelopeRequest,
) -> EnvelopeResponse {
    match process(node, context, request).await {
        Ok(data) => EnvelopeResponse { response_data: Some(data), error_code: 0 },
        Err(error) => EnvelopeResponse { response_data: None, error_code: error.code() },
    }
}

async fn process(
    node: &Rc<ControllerContext>,
    outer: &RequestContext,
    envelope: EnvelopeRequest,
) -> Result<Bytes, ErrorCode> {
    let controller = controller_for_nodes(node, outer)?;
    let ForwardedClient { user, address, is_delegated } = ForwardedClient::of(&envelope)?;
    let mut reader = Reader::new(envelope.request_data);
    let header = RequestHeader::get(&mut reader).map_err(|error| match error {
        HeaderError::UnknownVersion { .. } => ErrorCode::UnsupportedVersion,
        _ => ErrorCode::InvalidRequest,
    })?;
    if !FORWARDED.contains(&header.api) {
        return Err(ErrorCode::InvalidRequest);
    }
    // A standby may lack the ACLs that allow the request.
    if !controller.quorum.status().is_active {
        return Err(ErrorCode::NotController);
    }
    node.metrics.count_request(header.api, node.client.stats());
    let address = address.map(|ip| SocketAddr::new(ip, 0));
    // A quota pauses this peer, and not the connection that all clients of the broker share.
    let mut peer =
        Peer::new(address, Rc::clone(&outer.peer.listener), Some(Principal { name: user }));
    peer.is_forwarded = true;
    peer.sasl.is_delegated.set(is_delegated);
    let context = RequestContext { header, peer: Rc::new(peer) };
    let response = start(Rc::clone(node), context, reader);
    match response.map_err(|_| ErrorCode::InvalidRequest)?.await {
        Outcome::Response(frame) => Ok(frame.into_bytes().slice(SIZE_BYTES..)),
        Outcome::Close(RequestError::NotController) => Err(ErrorCode::NotController),
        _ => Err(ErrorCode::UnknownServerError),
    }
}
