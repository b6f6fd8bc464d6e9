//! DescribeAcls, API key 29. Versions 1 to 3, flexible since 2.
//!
//! - 3: resource type `User`.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Describes access control lists. DeleteAcls has a list of these filters.
    pub struct DescribeAclsRequest(1..=3, flexible 2..) {
        resource_type_filter: i8,
        resource_name_filter: Option<Str> [.., null ..],
        pattern_type_filter: i8 = 3,
        principal_filter: Option<Str> [.., null ..],
        host_filter: Option<Str> [.., null ..],
        operation: i8,
        permission_type: i8,
    }

    /// The access control lists that match the filter.
    pub struct DescribeAclsResponse(1..=3, flexible 2..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        resources: Vec<DescribeAclsResponseResource>,
    }

    /// An element of [`DescribeAclsResponse::resources`].
    pub struct DescribeAclsResponseResource {
        resource_type: i8,
        resource_name: Str,
        pattern_type: i8 = 3,
        acls: Vec<DescribeAclsResponseAcl>,
    }

    /// An element of [`DescribeAclsResponseResource::acls`].
    pub struct DescribeAclsResponseAcl {
        principal: Str,
        host: Str,
        operation: i8,
        permission_type: i8,
    }
}
