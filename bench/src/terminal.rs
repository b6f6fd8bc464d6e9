//! Output to standard output and standard error. Unprintable characters are escaped, because the text can come from a
//! broker or from its other clients.

use std::io::{self, Write};

use millrace_engine::text::escape::escape;

/// Prints exactly one line. Ignores a closed pipe: the result files contain everything.
pub fn print_line(text: &str) {
    writeln!(io::stdout().lock(), "{}", escape(text)).ok();
}

/// Further lines of the text are indented, so that they cannot pass for messages of their own.
pub fn print_error(text: &str) {
    let lines: Vec<_> = text.lines().map(escape).collect();
    writeln!(io::stderr().lock(), "{}", lines.join("\n    ")).ok();
}
