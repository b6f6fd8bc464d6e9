//! The objects of a segment, as Aiven's plugin for Kafka stores them. Nothing here does I/O.

mod checksums;
mod chunks;
mod json;
mod keys;
mod manifest;
mod padding;
#[cfg(test)]
mod tests;

pub use checksums::{CHECKSUMS_BYTES, Checksum, StoredManifest};
pub use chunks::{CHUNK_BYTES_MAX, ChunkIndex, Span, compress_chunk};
pub use keys::{CustomFields, ObjectKeys, SegmentName};
pub use manifest::{Indexes, MANIFEST_BYTES_MAX, Manifest, SegmentSummary};
