//! Decompresses Zstandard with a context that each thread keeps, since creating one costs a tenth of a small batch.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read};

use zstd::zstd_safe::{self, DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

/// The binary logarithm of the largest window that Kafka accepts.
const WINDOW_LOG_MAX: u32 = 27;
/// The size in bytes of the largest context that is kept. The default level has a window of 2 MiB.
const KEPT_BYTES_MAX: usize = 3 * 1024 * 1024;
/// The flag of a frame header whose window is its whole content (RFC 8878, 3.1.1.1.1).
const SINGLE_SEGMENT: u8 = 1 << 5;
const FRAME_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const RLE_BLOCK: usize = 1;
const COMPRESSED_BLOCK: usize = 2;

thread_local! {
    static IDLE_CONTEXT: Cell<Option<Context>> = const { Cell::new(None) };
}

struct Context {
    decoder: DCtx<'static>,
    /// The largest window that it has served, in bytes.
    window: u64,
}

impl Context {
    /// libzstd keeps the buffer of a larger window, and would then accept references beyond the window of `frame`, which consumers refuse.
    fn for_frame(used: Option<Self>, frame: &[u8]) -> Option<Self> {
        let (window, is_whole_content) = match *frame {
            [_, _, _, _, flags, descriptor, ..] if flags & SINGLE_SEGMENT == 0 => {
                ((128 << (descriptor >> 3)) * u64::from(8 + (descriptor & 7)), false)
            }
            _ => (zstd_safe::get_frame_content_size(frame).ok().flatten().unwrap_or(0), true),
        };
        let mut context = match used {
            Some(used) if is_whole_content || used.window <= window => used,
            _ => Self { decoder: DCtx::try_create()?, window },
        };
        context.window = context.window.max(window);
        context.decoder.reset(ResetDirective::SessionOnly).ok()?;
        context.decoder.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).ok()?;
        Some(context)
    }
}

/// Reads from consecutive frames.
pub(super) struct ZstdReader<'a> {
    /// `None` if there was no memory for it, which makes reads fail.
    context: Option<Context>,
    input: InBuffer<'a>,
    is_at_frame_end: bool,
    is_strict: bool,
    /// The number of bytes that the current frame has yet to yield, if that is checked.
    content_left: Option<u64>,
}

impl<'a> ZstdReader<'a> {
    pub(super) fn new(compressed: &'a [u8]) -> Self {
        let context = Context::for_frame(IDLE_CONTEXT.take(), compressed);
        Self {
            context,
            input: InBuffer::around(compressed),
            is_at_frame_end: false,
            is_strict: false,
            content_left: None,
        }
    }

    /// librdkafka decompresses a batch at once, and libzstd checks more then than in a stream: it refuses compressed blocks without
    /// content, and compares the size of the content with the header also if the last block is empty.
    pub(super) fn strict(compressed: &'a [u8]) -> Option<Self> {
        let mut reader = Self::new(compressed);
        reader.is_strict = true;
        reader.check_frame(compressed)?;
        Some(reader)
    }

    /// Returns `None` if consumers would refuse the structure of the frame at the start of `frame`.
    fn check_frame(&mut self, frame: &[u8]) -> Option<()> {
        self.content_left = None;
        let Some(header) = frame.strip_prefix(&FRAME_MAGIC).filter(|_| self.is_strict) else {
            return Some(());
        };
        self.content_left = zstd_safe::get_frame_content_size(frame).ok()?;
        let (&flags, fields) = header.split_first()?;
        let is_single_segment = flags & SINGLE_SEGMENT != 0;
        let dictionary_bytes = [0, 1, 2, 4][usize::from(flags & 3)];
        let size_bytes = [usize::from(is_single_segment), 2, 4, 8][usize::from(flags >> 6)];
        let mut blocks =
            fields.get(usize::from(!is_single_segment) + dictionary_bytes + size_bytes..)?;
        loop {
            let (&[low, middle, high], rest) = blocks.split_first_chunk::<3>()?;
            let block = u32::from_le_bytes([low, middle, high, 0]) as usize;
            let (is_last, kind, size) = (block & 1 != 0, (block >> 1) & 3, block >> 3);
            if kind == COMPRESSED_BLOCK && size == 0 {
                return None;
            }
            if is_last {
                return Some(());
            }
            blocks = rest.get(if kind == RLE_BLOCK { 1 } else { size }..)?;
        }
    }
}

