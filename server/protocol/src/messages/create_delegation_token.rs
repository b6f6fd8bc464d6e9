//! CreateDelegationToken, API key 38. Versions 1 to 3, flexible since 2.
//!
//! - 3: tokens for other users (KIP-373).

use bytes::Bytes;
use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Creates a delegation token (KIP-48).
    pub struct CreateDelegationTokenRequest(1..=3, flexible 2..) {
        owner_principal_type: Option<Str> [3.., null 3..],
        owner_principal_name: Option<Str> [3.., null 3..],
        renewers: Vec<DelegationTokenPrincipal>,
        max_lifetime_ms: i64,
    }

    /// The owner or a renewer of a token.
    pub struct DelegationTokenPrincipal {
        principal_type: Str,
        principal_name: Str,
    }

    /// The new token.
    pub struct CreateDelegationTokenResponse(1..=3, flexible 2..) {
        error_code: i16,
        principal_type: Str,
        principal_name: Str,
        token_requester_principal_type: Str [3..],
        token_requester_principal_name: Str [3..],
        issue_timestamp_ms: i64,
        expiry_timestamp_ms: i64,
        max_timestamp_ms: i64,
        token_id: Str,
        hmac: Bytes,
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
    }
}
