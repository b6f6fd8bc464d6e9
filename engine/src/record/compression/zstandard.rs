//! Decompresses Zstandard with a context that each thread keeps, since creating one costs a tenth of a small batch.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read};

use zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

/// The binary logarithm of the largest window that Kafka accepts.
const WINDOW_LOG_MAX: u32 = 27;
/// The size in bytes of the largest context that is kept. The default level has a window of 2 MiB.
const KEPT_BYTES_MAX: usize = 3 * 1024 * 1024;

thread_local! {
    static IDLE_CONTEXT: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

/// Reads from consecutive frames.
pub(super) struct ZstdReader<'a> {
    /// `None` if there was no memory for it, which makes reads fail.
    context: Option<DCtx<'static>>,
    input: InBuffer<'a>,
    is_at_frame_end: bool,
}

impl<'a> ZstdReader<'a> {
    pub(super) fn new(compressed: &'a [u8]) -> Self {
        Self { context: context(), input: InBuffer::around(compressed), is_at_frame_end: false }
    }
}

fn context() -> Option<DCtx<'static>> {
    let mut context = IDLE_CONTEXT.take().or_else(DCtx::try_create)?;
    context.reset(ResetDirective::SessionOnly).ok()?;
    context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).ok()?;
    Some(context)
}

impl Read for ZstdReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let context = self.context.as_mut().ok_or(ErrorKind::OutOfMemory)?;
        let mut output = OutBuffer::around(out);
        while output.pos() == 0 && output.capacity() > 0 {
            let is_exhausted = self.input.pos() == self.input.src.len();
            if is_exhausted && self.is_at_frame_end {
                break;
            }
            let wanted = context.decompress_stream(&mut output, &mut self.input);
            self.is_at_frame_end = wanted.map_err(|_| ErrorKind::InvalidData)? == 0;
            if is_exhausted && !self.is_at_frame_end && output.pos() == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(output.pos())
    }
}

impl Drop for ZstdReader<'_> {
    fn drop(&mut self) {
        IDLE_CONTEXT.set(self.context.take().filter(|context| context.sizeof() <= KEPT_BYTES_MAX));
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
