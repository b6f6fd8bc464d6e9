//! The clients that generate load.
//!
//! The built-in client has an epoll set and many pipelined connections in each thread. It is cheap because batches are
//! encoded once (`batch::template`), requests share the bytes of their records and go to the kernel with vectored
//! writes, responses are decoded in place, and nothing is allocated per request once the buffers have grown. It uses
//! epoll because io_uring costs the same here: on loopback sockets there are no disk writes to submit together with the
//! sends.
//!
//! `librdkafka` generates the same load through librdkafka, and `java` a simple one through the clients of Apache Kafka.

pub mod accumulator;
mod arrival;
pub mod client_kind;
pub mod client_pool;
pub mod connection;
pub mod consumer;
mod consumer_group_join;
mod consumer_plan;
pub mod driver;
pub mod end_to_end;
mod event_loop;
mod event_loops;
mod fetch_sources;
pub mod group_join;
pub mod group_member;
pub mod group_protocol;
pub mod group_set;
pub mod java;
#[cfg(feature = "librdkafka")]
pub mod librdkafka;
mod log_fetcher;
pub mod outcome;
pub mod outgoing_request;
pub mod prepared_run;
pub mod producer;
pub mod read_position;
pub mod run_error;
pub mod run_progress;
pub mod run_window;
pub mod schedule;
pub mod second_timer;
pub mod setup;
mod share_fetcher;
pub mod share_groups;
pub mod streams_member;
pub mod transaction;
