//! Kafka's record batches, version 2, and the older message formats that a log may contain. This is
//! the only part of Kafka's protocol that the engine depends on.

pub mod batch;
pub mod batches;
pub mod builder;
pub mod compression;
pub mod control;
pub mod convert;
pub mod crc;
pub mod layout;
pub mod legacy;
pub mod recompress;
mod record_validator;
pub mod records;
mod released;
pub mod retain;
mod rewrite;
pub mod stream;
pub mod validate;
pub mod varint;

#[doc(hidden)]
pub use released::{codec, walk};

#[cfg(test)]
mod tests;
