//! Compression of record batches. Decompression is bounded, so malformed data from a broker cannot exhaust memory.

use std::io::{self, Write};

use millrace_formats::record::compression as codecs;
use serde::{Deserialize, Serialize};

/// A batch that decompresses to more than this is rejected.
const DECOMPRESSED_BYTES_MAX: u64 = 256 << 20;

/// How the records of a batch are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CompressionType {
    #[default]
    None,
    /// RFC 1952.
    Gzip,
    Snappy,
    /// LZ4 frames.
    Lz4,
    Zstd,
}

impl std::fmt::Display for CompressionType {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        })
    }
}

impl CompressionType {
    /// The value of the lowest three bits of the batch attributes.
    pub fn attribute_bits(self) -> u8 {
        self as u8
    }

    /// `None` for a codec that Kafka does not define.
    pub fn from_attributes(attributes: u8) -> Option<Self> {
        match attributes & 7 {
            0 => Some(Self::None),
            1 => Some(Self::Gzip),
            2 => Some(Self::Snappy),
            3 => Some(Self::Lz4),
            4 => Some(Self::Zstd),
            _ => None,
        }
    }

    pub fn compress(self, records: &[u8]) -> io::Result<Vec<u8>> {
        if self != Self::Lz4 {
            return codecs::compress(self.codec(), None, records).map_err(io::Error::other);
        }
        // The broker's LZ4 encoder produces other bytes, which would make results incomparable between releases.
        let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
        encoder.write_all(records)?;
        encoder.finish().map_err(io::Error::other)
    }

    pub fn decompress(self, compressed: &[u8]) -> io::Result<Vec<u8>> {
        if self == Self::None {
            return Ok(compressed.to_vec());
        }
        codecs::decompress(self.codec(), compressed, DECOMPRESSED_BYTES_MAX)
            .map_err(io::Error::other)
    }

    fn codec(self) -> codecs::CompressionType {
        match self {
            Self::None => codecs::CompressionType::None,
            Self::Gzip => codecs::CompressionType::Gzip,
            Self::Snappy => codecs::CompressionType::Snappy,
            Self::Lz4 => codecs::CompressionType::Lz4,
            Self::Zstd => codecs::CompressionType::Zstd,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The size of the snappy blocks of the Java clients.
    const XERIAL_BLOCK_BYTES: usize = 32 << 10;
    const ALL: [CompressionType; 5] = [
        CompressionType::None,
        CompressionType::Gzip,
        CompressionType::Snappy,
        CompressionType::Lz4,
        CompressionType::Zstd,
    ];

    fn assert_round_trip(bytes: &[u8]) {
        for codec in ALL {
            let compressed = codec.compress(bytes).expect("compresses");
            let decompressed = codec.decompress(&compressed).expect("decompresses");
            assert!(decompressed == bytes, "{codec}: {} bytes", bytes.len());
            assert_eq!(CompressionType::from_attributes(codec.attribute_bits()), Some(codec));
        }
    }

    #[test]
    fn round_trip_at_block_boundaries_of_snappy() {
        let bytes: Vec<u8> = (0..2 * XERIAL_BLOCK_BYTES + 1).map(|at| (at % 251) as u8).collect();
        for blocks in [1, 2] {
            for len in [blocks * XERIAL_BLOCK_BYTES - 1, blocks * XERIAL_BLOCK_BYTES] {
                assert_round_trip(&bytes[..len]);
                assert_round_trip(&bytes[..len + 1]);
            }
        }
    }

    proptest! {
        #[test]
        fn round_trip(bytes in proptest::collection::vec(0_u8..8, 0..500)) {
            assert_round_trip(&bytes);
        }

        #[test]
        fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..500)) {
            for codec in ALL {
                codec.decompress(&bytes).ok();
            }
        }
    }
}
