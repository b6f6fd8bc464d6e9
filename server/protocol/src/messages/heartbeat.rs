//! Heartbeat, API key 12. Versions 0 to 4, flexible from 4.
//!
//! - 3: static members (KIP-345).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Keeps a member of a classic group alive.
    pub struct HeartbeatRequest(0..=4, flexible 4..) {
        group_id: Str,
        generation_id: i32,
        member_id: Str,
        group_instance_id: Option<Str> [3.., null 3..],
    }

    /// Whether the member is still part of the group generation.
    pub struct HeartbeatResponse(0..=4, flexible 4..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32 [1..],
        error_code: i16,
    }
}