impl Read for ZstdReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut output = OutBuffer::around(out);
        while output.pos() == 0 && output.capacity() > 0 {
            let is_exhausted = self.input.pos() == self.input.src.len();
            if is_exhausted && self.is_at_frame_end {
                break;
            }
            if self.is_at_frame_end {
                let frame = &self.input.src[self.input.pos()..];
                self.check_frame(frame).ok_or(ErrorKind::InvalidData)?;
                self.context = Context::for_frame(self.context.take(), frame);
            }
            let context = self.context.as_mut().ok_or(ErrorKind::OutOfMemory)?;
            let wanted = context.decoder.decompress_stream(&mut output, &mut self.input);
            self.is_at_frame_end = wanted.map_err(|_| ErrorKind::InvalidData)? == 0;
            if let Some(left) = &mut self.content_left {
                let rest = left.checked_sub(output.pos() as u64);
                let rest = rest.filter(|&rest| rest == 0 || !self.is_at_frame_end);
                *left = rest.ok_or(ErrorKind::InvalidData)?;
            }
            if is_exhausted && !self.is_at_frame_end && output.pos() == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(output.pos())
    }
}

impl Drop for ZstdReader<'_> {
    fn drop(&mut self) {
        let is_small = |context: &Context| context.decoder.sizeof() <= KEPT_BYTES_MAX;
        IDLE_CONTEXT.set(self.context.take().filter(is_small));
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn frame(plain: &[u8], window_log: u32) -> Vec<u8> {
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(window_log).unwrap();
        encoder.write_all(plain).unwrap();
        encoder.finish().unwrap()
    }

    fn read_all(compressed: &[u8]) -> Option<Vec<u8>> {
        let mut plain = Vec::new();
        ZstdReader::new(compressed).read_to_end(&mut plain).ok().map(|_| plain)
    }

    #[test]
    fn reused_context_reads_like_a_new_one_whatever_came_before() {
        let text = b"some text, some more text".repeat(20);
        let intact = frame(&text, 21).repeat(2);
        for length in 0..=intact.len() {
            let mut flipped = intact.clone();
            flipped[length % intact.len()] ^= 0x40;
            for bytes in [&intact[..length], &flipped] {
                let expected = zstd::decode_all(bytes).ok();
                assert_eq!(read_all(bytes), expected, "{length}");
            }
            ZstdReader::new(&intact).read_exact(&mut [0; 3]).unwrap();
            assert_eq!(read_all(&intact), Some(text.repeat(2)));
        }
    }

    #[test]
    fn reference_beyond_the_window_is_refused_after_a_frame_with_a_larger_one() {
        let numbers: Vec<u8> = (0..5_000_u32).flat_map(|at| at.pow(2).to_be_bytes()).collect();
        let plain = [&numbers[..], &vec![0; 800_000], &numbers[..]].concat();
        let intact = frame(&plain, 21);
        let mut narrowed = intact.clone();
        narrowed[5] = (17 - 10) << 3;
        assert!(zstd::decode_all(&narrowed[..]).is_err());
        for before in [intact, zstd::bulk::compress(&plain, 3).unwrap()] {
            assert!(read_all(&before).as_ref() == Some(&plain));
            assert!(read_all(&narrowed).is_none());
            assert!(read_all(&before).as_ref() == Some(&plain));
            assert!(
                read_all(&[zstd::bulk::compress(b"a", 1).unwrap(), narrowed.clone()].concat())
                    .is_none()
            );
        }
    }

    #[test]
    fn large_windows_are_not_kept_and_larger_ones_than_kafkas_are_refused() {
        for (window_log, is_kept) in [(21, true), (WINDOW_LOG_MAX, false)] {
            assert_eq!(read_all(&frame(b"text", window_log)), Some(b"text".to_vec()));
            assert_eq!(IDLE_CONTEXT.take().is_some(), is_kept);
        }
        let mut too_large = frame(b"text", WINDOW_LOG_MAX);
        too_large[5] += 1 << 3;
        assert_eq!(read_all(&too_large), None);
    }
}
