//! ListGroups, API key 16. Versions 0 to 5, flexible from 3.
//!
//! - 4: filter by state, state in the response (KIP-518).
//! - 5: filter by type, type in the response (KIP-848).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Lists the groups coordinated by the broker.
    pub struct ListGroupsRequest(0..=5, flexible 3..) {
        states_filter: Vec<Str> [4..],
        types_filter: Vec<Str> [5..],
    }

    /// The groups that match the filters.
    pub struct ListGroupsResponse(0..=5, flexible 3..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32 [1..],
        error_code: i16,
        groups: Vec<ListGroupsResponseGroup>,
    }

    /// An element of [`ListGroupsResponse::groups`].
    pub struct ListGroupsResponseGroup {
        group_id: Str,
        protocol_type: Str,
        group_state: Str [4..],
        group_type: Str [5..],
    }
}
