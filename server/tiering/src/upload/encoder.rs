//! Turns the pieces of a segment file into those of its `.log` object, and verifies every batch on the way.

use std::ops::Range;

use bytes::Bytes;
use millrace_engine::log::segment::SealedSegment;
use millrace_formats::record::batch::{BatchHeader, ChecksumVerifier, HeaderError};
use millrace_formats::record::layout::{COMPRESSION_CODEC_MASK, HEADER_BYTES};
use millrace_formats::types::Offset;
use millrace_store::config::Compression;
use millrace_store::format::{ChunkIndex, compress_chunk};

use crate::TieringError;

/// It does no I/O, and runs on a helper thread.
pub(super) struct Encoder {
    batches: Batches,
    segment_bytes: u64,
    remaining: u64,
    compression: Compression,
    chunk_bytes: u32,
    /// The chunk that is filling.
    chunk: Vec<u8>,
    compressed_sizes: Vec<u32>,
}

impl Encoder {
    pub fn new(segment: &SealedSegment, compression: Compression, chunk_bytes: u32) -> Self {
        let offsets = segment.base_offset..segment.next_offset;
        Self {
            batches: Batches { offsets, head: Vec::new(), body: None },
            segment_bytes: segment.bytes,
            remaining: segment.bytes,
            compression,
            chunk_bytes,
            chunk: Vec::new(),
            compressed_sizes: Vec::new(),
        }
    }

    /// The position of the next piece, unless the file is complete.
    pub fn position(&self) -> Option<u64> {
        (self.remaining > 0).then_some(self.segment_bytes - self.remaining)
    }

    /// Takes the next piece of the file, and returns the next pieces of the object.
    pub fn push(&mut self, mut piece: Bytes) -> Result<Vec<Bytes>, TieringError> {
        self.verify(&piece).ok_or_else(|| {
            TieringError::Corrupt(format!(
                "the local segment is corrupt at offset {} (move the leadership to another replica, or run millrace-tools repair)",
                self.batches.offsets.start
            ))
        })?;
        if self.compression == Compression::UnlessCompressed {
            let first = BatchHeader::parse_stored(&piece);
            let is_plain = first.is_ok_and(|it| it.attributes & COMPRESSION_CODEC_MASK == 0);
            self.compression = if is_plain { Compression::Always } else { Compression::Off };
        }
        if self.compression == Compression::Off {
            return Ok(vec![piece]);
        }
        let (mut frames, chunk_bytes) = (Vec::new(), self.chunk_bytes as usize);
        while !piece.is_empty() {
            let part = piece.split_to(piece.len().min(chunk_bytes - self.chunk.len()));
            self.chunk.extend_from_slice(&part);
            if self.chunk.len() == chunk_bytes || self.remaining == 0 {
                let frame = compress_chunk(&self.chunk)?;
                self.chunk.clear();
                self.compressed_sizes.push(frame.len() as u32);
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    /// The layout of the complete object.
    pub fn finish(self) -> ChunkIndex {
        match &self.compressed_sizes[..] {
            [] => ChunkIndex::plain(self.chunk_bytes, self.segment_bytes),
            sizes => ChunkIndex::compressed(self.chunk_bytes, self.segment_bytes, sizes),
        }
    }

    fn verify(&mut self, piece: &[u8]) -> Option<()> {
        self.remaining =
            self.remaining.checked_sub(piece.len() as u64).filter(|_| !piece.is_empty())?;
        self.batches.verify(piece)?;
        let is_between_batches = self.batches.head.is_empty() && self.batches.body.is_none();
        (self.remaining > 0 || is_between_batches).then_some(())
    }
}

/// Verifies batches that are cut anywhere, in constant memory.
struct Batches {
    /// The offsets that are left for further batches. No checksum covers a base offset.
    offsets: Range<Offset>,
    /// The start of a header that the previous piece did not complete.
    head: Vec<u8>,
    body: Option<Body>,
}

/// A batch whose header is known.
struct Body {
    checksum: ChecksumVerifier,
    remaining: usize,
    next_offset: Offset,
}

impl Batches {
    fn verify(&mut self, mut bytes: &[u8]) -> Option<()> {
        while !bytes.is_empty() {
            if let Some(body) = &mut self.body {
                let (own, rest) = bytes.split_at(body.remaining.min(bytes.len()));
                body.checksum.update(own);
                body.remaining -= own.len();
                bytes = rest;
                if body.remaining == 0 {
                    self.offsets.start = body.checksum.is_intact().then_some(body.next_offset)?;
                    self.body = None;
                }
                continue;
            }
            let carried = self.head.len();
            self.head.extend_from_slice(&bytes[..bytes.len().min(HEADER_BYTES - carried)]);
            let header = match BatchHeader::parse_stored(&self.head) {
                Err(HeaderError::Truncated(_)) if self.head.len() < HEADER_BYTES => break,
                other => other.ok()?,
            };
            if !self.offsets.contains(&header.base_offset)
                || !self.offsets.contains(&header.last_offset())
            {
                return None;
            }
            let mut checksum = header.verifier();
            checksum.update(&self.head[..carried]);
            let remaining = header.size_bytes().checked_sub(carried)?;
            self.body = Some(Body { checksum, remaining, next_offset: header.next_offset() });
            self.head.clear();
        }
        Some(())
    }
}
