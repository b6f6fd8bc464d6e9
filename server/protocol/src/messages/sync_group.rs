//! SyncGroup, API key 14. Versions 0 to 5, flexible from 4.
//!
//! - 3: static members (KIP-345).
//! - 5: protocol type and name (KIP-559).

use bytes::Bytes;
use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Fetches the assignment of a member. The group leader sends the assignments of all members
    /// with it.
    pub struct SyncGroupRequest(0..=5, flexible 4..) {
        group_id: Str,
        generation_id: i32,
        member_id: Str,
        group_instance_id: Option<Str> [3.., null 3..],
        protocol_type: Option<Str> [5.., null 5..],
        protocol_name: Option<Str> [5.., null 5..],
        assignments: Vec<SyncGroupRequestAssignment>,
    }

    /// An element of [`SyncGroupRequest::assignments`].
    pub struct SyncGroupRequestAssignment {
        member_id: Str,
        assignment: Bytes,
    }

    /// The assignment of the member.
    pub struct SyncGroupResponse(0..=5, flexible 4..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32 [1..],
        error_code: i16,
        protocol_type: Option<Str> [5.., null 5..],
        protocol_name: Option<Str> [5.., null 5..],
        assignment: Bytes,
    }
}
