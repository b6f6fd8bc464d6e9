//! CreateDelegationToken and DescribeDelegationToken, versions 1 to 3; RenewDelegationToken and ExpireDelegationToken, versions 1 to 2.
//!
//! The responses are those of a Kafka broker without delegation tokens.

use millrace_formats::codec::Str;

use super::{NodeContext, Principal, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};

/// The type of all principals.
const USER: Str = Str::from_static("User");
/// The timestamps of a token that does not exist.
const NO_TIMESTAMP: i64 = -1;

/// The error of every request about tokens.
fn refusal(context: &RequestContext) -> ErrorCode {
    if *context.peer.principal() == Principal::ANONYMOUS {
        ErrorCode::DelegationTokenRequestNotAllowed
    } else {
        ErrorCode::DelegationTokenAuthDisabled
    }
}

pub(super) async fn create(
    _node: &NodeContext,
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

pub(super) async fn renew(
    _node: &NodeContext,
    context: &RequestContext,
    _request: RenewDelegationTokenRequest,
) -> RenewDelegationTokenResponse {
    RenewDelegationTokenResponse {
        error_code: refusal(context).code(),
        expiry_timestamp_ms: NO_TIMESTAMP,
        ..RenewDelegationTokenResponse::default()
    }
}

pub(super) async fn expire(
    _node: &NodeContext,
    context: &RequestContext,
    _request: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    ExpireDelegationTokenResponse {
        error_code: refusal(context).code(),
        expiry_timestamp_ms: NO_TIMESTAMP,
        ..ExpireDelegationTokenResponse::default()
    }
}

pub(super) async fn describe(
    _node: &NodeContext,
    context: &RequestContext,
    _request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse {
        error_code: refusal(context).code(),
        ..DescribeDelegationTokenResponse::default()
    }
}
