//! AlterClientQuotas, API key 49. Versions 0 to 1, flexible since 1.

use super::describe_client_quotas::ClientQuotaEntity;
use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Sets and removes client quotas (KIP-546).
    pub struct AlterClientQuotasRequest(0..=1, flexible 1..) {
        entries: Vec<AlterClientQuotasRequestEntry>,
        validate_only: bool,
    }

    /// An element of [`AlterClientQuotasRequest::entries`].
    pub struct AlterClientQuotasRequestEntry {
        entity: Vec<ClientQuotaEntity>,
        ops: Vec<AlterClientQuotasRequestOp>,
    }

    /// An element of [`AlterClientQuotasRequestEntry::ops`].
    pub struct AlterClientQuotasRequestOp {
        key: Str,
        value: f64,
        remove: bool,
    }

    /// The result for each entity.
    pub struct AlterClientQuotasResponse(0..=1, flexible 1..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        entries: Vec<AlterClientQuotasResponseEntry>,
    }

    /// An element of [`AlterClientQuotasResponse::entries`].
    pub struct AlterClientQuotasResponseEntry {
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        entity: Vec<ClientQuotaEntity>,
    }
}
