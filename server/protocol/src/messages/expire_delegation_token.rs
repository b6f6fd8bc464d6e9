//! ExpireDelegationToken, API key 40. Versions 1 to 2, flexible since 2.

use bytes::Bytes;
use millrace_formats::message;

message! {
    /// Shortens the lifetime of a delegation token (KIP-48).
    pub struct ExpireDelegationTokenRequest(1..=2, flexible 2..) {
        hmac: Bytes,
        expiry_time_period_ms: i64,
    }

    /// The new expiry time of the token.
    pub struct ExpireDelegationTokenResponse(1..=2, flexible 2..) {
        error_code: i16,
        expiry_timestamp_ms: i64,
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
    }
}
