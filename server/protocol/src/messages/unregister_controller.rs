//! UnregisterController, API key 94. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Removes a controller that was shut down from the metadata (KIP-1312).
    pub struct UnregisterControllerRequest(0..=0, flexible 0..) {
        controller_id: i32,
    }

    /// The result.
    pub struct UnregisterControllerResponse(0..=0, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
