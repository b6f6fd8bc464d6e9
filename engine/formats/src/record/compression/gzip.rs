//! Decompresses gzip. libdeflate is much faster than a streaming decoder, but needs room for the whole output. It also accepts Huffman
//! codes that zlib refuses, so produced batches that may have those are read with a port of zlib.

use std::io::{self, Cursor, ErrorKind, Read};

use flate2::bufread::GzDecoder;
use zlib_rs::{Inflate, InflateFlush, Status};

use super::deflate_header::is_one_regular_block;

/// The size of a header without optional fields.
const HEADER_BYTES: usize = 10;
const MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The magic and the only compression method, with which every member starts.
const MEMBER_START: [u8; 3] = [MAGIC[0], MAGIC[1], 8];
/// The largest output in bytes that is decompressed at once.
const WHOLE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The maximum compression ratio of DEFLATE.
const GROWTH_MAX: usize = 1032;
/// Makes zlib expect a gzip header and the largest window.
const GZIP_WINDOW_BITS: u8 = 16 + 15;
/// The longest file name or comment that Go accepts in a header, in bytes.
const HEADER_TEXT_BYTES_MAX: usize = 511;

/// Reads a single member that nothing follows. librdkafka ignores further members, and Go refuses other bytes.
pub(super) struct StrictGzipReader<'a> {
    inflate: Box<Inflate>,
    rest: &'a [u8],
    is_finished: bool,
}

impl<'a> StrictGzipReader<'a> {
    /// Returns `None` if the header is invalid.
    pub(super) fn new(compressed: &'a [u8]) -> Option<Self> {
        let flags = *compressed.strip_prefix(&MEMBER_START)?.first()?;
        if flags != 0 {
            let decoder = GzDecoder::new(compressed);
            let header = decoder.header()?;
            let mut texts = header.filename().into_iter().chain(header.comment());
            if texts.any(|text| text.len() > HEADER_TEXT_BYTES_MAX) {
                return None;
            }
        }
        let inflate = Box::new(Inflate::new(true, GZIP_WINDOW_BITS));
        Some(Self { inflate, rest: compressed, is_finished: false })
    }
}

impl Read for StrictGzipReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.is_finished || out.is_empty() {
            return Ok(0);
        }
        let (taken, written) = (self.inflate.total_in(), self.inflate.total_out());
        let status = self.inflate.decompress(self.rest, out, InflateFlush::NoFlush);
        self.is_finished = status.map_err(|_| ErrorKind::InvalidData)? == Status::StreamEnd;
        self.rest = self.rest.get((self.inflate.total_in() - taken) as usize..).unwrap_or_default();
        let count = (self.inflate.total_out() - written) as usize;
        // zlib returns without output only at the end of the member or of its input.
        let is_valid = if self.is_finished { self.rest.is_empty() } else { count > 0 };
        if is_valid { Ok(count) } else { Err(ErrorKind::InvalidData.into()) }
    }
}

/// Reads from consecutive gzip members. Like Java, it ignores anything else after the last one.
pub(super) enum GzipReader<'a> {
    Whole(Cursor<Vec<u8>>),
    Stream(Box<GzDecoder<&'a [u8]>>),
}

impl<'a> GzipReader<'a> {
    pub(super) fn new(compressed: &'a [u8]) -> Self {
        match decompress_single_member(compressed) {
            Some(plain) => Self::Whole(Cursor::new(plain)),
            None => Self::Stream(Box::new(GzDecoder::new(compressed))),
        }
    }

    /// Returns `None` unless [`StrictGzipReader`] would read the same. That can be shown for the small batches of clients that use zlib.
    pub(super) fn uncontested(compressed: &[u8]) -> Option<Self> {
        let stream =
            compressed.get(HEADER_BYTES..).filter(|stream| is_one_regular_block(stream))?;
        let (before, size) = stream.split_last_chunk::<4>()?;
        // libdeflate ignores what follows the member. That ends with its size, which therefore must not occur earlier.
        if memchr::memmem::find(stream, size) != Some(before.len()) {
            return None;
        }
        decompress_single_member(compressed).map(|plain| Self::Whole(Cursor::new(plain)))
    }
}

