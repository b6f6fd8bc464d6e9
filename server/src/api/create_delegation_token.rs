//! CreateDelegationToken, versions 1 to 3.
//!
//! All listeners are plaintext, on which Kafka does not allow delegation tokens either.

use millrace_engine::codec::Str;
use millrace_engine::io::Env;

use super::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};

/// The type of all principals.
const USER: Str = Str::from_static("User");
/// The timestamps of a token that does not exist.
pub(super) const NO_TIMESTAMP: i64 = -1;

pub(super) async fn handle<E: Env>(
    _broker: &Broker<E>,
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
        error_code: ErrorCode::DelegationTokenRequestNotAllowed.code(),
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
