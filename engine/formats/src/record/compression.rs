//! The compression codecs of record batches. Decompression has a size limit.
//!
//! A stored batch may have been accepted by Kafka or an earlier release, so it is read leniently. A produced batch is read strictly:
//! Java, librdkafka and franz-go must all be able to read it, because a consumer stops at a batch that it cannot.

mod deflate_header;
mod gzip;
mod lz4_frame;
mod zstandard;

use std::io::{self, Read, Write};

use gzip::{GzipReader, StrictGzipReader};
use lz4_frame::StrictLz4Reader;
use zstandard::ZstdReader;

/// The compression codec of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum CompressionType {
    /// No compression.
    #[default]
    None,
    /// gzip (RFC 1952).
    Gzip,
    /// Snappy, either as blocks in the framing of the Java library by xerial or as a single raw
    /// block.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard (RFC 8878, KIP-110).
    Zstd,
}

impl CompressionType {
    /// Looks up a codec by its number in the batch attributes.
    #[must_use]
    pub const fn from_id(id: i16) -> Option<Self> {
        match id {
            0 => Some(Self::None),
            1 => Some(Self::Gzip),
            2 => Some(Self::Snappy),
            3 => Some(Self::Lz4),
            4 => Some(Self::Zstd),
            _ => None,
        }
    }

    /// The number of the codec in the batch attributes.
    #[must_use]
    pub const fn id(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }
}

/// Records cannot be decompressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecompressError {
    /// The compressed data is malformed.
    #[error("malformed compressed records")]
    Malformed,
    /// The decompressed records exceed the limit.
    #[error("decompressed records exceed {0} bytes")]
    TooLarge(u64),
}

/// The start of xerial's framing. Two version numbers follow.
const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const XERIAL_HEADER_BYTES: usize = 16;
pub(super) const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
/// The maximum compression ratio of a valid snappy block, in which a copy of 3 bytes yields at most
/// 64 bytes.
const SNAPPY_GROWTH_MAX: usize = 22;
/// The size limit of a decompressed snappy block in bytes, which has to be decompressed at once.
/// Clients send blocks of 32 KiB, or the whole batch.
const SNAPPY_BLOCK_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The default of `compression.lz4.level`.
const LZ4_DEFAULT_LEVEL: i32 = 9;
/// The default of `compression.zstd.level`.
const ZSTD_DEFAULT_LEVEL: i32 = 3;
const LZ4_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];

/// The flag of LZ4 frames whose blocks are independent. Kafka rejects other frames.
const LZ4_INDEPENDENT_BIT: u8 = 0x20;
/// The number of bytes by which [`decompress`] grows its output.
const GROW_BYTES: usize = 64 * 1024;
/// A larger output is measured before it is allocated, because a growing vector needs up to three times the memory. Bytes.
const GROWN_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Decompresses a stream up to a size limit.
pub struct Decompressor<'a> {
    source: Source<'a>,
    left: u64,
    limit: u64,
    is_strict: bool,
}

