//! SaslAuthenticate, versions 0 to 2.
//!
//! Carries one token of the mechanism that SaslHandshake has chosen.

use super::{NodeContext, RequestContext, sasl};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    let failed = |error: ErrorCode, message: &str| SaslAuthenticateResponse {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..SaslAuthenticateResponse::default()
    };
    if context.peer.is_authenticated() {
        let message = "SaslAuthenticate request received after successful authentication";
        return failed(ErrorCode::IllegalSaslState, message);
    }
    match sasl::answer(node, &context.peer, &request.auth_bytes).await {
        Ok(sasl::Answer { token, lifetime_ms }) => SaslAuthenticateResponse {
            auth_bytes: token,
            session_lifetime_ms: lifetime_ms.map_or(0, |ms| ms.try_into().unwrap_or(i64::MAX)),
            ..SaslAuthenticateResponse::default()
        },
        Err(message) => failed(ErrorCode::SaslAuthenticationFailed, &message),
    }
}
