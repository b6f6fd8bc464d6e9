//! The server of the millrace broker: configuration, connections, and Kafka's protocol. It translates requests into calls to the
//! engine's shards, and their replies into responses.
//!
//! [`cli`], [`config`], [`launch`] and [`protocol`] are for users.
//! Later releases keep their paths and signatures (`docs/reference/rust-api.md`).
//! The hidden modules are internal, and may change in any release.

#[cfg_attr(doc, doc(hidden))]
pub mod api;
pub mod cli;
#[cfg_attr(doc, doc(hidden))]
pub mod cluster;
mod console;
#[cfg_attr(doc, doc(hidden))]
pub mod controller;
#[cfg_attr(doc, doc(hidden))]
pub mod document;
mod error_mapping;
mod fanout;
mod fetch_reader;
mod fetch_sessions;
mod frame_buffers;
mod handshake_memory;
mod http;
pub mod launch;
#[cfg_attr(doc, doc(hidden))]
pub mod limits;
mod log_levels;
mod memory_budget;
mod metrics;
mod mirror;
#[cfg_attr(doc, doc(hidden))]
pub mod net;
mod pacer;
mod patterns;
mod remote_reads;
mod repeated_warnings;
mod stages;
mod supervisor;
#[cfg(test)]
mod test_requests;
mod tiering;
mod tiering_calls;
mod tls_stream;

#[doc(inline)]
pub use millrace_config as config;
#[cfg_attr(doc, doc(hidden))]
pub use millrace_formats::{deprecated, user_file};
pub use millrace_protocol as protocol;
pub use millrace_protocol::for_each_request;
#[cfg_attr(doc, doc(hidden))]
pub use millrace_security::{sasl, tls};
