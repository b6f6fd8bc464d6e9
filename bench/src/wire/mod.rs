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

use std::time::Duration;

use millrace_client::connection_settings::ConnectionSettings;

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

/// The settings of every connection. `timeout` applies to connecting and to each blocking request.
pub fn settings(timeout: Duration) -> ConnectionSettings {
    ConnectionSettings { client_id: CLIENT_ID.into(), timeout, is_interrupted }
}
