//! CreateDelegationToken, versions 1 to 3.
//!
//! The response is that of a Kafka broker without delegation tokens.

use millrace_formats::codec::Str;

use super::{Broker, Principal, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};

/// The type of all principals.
const USER: Str = Str::from_static("User");
/// The timestamps of a token that does not exist.
pub(super) const NO_TIMESTAMP: i64 = -1;

/// The error of every request about tokens.
pub(super) fn refusal(context: &RequestContext) -> ErrorCode {
    if *context.peer.principal() == Principal::ANONYMOUS {
        ErrorCode::DelegationTokenRequestNotAllowed
    } else {
        ErrorCode::DelegationTokenAuthDisabled
    }
}

pub(super) async fn handle(
    _broker: &Broker,
    context: &RequestContext,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let requester = context.peer.principal().name.clone();
    let owner = request.owner_principal_name.filter(|name| !name.is_empty());
    let (principal_type, principal_name) = match owner {
        Some(name) => (request.owner_principal_type.unwrap_or_default(), name),
        None => (USER, requester.clone()),
    };
    CreateDelegationTokenResponse {
        error_code: refusal(context).code(),
        principal_type,
        principal_name,
        token_requester_principal_type: USER,
        token_requester_principal_name: requester,
        issue_timestamp_ms: NO_TIMESTAMP,
        expiry_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        ..CreateDelegationTokenResponse::default()
    }
}
