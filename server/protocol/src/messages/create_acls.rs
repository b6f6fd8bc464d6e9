//! CreateAcls, API key 30. Versions 1 to 3, flexible since 2.
//!
//! - 3: resource type `User`.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Adds entries to access control lists.
    pub struct CreateAclsRequest(1..=3, flexible 2..) {
        creations: Vec<CreateAclsRequestCreation>,
    }

    /// An element of [`CreateAclsRequest::creations`].
    pub struct CreateAclsRequestCreation {
        resource_type: i8,
        resource_name: Str,
        resource_pattern_type: i8 = 3,
        principal: Str,
        host: Str,
        operation: i8,
        permission_type: i8,
    }

    /// The result for each entry.
    pub struct CreateAclsResponse(1..=3, flexible 2..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        results: Vec<CreateAclsResponseResult>,
    }

    /// An element of [`CreateAclsResponse::results`].
    pub struct CreateAclsResponseResult {
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
