//! TLS and SASL without sockets, for the millrace broker and its client.

pub mod sasl;
pub mod tls;
