//! The server of the millrace broker: configuration, connections, and Kafka's protocol. It translates requests into calls to the
//! engine's shards, and their replies into responses.

mod admin;
pub mod api;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod document;
mod error_mapping;
mod event;
mod fanout;
mod fetch_reader;
mod fetch_sessions;
pub mod launch;
pub mod limits;
mod memory_budget;
mod metrics;
pub mod net;
mod pacer;
mod repeated_warnings;
mod stages;
mod supervisor;
mod tls_stream;

pub use millrace_formats::{deprecated, user_file};
pub use millrace_protocol as protocol;
pub use millrace_protocol::for_each_request;
pub use millrace_security::{sasl, tls};
