//! Client side of the Kafka protocol.
//!
//! `millrace_client` sends the few requests before and after a run, with the broker's message types. `produce` and
//! `fetch` encode by hand, because they run for every batch and the cost of the load generator must stay low: requests
//! refer to shared record data, and responses are decoded in place. The message types would allocate for each array and
//! string.

pub mod cluster_offsets;
pub mod fetch;
pub mod produce;
pub mod reader;
pub mod share_fetch;
pub mod writer;

use std::sync::{OnceLock, PoisonError};
use std::time::Duration;

use millrace_client::cluster::ClusterSettings;
use millrace_client::connection_settings::ConnectionSettings;
use millrace_client::properties::{ClientProperties, SettingError};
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
/// Of the topics that this program names itself.
pub const TOPIC_PREFIX: &str = "millrace-bench-";

static CHOSEN_CLIENT_ID: OnceLock<String> = OnceLock::new();
#[expect(clippy::disallowed_types, reason = "read only when a connection is opened")]
static SECURITY: std::sync::RwLock<Option<Security>> = std::sync::RwLock::new(None);

/// Replaces [`CLIENT_ID`] in all requests of this process. Only the first call counts.
pub fn set_client_id(id: &str) {
    CHOSEN_CLIENT_ID.get_or_init(|| id.to_owned());
}

pub fn client_id() -> &'static str {
    CHOSEN_CLIENT_ID.get().map_or(CLIENT_ID, String::as_str)
}

/// Sets TLS and SASL for all connections that this process opens from now on.
pub fn set_security(security: Security) {
    *SECURITY.write().unwrap_or_else(PoisonError::into_inner) = Some(security);
}

fn security() -> Security {
    SECURITY.read().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or_default()
}

/// Whether connections use TLS or SASL.
pub fn is_secured() -> bool {
    !security().is_plaintext()
}

/// The settings of every connection. `timeout` applies to connecting and to each blocking request.
pub fn settings(timeout: Duration) -> ConnectionSettings {
    let (client_id, security) = (client_id().into(), security());
    ConnectionSettings { client_id, timeout, is_interrupted, security }
}

/// The same for a client that finds brokers and retries requests by itself.
pub fn cluster_settings(
    bootstrap: &str,
    timeout: Duration,
) -> Result<ClusterSettings, SettingError> {
    let mut cluster = ClusterSettings::new(
        bootstrap,
        settings(timeout),
        |_| {},
        &mut ClientProperties::default(),
    )?;
    cluster.set_security(security());
    cluster.api_timeout = cluster.api_timeout.max(timeout);
    Ok(cluster)
}
