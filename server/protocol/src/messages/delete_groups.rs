//! DeleteGroups, API key 42. Versions 0 to 3, flexible from 2.
//!
//! - 3: error messages (KIP-1331).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Deletes groups.
    pub struct DeleteGroupsRequest(0..=3, flexible 2..) {
        groups_names: Vec<Str>,
    }

    /// The result for each group.
    pub struct DeleteGroupsResponse(0..=3, flexible 2..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        results: Vec<DeleteGroupsResponseGroup>,
    }

    /// An element of [`DeleteGroupsResponse::results`].
    pub struct DeleteGroupsResponseGroup {
        group_id: Str,
        error_code: i16,
        error_message: Option<Str> [3.., null 3..],
    }
}
