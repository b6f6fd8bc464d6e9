//! UnregisterBroker, API key 64. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Removes a broker that was shut down from the metadata.
    pub struct UnregisterBrokerRequest(0..=0, flexible 0..) {
        broker_id: i32,
    }

    /// The result.
    pub struct UnregisterBrokerResponse(0..=0, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
