//! DescribeGroups, API key 15. Versions 0 to 6, flexible from 5.
//!
//! - 3: authorized operations.
//! - 4: static members.
//! - 6: `GROUP_ID_NOT_FOUND` and a message (KIP-1043).

use bytes::Bytes;
use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Describes classic groups.
    pub struct DescribeGroupsRequest(0..=6, flexible 5..) {
        groups: Vec<Str>,
        include_authorized_operations: bool [3..],
    }

    /// The state and members of each group.
    pub struct DescribeGroupsResponse(0..=6, flexible 5..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32 [1..],
        groups: Vec<DescribeGroupsResponseGroup>,
    }

    /// An element of [`DescribeGroupsResponse::groups`].
    pub struct DescribeGroupsResponseGroup {
        error_code: i16,
        error_message: Option<Str> [6.., null 6..],
        group_id: Str,
        group_state: Str,
        protocol_type: Str,
        protocol_data: Str,
        members: Vec<DescribeGroupsResponseMember>,
        /// A bit field with one bit per ACL operation; `i32::MIN` if not requested.
        authorized_operations: i32 [3..] = i32::MIN,
    }

    /// An element of [`DescribeGroupsResponseGroup::members`].
    pub struct DescribeGroupsResponseMember {
        member_id: Str,
        group_instance_id: Option<Str> [4.., null 4..],
        client_id: Str,
        client_host: Str,
        member_metadata: Bytes,
        member_assignment: Bytes,
    }
}
