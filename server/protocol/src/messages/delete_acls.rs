//! DeleteAcls, API key 31. Versions 1 to 3, flexible since 2.
//!
//! - 3: resource type `User`.

use super::DescribeAclsRequest;
use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Deletes the entries of access control lists that match a filter.
    pub struct DeleteAclsRequest(1..=3, flexible 2..) {
        filters: Vec<DescribeAclsRequest>,
    }

    /// The deleted entries for each filter.
    pub struct DeleteAclsResponse(1..=3, flexible 2..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        filter_results: Vec<DeleteAclsResponseFilterResult>,
    }

    /// An element of [`DeleteAclsResponse::filter_results`].
    pub struct DeleteAclsResponseFilterResult {
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        matching_acls: Vec<DeleteAclsResponseMatchingAcl>,
    }

    /// An element of [`DeleteAclsResponseFilterResult::matching_acls`].
    pub struct DeleteAclsResponseMatchingAcl {
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        resource_type: i8,
        resource_name: Str,
        pattern_type: i8 = 3,
        principal: Str,
        host: Str,
        operation: i8,
        permission_type: i8,
    }
}
