//! The server of the millrace broker: configuration, connections, and Kafka's protocol. It translates requests into calls to the
//! engine's shards, and their replies into responses.

mod admin;
pub mod api;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod deprecated;
pub mod document;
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
pub mod protocol;
mod repeated_warnings;
pub mod sasl;
mod stages;
mod supervisor;
pub mod tls;
mod tls_stream;
pub mod user_file;
