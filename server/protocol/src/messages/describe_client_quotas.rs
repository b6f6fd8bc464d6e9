//! DescribeClientQuotas, API key 48. Versions 0 to 1, flexible since 1.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Describes client quotas (KIP-546).
    pub struct DescribeClientQuotasRequest(0..=1, flexible 1..) {
        components: Vec<DescribeClientQuotasRequestComponent>,
        strict: bool,
    }

    /// An element of [`DescribeClientQuotasRequest::components`].
    pub struct DescribeClientQuotasRequestComponent {
        entity_type: Str,
        match_type: i8,
        r#match: Option<Str> [.., null ..],
    }

    /// The quotas of each matching entity.
    pub struct DescribeClientQuotasResponse(0..=1, flexible 1..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        entries: Option<Vec<DescribeClientQuotasResponseEntry>> [.., null ..],
    }

    /// An element of [`DescribeClientQuotasResponse::entries`].
    pub struct DescribeClientQuotasResponseEntry {
        entity: Vec<ClientQuotaEntity>,
        values: Vec<DescribeClientQuotasResponseValue>,
    }

    /// A user, client id or IP address that a quota applies to.
    pub struct ClientQuotaEntity {
        entity_type: Str,
        /// Null stands for the default quota.
        entity_name: Option<Str> [.., null ..],
    }

    /// An element of [`DescribeClientQuotasResponseEntry::values`].
    pub struct DescribeClientQuotasResponseValue {
        key: Str,
        value: f64,
    }
}
