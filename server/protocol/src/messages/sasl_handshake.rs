//! SaslHandshake, API key 17. Versions 0 to 1, never flexible.
//!
//! - 1: the SASL exchange uses SaslAuthenticate requests.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Selects a SASL mechanism.
    pub struct SaslHandshakeRequest(0..=1) {
        mechanism: Str,
    }

    /// The SASL mechanisms enabled on the broker.
    pub struct SaslHandshakeResponse(0..=1) {
        error_code: i16,
        mechanisms: Vec<Str>,
    }
}