enum Source<'a> {
    Plain(&'a [u8]),
    Gzip(GzipReader<'a>),
    StrictGzip(StrictGzipReader<'a>),
    Snappy(SnappyReader<'a>),
    StrictLz4(Box<StrictLz4Reader<'a>>),
    Lz4(Box<lz4_flex::frame::FrameDecoder<&'a [u8]>>),
    Zstd(ZstdReader<'a>),
}

impl<'a> Decompressor<'a> {
    /// Starts to decompress at most `limit` bytes.
    ///
    /// # Errors
    /// [`DecompressError::Malformed`] if the start of the data is invalid.
    pub fn new(
        codec: CompressionType,
        compressed: &'a [u8],
        limit: u64,
    ) -> Result<Self, DecompressError> {
        let source = match codec {
            CompressionType::None => Source::Plain(compressed),
            CompressionType::Gzip => Source::Gzip(GzipReader::new(compressed)),
            CompressionType::Snappy => Source::Snappy(SnappyReader::new(compressed, limit)?),
            CompressionType::Lz4 => Source::Lz4(Box::new(lz4_decoder(compressed)?)),
            CompressionType::Zstd => Source::Zstd(ZstdReader::new(compressed)),
        };
        Ok(Self { source, left: limit, limit, is_strict: false })
    }

    /// Like [`Self::new`], for a produced batch. Some faults show only at the end, so the caller has to read everything.
    pub(super) fn strict(
        codec: CompressionType,
        compressed: &'a [u8],
        limit: u64,
    ) -> Result<Self, DecompressError> {
        let source = match codec {
            CompressionType::None => Some(Source::Plain(compressed)),
            CompressionType::Gzip => GzipReader::uncontested(compressed)
                .map(Source::Gzip)
                .or_else(|| StrictGzipReader::new(compressed).map(Source::StrictGzip)),
            CompressionType::Snappy => {
                Some(Source::Snappy(SnappyReader::strict(compressed, limit)?))
            }
            CompressionType::Lz4 => StrictLz4Reader::new(lz4_decoder(compressed)?)
                .map(|reader| Source::StrictLz4(Box::new(reader))),
            CompressionType::Zstd => ZstdReader::strict(compressed).map(Source::Zstd),
        };
        let source = source.ok_or(DecompressError::Malformed)?;
        Ok(Self { source, left: limit, limit, is_strict: true })
    }

    pub(super) const fn is_strict(&self) -> bool {
        self.is_strict
    }

    /// Reads decompressed bytes into `out` and returns their number, which is 0 at the end.
    ///
    /// # Errors
    /// [`DecompressError`]
    pub fn read(&mut self, out: &mut [u8]) -> Result<usize, DecompressError> {
        let count = match &mut self.source {
            Source::Plain(rest) => read_some(rest, out),
            Source::Gzip(reader) => read_some(reader, out),
            Source::StrictGzip(reader) => read_some(reader, out),
            Source::Snappy(reader) => reader.read(out),
            Source::StrictLz4(reader) => read_some(reader.as_mut(), out),
            Source::Lz4(decoder) => read_some(decoder.as_mut(), out),
            Source::Zstd(reader) => read_some(reader, out),
        }?;
        self.left =
            self.left.checked_sub(count as u64).ok_or(DecompressError::TooLarge(self.limit))?;
        Ok(count)
    }
}

/// Decompresses at most `limit` bytes. The size that the data claims
/// decides at most 2 MiB of the allocated memory.
///
/// # Errors
/// [`DecompressError`]
pub fn decompress(
    codec: CompressionType,
    compressed: &[u8],
    limit: u64,
) -> Result<Vec<u8>, DecompressError> {
    let mut stream = Decompressor::new(codec, compressed, limit)?;
    let mut out = Vec::new();
    let mut filled = 0;
    loop {
        if out.len() == filled {
            if filled == GROWN_BYTES_MAX {
                while let count @ 1.. = stream.read(&mut out)? {
                    filled += count;
                }
                drop((stream, out));
                return decompress_exactly(codec, compressed, filled);
            }
            out.resize(filled + GROW_BYTES, 0);
        }
        match stream.read(&mut out[filled..])? {
            0 => break,
            count => filled += count,
        }
    }
    out.truncate(filled);
    Ok(out)
}

/// Decompresses data that is known to yield `size` bytes.
fn decompress_exactly(
    codec: CompressionType,
    compressed: &[u8],
    size: usize,
) -> Result<Vec<u8>, DecompressError> {
    let mut stream = Decompressor::new(codec, compressed, size as u64)?;
    let mut out = vec![0; size];
    let mut filled = 0;
    while filled < size {
        match stream.read(&mut out[filled..])? {
            0 => return Err(DecompressError::Malformed),
            count => filled += count,
        }
    }
    Ok(out)
}

/// Records cannot be compressed, because the level is invalid or there is not enough memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot compress records with {0:?}")]
pub struct CompressError(pub CompressionType);

/// Compresses `plain` in the same format as Kafka's clients. `level` applies to gzip, LZ4 and zstd. The default levels are
/// those of Kafka: 6 for gzip, 9 for LZ4, 3 for zstd.
///
/// # Errors
/// [`CompressError`]
pub fn compress(
    codec: CompressionType,
    level: Option<i32>,
    plain: &[u8],
) -> Result<Vec<u8>, CompressError> {
    let compressed = if codec == CompressionType::Zstd {
        // A stream would copy the input into its window.
        zstd::bulk::compress(plain, level.unwrap_or(ZSTD_DEFAULT_LEVEL))
    } else {
        let mut out = Vec::with_capacity(plain.len() / 4);
        compress_stream(codec, level, plain.len(), &mut out, |to| to.write_all(plain)).map(|()| out)
    };
    compressed.map_err(|_| CompressError(codec))
}

/// Like [`compress`], for the `plain_bytes` that `write` produces. Appends the result to `out`.
pub(super) fn compress_stream(
    codec: CompressionType,
    level: Option<i32>,
    plain_bytes: usize,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    match codec {
        CompressionType::None => {
            out.reserve(plain_bytes);
            write(out)
        }
        CompressionType::Gzip => {
            let level = level.and_then(|l| u32::try_from(l).ok()).filter(|&l| l <= 9).unwrap_or(6);
            // Level 1 of zlib-rs has only fixed Huffman codes, which enlarge random data by 5 %. Its level 2 is like zlib's level 1.
            let level = if level == 1 { 2 } else { level };
            let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::new(level));
            write(&mut encoder)?;
            encoder.finish().map(drop)
        }
        CompressionType::Snappy => write(&mut SnappyWriter::new(out)),
        CompressionType::Lz4 => {
            let mut encoder = lz4::EncoderBuilder::new()
                .block_mode(lz4::BlockMode::Independent)
                .block_size(lz4::BlockSize::Max64KB)
                .block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum)
                .checksum(lz4::ContentChecksum::NoChecksum)
                .level(lz4_frame_level(level))
                .build(out)?;
            write(&mut encoder)?;
            encoder.finish().1
        }
        CompressionType::Zstd => {
            let mut encoder = zstd::Encoder::new(out, level.unwrap_or(ZSTD_DEFAULT_LEVEL))?;
            // librdkafka would otherwise have to guess the size of its buffer.
            encoder.set_pledged_src_size(Some(plain_bytes as u64))?;
            write(&mut encoder)?;
            encoder.finish().map(drop)
        }
    }
}

/// Translates a level of `compression.lz4.level`. As in Kafka, 9 stands for the fast compressor, and all others for the one
/// with high compression, which the library uses from level 2 on.
fn lz4_frame_level(level: Option<i32>) -> u32 {
    match level {
        None | Some(LZ4_DEFAULT_LEVEL) => 0,
        Some(level) => u32::try_from(level).unwrap_or_default().max(2),
    }
}

/// Writes xerial's framing. Each write becomes a block.
struct SnappyWriter<'a> {
    encoder: snap::raw::Encoder,
    out: &'a mut Vec<u8>,
}

impl<'a> SnappyWriter<'a> {
    fn new(out: &'a mut Vec<u8>) -> Self {
        out.extend_from_slice(&XERIAL_MAGIC);
        out.extend_from_slice(&1_i32.to_be_bytes());
        out.extend_from_slice(&1_i32.to_be_bytes());
        Self { encoder: snap::raw::Encoder::new(), out }
    }
}

impl Write for SnappyWriter<'_> {
    fn write(&mut self, plain: &[u8]) -> io::Result<usize> {
        let block = plain.get(..XERIAL_BLOCK_BYTES).unwrap_or(plain);
        let compressed = self.encoder.compress_vec(block)?;
        self.out.extend_from_slice(&(compressed.len() as u32).to_be_bytes());
        self.out.extend_from_slice(&compressed);
        Ok(block.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn read_some(reader: &mut impl Read, out: &mut [u8]) -> Result<usize, DecompressError> {
    reader.read(out).map_err(|_| DecompressError::Malformed)
}

fn lz4_decoder(compressed: &[u8]) -> Result<lz4_flex::frame::FrameDecoder<&[u8]>, DecompressError> {
    // Unlike Kafka, the decoder accepts older frame formats.
    let flags = *compressed.get(LZ4_MAGIC.len()).ok_or(DecompressError::Malformed)?;
    if !compressed.starts_with(&LZ4_MAGIC) || flags & LZ4_INDEPENDENT_BIT == 0 {
        return Err(DecompressError::Malformed);
    }
    Ok(lz4_flex::frame::FrameDecoder::new(compressed))
}

/// Decompresses snappy. Java clients send xerial's framing, librdkafka a single raw block.
struct SnappyReader<'a> {
    rest: &'a [u8],
    framed: bool,
    /// Whether the data may consist of several streams with a header each, which only Java reads.
    allows_streams: bool,
    block: Vec<u8>,
    read: usize,
    block_max: u64,
}

impl<'a> SnappyReader<'a> {
    fn new(compressed: &'a [u8], limit: u64) -> Result<Self, DecompressError> {
        let framed = compressed.starts_with(&XERIAL_MAGIC);
        let rest = if framed {
            compressed.get(XERIAL_HEADER_BYTES..).ok_or(DecompressError::Malformed)?
        } else {
            compressed
        };
        let block_max = limit.min(SNAPPY_BLOCK_BYTES_MAX);
        Ok(Self { rest, framed, allows_streams: true, block: Vec::new(), read: 0, block_max })
    }

    fn strict(compressed: &'a [u8], limit: u64) -> Result<Self, DecompressError> {
        // Java requires a positive version of the framing.
        let version = compressed.strip_prefix(&XERIAL_MAGIC).and_then(<[u8]>::first_chunk);
        if version.is_some_and(|version| i32::from_be_bytes(*version) < 1) {
            return Err(DecompressError::Malformed);
        }
        Ok(Self { allows_streams: false, ..Self::new(compressed, limit)? })
    }

    fn read(&mut self, out: &mut [u8]) -> Result<usize, DecompressError> {
        while self.read == self.block.len() {
            let Some(compressed) = self.next_block()? else { return Ok(0) };
            let size =
                snap::raw::decompress_len(compressed).map_err(|_| DecompressError::Malformed)?;
            if size > compressed.len().saturating_mul(SNAPPY_GROWTH_MAX) {
                return Err(DecompressError::Malformed);
            }
            if size as u64 > self.block_max {
                return Err(DecompressError::TooLarge(self.block_max));
            }
            self.block.resize(size, 0);
            snap::raw::Decoder::new()
                .decompress(compressed, &mut self.block)
                .map_err(|_| DecompressError::Malformed)?;
            self.read = 0;
        }
        let ready = self.block.get(self.read..).unwrap_or_default();
        let count = ready.len().min(out.len());
        out[..count].copy_from_slice(&ready[..count]);
        self.read += count;
        Ok(count)
    }

    fn next_block(&mut self) -> Result<Option<&'a [u8]>, DecompressError> {
        while self.framed && self.allows_streams && self.rest.starts_with(&XERIAL_MAGIC) {
            self.rest = self.rest.get(XERIAL_HEADER_BYTES..).ok_or(DecompressError::Malformed)?;
        }
        if self.rest.is_empty() {
            return Ok(None);
        }
        if !self.framed {
            return Ok(Some(std::mem::take(&mut self.rest)));
        }
        let (length, rest) =
            self.rest.split_first_chunk::<4>().ok_or(DecompressError::Malformed)?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (compressed, rest) =
            length.and_then(|l| rest.split_at_checked(l)).ok_or(DecompressError::Malformed)?;
        self.rest = rest;
        Ok(Some(compressed))
    }
}
