//! ListConfigResources, API key 74. Versions 0 to 1, flexible.
//!
//! - 0: client metrics subscriptions only.
//! - 1: by type; an empty list requests all types (KIP-1142).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Lists the resources that have a configuration.
    pub struct ListConfigResourcesRequest(0..=1, flexible 0..) {
        resource_types: Vec<i8> [1..],
    }

    /// The names and types of the resources.
    pub struct ListConfigResourcesResponse(0..=1, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        config_resources: Vec<ListConfigResourcesResponseConfigResource>,
    }

    /// An element of [`ListConfigResourcesResponse::config_resources`].
    pub struct ListConfigResourcesResponseConfigResource {
        resource_name: Str,
        /// 2 topic, 4 broker, 8 broker logger, 16 client metrics, 32 group.
        resource_type: i8 [1..] = 16,
    }
}
