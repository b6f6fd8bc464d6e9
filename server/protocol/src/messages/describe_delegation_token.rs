//! DescribeDelegationToken, API key 41. Versions 1 to 3, flexible since 2.
//!
//! - 3: tokens for other users (KIP-373).

use super::create_delegation_token::DelegationTokenPrincipal;
use bytes::Bytes;
use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Describes delegation tokens (KIP-48).
    pub struct DescribeDelegationTokenRequest(1..=3, flexible 2..) {
        owners: Option<Vec<DelegationTokenPrincipal>> [.., null ..],
    }

    /// The tokens of the owners.
    pub struct DescribeDelegationTokenResponse(1..=3, flexible 2..) {
        error_code: i16,
        tokens: Vec<DescribeDelegationTokenResponseToken>,
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
    }

    /// An element of [`DescribeDelegationTokenResponse::tokens`].
    pub struct DescribeDelegationTokenResponseToken {
        principal_type: Str,
        principal_name: Str,
        token_requester_principal_type: Str [3..],
        token_requester_principal_name: Str [3..],
        issue_timestamp: i64,
        expiry_timestamp: i64,
        max_timestamp: i64,
        token_id: Str,
        hmac: Bytes,
        renewers: Vec<DelegationTokenPrincipal>,
    }
}
