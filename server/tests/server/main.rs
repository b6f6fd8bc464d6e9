//! Tests of the server from outside: its configuration, its documents, and a broker process.

mod admin;
mod administration;
mod broker;
mod compatibility;
mod configuration;
mod connections;
mod groups;
mod session;
mod sockets;
