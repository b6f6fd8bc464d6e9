//! Splits standard input into lines. A thread reads it, so that a signal ends the wait for input.

use std::io::{self, Read};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use bytes::Bytes;

use crate::commands::signals::is_interrupted;

const CHUNK_BYTES: usize = 64 * 1024;
/// How many chunks are read ahead, and are sent together.
const CHUNKS_MAX: usize = 16;
/// No further chunk is added to this many lines.
const LINES_MAX: usize = 16 * 1024;
const INTERRUPT_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Line {
    /// Without its end.
    Complete(Bytes),
    /// Only the number of bytes is kept.
    TooLong(usize),
}

/// As in Java, a line ends with `\n`, `\r` or both.
#[derive(Default)]
struct LineSplitter {
    bytes_max: usize,
    pending: Vec<u8>,
    /// The length of the current line, of which `pending` may be only the start.
    length: usize,
    is_after_return: bool,
}

impl LineSplitter {
    fn push(&mut self, chunk: &[u8], lines: &mut Vec<Line>) {
        for piece in chunk.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
            let is_after_return =
                std::mem::replace(&mut self.is_after_return, piece.ends_with(b"\r"));
            if is_after_return && piece == b"\n" {
                continue;
            }
            let ended = piece.strip_suffix(b"\n").or(piece.strip_suffix(b"\r"));
            let text = ended.unwrap_or(piece);
            self.length = self.length.saturating_add(text.len());
            if self.length <= self.bytes_max {
                self.pending.extend_from_slice(text);
            }
            if ended.is_some() {
                lines.push(self.take_line());
            }
        }
    }

    fn take_line(&mut self) -> Line {
        let (bytes, length) = (std::mem::take(&mut self.pending), std::mem::take(&mut self.length));
        if length > self.bytes_max { Line::TooLong(length) } else { Line::Complete(bytes.into()) }
    }

    /// The last line, if it has no end.
    fn finish(&mut self) -> Option<Line> {
        (self.length > 0).then(|| self.take_line())
    }
}

pub(super) struct InputLines {
    chunks: Receiver<io::Result<Vec<u8>>>,
    splitter: LineSplitter,
}

impl InputLines {
    pub(super) fn start(bytes_max: usize) -> io::Result<Self> {
        let (sender, chunks) = sync_channel(CHUNKS_MAX);
        std::thread::Builder::new().spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let chunk = match io::stdin().read(&mut buffer) {
                    Ok(0) => return,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    read => read.map(|length| buffer[..length].to_vec()),
                };
                let has_failed = chunk.is_err();
                if sender.send(chunk).is_err() || has_failed {
                    return;
                }
            }
        })?;
        Ok(Self { chunks, splitter: LineSplitter { bytes_max, ..Default::default() } })
    }

    /// Waits for a line, and returns it with those that have arrived, too. Returns `None` at the end or after a signal.
    pub(super) fn receive(&mut self) -> io::Result<Option<Vec<Line>>> {
        let mut lines = Vec::new();
        while lines.is_empty() {
            match self.chunks.recv_timeout(INTERRUPT_POLL_INTERVAL) {
                Ok(chunk) => self.splitter.push(&chunk?, &mut lines),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    return Ok(self.splitter.finish().map(|last| vec![last]));
                }
            }
            if lines.is_empty() && is_interrupted() {
                return Ok(None);
            }
        }
        for _ in 1..CHUNKS_MAX {
            let Some(chunk) =
                (lines.len() < LINES_MAX).then(|| self.chunks.try_recv().ok()).flatten()
            else {
                break;
            };
            self.splitter.push(&chunk?, &mut lines);
        }
        Ok(Some(lines))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_do_not_depend_on_the_size_of_chunks() {
        let input = b"a\r\n\n\xffb\r\rtoo long\nlast";
        let line = |bytes| Line::Complete(Bytes::from_static(bytes));
        for size in 1..=input.len() {
            let (mut splitter, mut lines) =
                (LineSplitter { bytes_max: 4, ..Default::default() }, Vec::new());
            input.chunks(size).for_each(|chunk| splitter.push(chunk, &mut lines));
            lines.extend(splitter.finish());
            assert_eq!(
                lines,
                [line(b"a"), line(b""), line(b"\xffb"), line(b""), Line::TooLong(8), line(b"last")]
            );
        }
    }
}