impl Read for GzipReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Whole(plain) => plain.read(out),
            Self::Stream(decoder) => loop {
                let count = decoder.read(out)?;
                let rest = *decoder.get_ref();
                if count > 0 || out.is_empty() || !rest.starts_with(&MAGIC) {
                    return Ok(count);
                }
                **decoder = GzDecoder::new(rest);
            },
        }
    }
}

/// Decompresses what clients usually send: one member without optional header fields. Returns `None` for anything else,
/// valid or not, because libdeflate stops after the first member and does not verify the checksum of a header.
fn decompress_single_member(compressed: &[u8]) -> Option<Vec<u8>> {
    let (&flags, rest) = compressed.strip_prefix(&MEMBER_START)?.split_first()?;
    let size = u32::from_le_bytes(*rest.last_chunk()?) as usize;
    let size_max = WHOLE_BYTES_MAX.min(rest.len().saturating_mul(GROWTH_MAX));
    if flags != 0 || size > size_max || memchr::memmem::find(rest, &MEMBER_START).is_some() {
        return None;
    }
    let mut plain = vec![0; size];
    let written = libdeflater::Decompressor::new().gzip_decompress(compressed, &mut plain).ok()?;
    (written == size).then_some(plain)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{Compression, GzBuilder};

    use super::*;

    fn member(builder: GzBuilder, plain: &[u8]) -> Vec<u8> {
        let mut encoder = builder.write(Vec::new(), Compression::default());
        encoder.write_all(plain).unwrap();
        encoder.finish().unwrap()
    }

    fn read_all(mut reader: impl Read) -> Option<Vec<u8>> {
        let mut plain = Vec::new();
        reader.read_to_end(&mut plain).ok().map(|_| plain)
    }

    #[test]
    fn only_a_small_single_member_is_decompressed_at_once() {
        let text = b"some text, some text".as_slice();
        let one = member(GzBuilder::new(), text);
        let large = vec![7; WHOLE_BYTES_MAX + 1];
        for (compressed, plain, is_whole) in [
            (one.clone(), text.to_vec(), true),
            (one.repeat(2), text.repeat(2), false),
            ([&one[..], b"padding"].concat(), text.to_vec(), false),
            (member(GzBuilder::new().filename("a"), text), text.to_vec(), false),
            (member(GzBuilder::new(), &large), large.clone(), false),
        ] {
            let reader = GzipReader::new(&compressed);
            assert_eq!(matches!(reader, GzipReader::Whole(_)), is_whole);
            assert_eq!(read_all(reader), Some(plain));
        }
    }

    #[test]
    fn all_decoders_agree_on_truncated_members_and_flipped_bits() {
        let text: Vec<u8> =
            (0..600_u32).flat_map(|n| (n * n % 97).to_string().into_bytes()).collect();
        let intact = member(GzBuilder::new(), &text);
        let truncated = (0..intact.len()).map(|length| intact[..length].to_vec());
        let flipped = (0..intact.len() * 8).map(|bit| {
            let mut changed = intact.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            changed
        });
        let extended = (1..12).map(|count| [&intact, &intact[intact.len() - count..]].concat());
        assert_eq!(GzipReader::uncontested(&intact).and_then(read_all), Some(text));
        for bytes in truncated.chain(flipped).chain(extended) {
            if let Some(reader) = GzipReader::uncontested(&bytes) {
                assert_eq!(read_all(reader), StrictGzipReader::new(&bytes).and_then(read_all));
            }
            assert_eq!(read_all(GzipReader::new(&bytes)), read_all(GzDecoder::new(&bytes[..])));
        }
    }
}
