//! Client side of the Kafka protocol.
//!
//! `millrace_client` sends the few requests before and after a run, with the broker's message types. `produce` and
//! `fetch` encode by hand, because they run for every batch and the cost of the load generator must stay low: requests
//! refer to shared record data, and responses are decoded in place. The message types would allocate for each array and
//! string.

pub mod end_offsets;
pub mod fetch;
pub mod produce;
pub mod reader;
pub mod writer;

use std::sync::OnceLock;
use std::time::Duration;

use millrace_client::connection_settings::ConnectionSettings;
use millrace_client::security::Security;

use crate::sys::is_interrupted;

pub mod key {
    pub const PRODUCE: i16 = 0;
    pub const FETCH: i16 = 1;
    pub const LIST_OFFSETS: i16 = 2;
    pub const METADATA: i16 = 3;
    pub const API_VERSIONS: i16 = 18;
    pub const CREATE_TOPICS: i16 = 19;
    pub const DELETE_TOPICS: i16 = 20;
    pub const INIT_PRODUCER_ID: i16 = 22;
    pub const DESCRIBE_CONFIGS: i16 = 32;
}

pub const CLIENT_ID: &str = "millrace-bench";

static SECURITY: OnceLock<Security> = OnceLock::new();

/// Sets TLS and SASL for all connections of this process. Only the first call counts.
pub fn set_security(security: Security) {
    SECURITY.get_or_init(|| security);
}

/// Whether connections use TLS or SASL.
pub fn is_secured() -> bool {
    SECURITY.get().is_some_and(|security| !security.is_plaintext())
}

/// The settings of every connection. `timeout` applies to connecting and to each blocking request.
pub fn settings(timeout: Duration) -> ConnectionSettings {
    let security = SECURITY.get().cloned().unwrap_or_default();
    ConnectionSettings { client_id: CLIENT_ID.into(), timeout, is_interrupted, security }
}
