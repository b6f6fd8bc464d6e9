//! The Kafka client of `millrace-bench` and `millrace-tools`. It uses blocking sockets, and the message types of the broker.
//!
//! A [`BlockingClient`](blocking_client::BlockingClient) is a connection to one broker. A [`Cluster`](cluster::Cluster) finds
//! the right broker for a request and retries it. The [`producer`], the [`consumer`] and the [`share`] consumer are built on that.
//! The [`workload`] runs [`transactions`] and records their [`history`], which is then checked.
//!
//! All modules are for users. Later releases keep their paths and signatures (`docs/reference/rust-api.md`).

pub mod admin;
pub mod blocking_client;
pub mod clock;
pub mod cluster;
pub mod connection_settings;
pub mod consumer;
pub mod consumer_protocol;
pub mod error_code;
pub mod history;
pub mod in_process;
pub mod metadata;
pub mod offsets;
pub mod partition;
pub mod producer;
pub mod properties;
pub mod request_error;
pub mod sasl_session;
pub mod security;
pub mod share;
pub mod stream;
pub mod transaction_requests;
pub mod transactions;
pub mod workload;
