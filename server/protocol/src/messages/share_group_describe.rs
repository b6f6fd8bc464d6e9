//! ShareGroupDescribe, API key 77. Version 1, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;

use super::consumer_group_describe::ConsumerGroupDescribeResponseAssignment;

message! {
    /// Describes share groups.
    pub struct ShareGroupDescribeRequest(1..=1, flexible 0..) {
        group_ids: Vec<Str>,
        include_authorized_operations: bool,
    }

    /// The state and members of each group.
    pub struct ShareGroupDescribeResponse(1..=1, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        groups: Vec<ShareGroupDescribeResponseGroup>,
    }

    /// An element of [`ShareGroupDescribeResponse::groups`].
    pub struct ShareGroupDescribeResponseGroup {
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        group_id: Str,
        group_state: Str,
        group_epoch: i32,
        assignment_epoch: i32,
        assignor_name: Str,
        members: Vec<ShareGroupDescribeResponseMember>,
        /// A bit field with one bit per ACL operation; `i32::MIN` if not requested.
        authorized_operations: i32 = i32::MIN,
    }

    /// An element of [`ShareGroupDescribeResponseGroup::members`].
    pub struct ShareGroupDescribeResponseMember {
        member_id: Str,
        rack_id: Option<Str> [.., null ..],
        member_epoch: i32,
        client_id: Str,
        client_host: Str,
        subscribed_topic_names: Vec<Str>,
        assignment: ConsumerGroupDescribeResponseAssignment,
    }
}
