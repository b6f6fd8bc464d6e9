//! The chunks of a `.log` object: where a range of the segment is stored, and how it is compressed.

use std::ops::Range;

use bytes::Bytes;

use crate::StoreError;

/// The largest chunk of a compressed segment. Readers hold whole chunks in memory.
pub const CHUNK_BYTES_MAX: u32 = 64 << 20;

/// Uploads share their cores with producers, so speed counts more than size.
const ZSTD_LEVEL: i32 = 1;

/// Maps positions in a segment to positions in its `.log` object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkIndex {
    pub(super) chunk_bytes: u32,
    pub(super) segment_bytes: u64,
    /// With compression, the position of each chunk, followed by the size of the object.
    pub(super) positions: Option<Box<[u64]>>,
}

/// A part of a segment that can be downloaded and decoded by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Its positions in the segment.
    pub original: Range<u64>,
    /// Its positions in the `.log` object.
    pub stored: Range<u64>,
    compressed: bool,
}

impl ChunkIndex {
    /// Describes an object that equals the segment.
    pub fn plain(chunk_bytes: u32, segment_bytes: u64) -> Self {
        assert!(chunk_bytes > 0);
        Self { chunk_bytes, segment_bytes, positions: None }
    }

    /// Describes an object made by [`compress_chunk`] of every `chunk_bytes` of the segment, with results of `stored_sizes`.
    pub fn compressed(chunk_bytes: u32, segment_bytes: u64, stored_sizes: &[u32]) -> Self {
        assert_eq!(stored_sizes.len() as u64, segment_bytes.div_ceil(chunk_bytes.into()));
        let mut end = 0;
        let positions = [0].iter().chain(stored_sizes).map(|&size| {
            end += u64::from(size);
            end
        });
        Self { chunk_bytes, segment_bytes, positions: Some(positions.collect()) }
    }

    /// The size of the segment before compression.
    pub fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    /// The size of the `.log` object.
    pub fn stored_bytes(&self) -> u64 {
        self.span(0..self.segment_bytes).stored.end
    }

    /// The size of a chunk before compression, if the object is compressed. Other objects can be read at any position.
    pub fn compressed_chunk_bytes(&self) -> Option<u64> {
        self.positions.as_ref().map(|_| self.chunk_bytes.into())
    }

    /// The heap memory of this index.
    pub fn memory_bytes(&self) -> usize {
        self.positions.as_deref().map_or(0, size_of_val)
    }

    /// The smallest span that contains the part of `wanted` that is inside the segment.
    pub fn span(&self, wanted: Range<u64>) -> Span {
        let end = wanted.end.min(self.segment_bytes);
        let start = wanted.start.min(end);
        let Some(positions) = self.positions.as_ref().filter(|_| start < end) else {
            return Span { original: start..end, stored: start..end, compressed: false };
        };
        let chunk = u64::from(self.chunk_bytes);
        let (first, next) = (start / chunk, end.div_ceil(chunk));
        Span {
            original: first * chunk..(next * chunk).min(self.segment_bytes),
            stored: positions[first as usize]..positions[next as usize],
            compressed: true,
        }
    }
}

impl Span {
    /// Turns the bytes at `self.stored` into exactly those at `self.original`. Decompression must not run on a shard.
    pub fn decode(&self, stored: Bytes) -> Result<Bytes, StoreError> {
        let expected = (self.original.end - self.original.start) as usize;
        let corrupt = |why: String| {
            StoreError::corrupt(format!("bytes {:?} of the object are corrupt: {why}", self.stored))
        };
        let bytes = if self.compressed {
            zstd::bulk::decompress(&stored, expected)
                .map_err(|why| corrupt(why.to_string()))?
                .into()
        } else {
            stored
        };
        if bytes.len() != expected {
            return Err(corrupt(format!("they hold {} bytes instead of {expected}", bytes.len())));
        }
        Ok(bytes)
    }
}

/// Compresses one chunk into a frame that states its original size, which the plugin requires. It must not run on a shard.
pub fn compress_chunk(chunk: &[u8]) -> Result<Bytes, StoreError> {
    // The boxed slice gives back the capacity that was reserved for incompressible input.
    zstd::bulk::compress(chunk, ZSTD_LEVEL)
        .map(|frame| frame.into_boxed_slice().into())
        .map_err(|error| StoreError::corrupt(format!("cannot compress a chunk: {error}")))
}
