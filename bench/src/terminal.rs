//! Output to standard output and standard error. Unprintable characters are escaped, because the text can come from a
//! broker or from its other clients.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use millrace_formats::text::escape::escape;

static IS_OUTPUT_RESERVED: AtomicBool = AtomicBool::new(false);

/// From now on, only [`print_output`] writes to standard output.
pub fn reserve_output() {
    IS_OUTPUT_RESERVED.store(true, Ordering::Relaxed);
}

/// Prints exactly one line, to standard error if standard output is reserved.
pub fn print_line(text: &str) {
    if IS_OUTPUT_RESERVED.load(Ordering::Relaxed) {
        writeln!(io::stderr().lock(), "{}", escape(text)).ok();
    } else {
        print_output(text);
    }
}

/// Prints exactly one line. Ignores a closed pipe: the result files contain everything.
pub fn print_output(text: &str) {
    writeln!(io::stdout().lock(), "{}", escape(text)).ok();
}

/// Further lines of the text are indented, so that they cannot pass for messages of their own.
pub fn print_error(text: &str) {
    let lines: Vec<_> = text.lines().map(escape).collect();
    writeln!(io::stderr().lock(), "{}", lines.join("\n    ")).ok();
}
