//! SaslAuthenticate, API key 36. Versions 0 to 2, flexible from 2.
//!
//! - 1: session lifetime (KIP-368).

use bytes::Bytes;
use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// One client message of a SASL exchange.
    pub struct SaslAuthenticateRequest(0..=2, flexible 2..) {
        auth_bytes: Bytes,
    }

    /// The broker's reply in a SASL exchange.
    pub struct SaslAuthenticateResponse(0..=2, flexible 2..) {
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        auth_bytes: Bytes,
        session_lifetime_ms: i64 [1..],
    }
}
