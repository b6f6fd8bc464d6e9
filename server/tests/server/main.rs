//! Tests of the server from outside: its configuration, its documents, and a broker process.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod admin;
mod administration;
mod broker;
mod compatibility;
mod configuration;
mod connections;
mod controller_listener;
mod controllers;
mod fetch_counts;
mod groups;
mod list_limit;
mod many_names;
mod memory;
mod partition_limit;
mod patterns;
mod placement;
mod producer_limit;
mod promotion;
mod session;
mod socket_limit;
mod sockets;
mod startup_topics;
mod supervision;
#[path = "../../src/test_requests.rs"]
mod test_requests;
