//! SaslHandshake, versions 0 and 1.
//!
//! Chooses the mechanism of a first or a repeated authentication. After version 0 the tokens follow without requests around them.

use super::stage::Stage;
use super::{NodeContext, RequestContext, sasl};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use crate::sasl::server::quoted;

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    let peer = &*context.peer;
    if peer.is_authenticated() && !peer.sasl.may_renew(node.client.env().now()) {
        let error_code = ErrorCode::IllegalSaslState.code();
        return SaslHandshakeResponse { error_code, mechanisms: Vec::new() };
    }
    let stage = if context.version() == 0 { Stage::RawTokens } else { Stage::Tokens };
    let error = if sasl::begin(node, peer, &request.mechanism, stage) {
        ErrorCode::None
    } else {
        let (name, listener) = (quoted(&request.mechanism), &peer.listener);
        let cause =
            format!("listener {listener} has no mechanism {name} (sasl.enabled.mechanisms)");
        sasl::fail(node, peer, cause).await;
        ErrorCode::UnsupportedSaslMechanism
    };
    let mechanisms = node.sasl.mechanisms(peer).map(|(it, _)| it.mechanism.name().into());
    SaslHandshakeResponse { error_code: error.code(), mechanisms: mechanisms.collect() }
}
