//! Reads the LZ4 frame of a produced batch.
//!
//! `lz4_flex` refuses the matches at distance 0 that liblz4 lets pass and Go does not. But it accepts a missing end mark, bytes after
//! the frame, and blocks that end too soon after their last match, so these are checked here.

use std::io::{self, BufRead, ErrorKind, Read};

use lz4_flex::frame::FrameDecoder;

const CONTENT_SIZE_FLAG: u8 = 1 << 3;
/// The flag in the size of a block that is not compressed.
const STORED_FLAG: u32 = 1 << 31;
const MATCH_BYTES_MIN: usize = 4;
/// A block with a match has to end with this many literals.
const LAST_LITERALS_MIN: usize = 5;
/// The last match has to start this many bytes before the end of liblz4's buffer, which has the size of the largest block.
const LAST_MATCH_MARGIN: usize = 12;
/// The size of liblz4's buffer does not affect its verdict if this many bytes of it stay free.
const SPARE_BYTES: usize = 256;

/// Reads a single, complete frame that nothing follows.
pub(super) struct StrictLz4Reader<'a> {
    decoder: FrameDecoder<&'a [u8]>,
    /// The input from the next block on; `None` after the end mark.
    rest: Option<&'a [u8]>,
    block_bytes_max: usize,
    /// The decompressed bytes of the current block that have not been read.
    unread: usize,
    /// Java takes an empty block for the end of the data, and others skip it.
    has_empty_block: bool,
}

impl<'a> StrictLz4Reader<'a> {
    /// Takes a decoder that has not been used. Returns `None` if the header is incomplete.
    pub(super) fn new(decoder: FrameDecoder<&'a [u8]>) -> Option<Self> {
        let frame = *decoder.get_ref();
        let (&[_, _, _, _, flags, sizes, _], rest) = frame.split_first_chunk::<7>()?;
        let rest = Some(rest.get(if flags & CONTENT_SIZE_FLAG == 0 { 0 } else { 8 }..)?);
        let block_bytes_max = 256 << (2 * ((sizes >> 4) & 7));
        Some(Self { decoder, rest, block_bytes_max, unread: 0, has_empty_block: false })
    }

    /// Decompresses the block at the start of `rest`. Returns `None` if it is invalid.
    fn next_block(&mut self, rest: &[u8]) -> Option<()> {
        let (size, rest) = rest.split_first_chunk()?;
        let size = u32::from_le_bytes(*size);
        let block = rest.get(..(size & !STORED_FLAG) as usize)?;
        let plain = self.decoder.fill_buf().ok()?;
        if plain.is_empty() {
            self.has_empty_block = true;
        } else if self.has_empty_block {
            return None;
        } else if size & STORED_FLAG == 0 && may_end_too_soon(block, plain, self.block_bytes_max) {
            // A frame can have very many small blocks, and a buffer of the largest size for each would take seconds.
            let buffer_bytes = self.block_bytes_max.min(plain.len() + SPARE_BYTES);
            lz4::block::decompress(block, i32::try_from(buffer_bytes).ok()).ok()?;
        }
        self.unread = plain.len();
        let rest = *self.decoder.get_ref();
        self.rest = (size != 0).then_some(rest);
        (size != 0 || rest.is_empty()).then_some(())
    }
}

impl Read for StrictLz4Reader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.unread == 0 {
            let Some(rest) = self.rest else { return Ok(0) };
            self.next_block(rest).ok_or(ErrorKind::InvalidData)?;
        }
        let count = self.decoder.read(out)?;
        self.unread -= count;
        Ok(count)
    }
}

/// Whether liblz4 might refuse the end of `block`, which decompresses to `plain`. It is true for few valid blocks, so that few have to be
/// decompressed twice.
///
/// A block cannot be parsed backwards, so this tries each number of last literals that could be too small. They follow a token, which
/// follows the distance of the last match and, if that is long, further bytes of its length.
fn may_end_too_soon(block: &[u8], plain: &[u8], block_bytes_max: usize) -> bool {
    (0..LAST_MATCH_MARGIN - MATCH_BYTES_MIN).any(|literals| {
        let before = &block[..block.len().saturating_sub(literals)];
        let matched = &plain[..plain.len().saturating_sub(literals)];
        let &[.., first, second, third, token] = before else { return false };
        if usize::from(token >> 4) != literals {
            return false;
        }
        if literals < LAST_LITERALS_MIN {
            return second == u8::MAX
                || ends_with_match(matched, [second, third])
                || ends_with_match(matched, [first, second]);
        }
        // Only a match of 4 to 6 bytes can start too late. Its token or its last literal comes before its distance.
        let mut last_literals = matched.iter().rev().skip(MATCH_BYTES_MIN).take(3);
        matched.len() + LAST_MATCH_MARGIN > block_bytes_max + MATCH_BYTES_MIN
            && (first < 3 || last_literals.any(|&literal| literal == first))
    })
}

fn ends_with_match(plain: &[u8], distance: [u8; 2]) -> bool {
    let source = &plain[..plain.len().saturating_sub(usize::from(u16::from_le_bytes(distance)))];
    source.last_chunk::<MATCH_BYTES_MIN>().is_some_and(|bytes| plain.ends_with(bytes))
}
