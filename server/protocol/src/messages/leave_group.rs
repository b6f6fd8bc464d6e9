//! LeaveGroup, API key 13. Versions 0 to 5, flexible from 4.
//!
//! - 3: several members, static members (KIP-345).
//! - 5: reason (KIP-800).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Removes members from a classic group.
    pub struct LeaveGroupRequest(0..=5, flexible 4..) {
        group_id: Str,
        member_id: Str [..=2],
        members: Vec<LeaveGroupRequestMember> [3..],
    }

    /// An element of [`LeaveGroupRequest::members`].
    pub struct LeaveGroupRequestMember {
        member_id: Str,
        group_instance_id: Option<Str> [.., null ..],
        reason: Option<Str> [5.., null 5..],
    }

    /// The result for each member.
    pub struct LeaveGroupResponse(0..=5, flexible 4..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32 [1..],
        error_code: i16,
        members: Vec<LeaveGroupResponseMember> [3..],
    }

    /// An element of [`LeaveGroupResponse::members`].
    pub struct LeaveGroupResponseMember {
        member_id: Str,
        group_instance_id: Option<Str> [.., null ..],
        error_code: i16,
    }
}
