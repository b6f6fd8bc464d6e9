//! Changes the compression codec of batches, for topics whose `compression.type` is not `producer`.

use bytes::Bytes;

use super::batch::BatchHeader;
use super::builder::write_header;
use super::compression::{self, CompressError, CompressionType, DecompressError};
use super::layout::{COMPRESSION_CODEC_MASK, HEADER_BYTES, PREFIX_BYTES};
use super::records::decompress_records;

/// A batch cannot be recompressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecompressError {
    /// The records cannot be decompressed.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    /// The records cannot be compressed.
    #[error(transparent)]
    Compress(#[from] CompressError),
    /// The new batch would be too large.
    #[error("record batch exceeds the limits of its format")]
    TooLarge,
}

/// Compresses the records of `batch`, whose header is `header`, with another codec. At most `limit`
/// bytes are decompressed.
///
/// # Errors
/// [`RecompressError`]
pub fn recompress(
    batch: &[u8],
    header: &BatchHeader,
    codec: CompressionType,
    level: Option<i32>,
    limit: u64,
) -> Result<Bytes, RecompressError> {
    let plain = decompress_records(header, batch, limit)?;
    let compressed = compression::compress(codec, level, &plain)?;
    let mut out = Vec::with_capacity(HEADER_BYTES + compressed.len());
    out.resize(HEADER_BYTES, 0);
    out.extend_from_slice(&compressed);
    let mut header = *header;
    header.attributes = (header.attributes & !COMPRESSION_CODEC_MASK) | codec.id();
    header.batch_length =
        i32::try_from(out.len() - PREFIX_BYTES).map_err(|_| RecompressError::TooLarge)?;
    write_header(&header, &mut out);
    Ok(out.into())
}
