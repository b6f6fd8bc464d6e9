//! Output that stays text, whatever the names and the contents of the inspected files are.

use std::fmt;
use std::io::{self, Write};

use millrace_formats::text::escape::escape;

/// Escapes unprintable characters. Each `writeln!` produces exactly one line.
pub struct EscapedLines<W>(pub W);

impl<W: Write> Write for EscapedLines<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        let (line, end) = text.strip_suffix('\n').map_or((&*text, ""), |line| (line, "\n"));
        write!(self.0, "{}{end}", escape(line))?;
        Ok(bytes.len())
    }

    /// Formats the whole line first, because a line break at the end of an argument is not the end of the line.
    fn write_fmt(&mut self, arguments: fmt::Arguments<'_>) -> io::Result<()> {
        self.write_all(arguments.to_string().as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
