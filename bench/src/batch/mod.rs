//! Kafka record batches (format v2), as the load generator encodes and reads them.
//!
//! This does not use the engine's encoder, because the cost of the load generator is part of what it measures: a batch
//! is encoded once, and sending it again rewrites only about a hundred bytes.

pub mod batch_cache;
pub mod batch_iter;
pub mod compression;
pub mod encoded_batch;
pub mod header;
pub mod key;
pub mod mixed;
pub mod payload;
pub mod record;
pub mod record_spec;
pub mod size;
pub mod stamp;
pub mod template;
pub mod value_pool;

pub const HEADER_BYTES: usize = 61;
pub const CRC_OFFSET: usize = 17;
/// The CRC covers everything from here to the end of the batch.
pub const CRC_COVERAGE_START: usize = 21;
/// End of the length field, which counts the bytes after it.
pub const LENGTH_FIELD_END: usize = 12;
