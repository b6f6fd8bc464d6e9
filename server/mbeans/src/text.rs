//! The parts of a line in Prometheus' text format.

use std::fmt::{self, Display};

use millrace_formats::text::escape::is_unprintable;

/// Appends labels in braces, unless there are none.
pub fn push_labels(text: &mut String, labels: &[(&str, &dyn Display)]) {
    for (index, (name, value)) in labels.iter().enumerate() {
        text.push(if index == 0 { '{' } else { ',' });
        text.push_str(name);
        text.push_str("=\"");
        write_text(&mut Escaped(text), value);
        text.push('"');
    }
    if !labels.is_empty() {
        text.push('}');
    }
}

/// Appends the value of a sample, and ends the line.
pub fn push_value(text: &mut String, value: &dyn Display) {
    text.push(' ');
    write_text(text, value);
    text.push('\n');
}

/// Escapes the characters that end a label. The format has no notation for other unprintable characters, so the label's value
/// has them as `\u{1b}`.
struct Escaped<'t>(&'t mut String);

impl fmt::Write for Escaped<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if text.bytes().all(|byte| matches!(byte, b'#'..=b'[' | b']'..=b'~')) {
            self.0.push_str(text);
            return Ok(());
        }
        for (at, c) in text.char_indices() {
            match c {
                // Prometheus rejects duplicate series, so a name that looks like an escaped one needs a label of its own.
                '\\' if text[at..].starts_with(r"\u{") => self.0.push_str(r"\\u{5c}"),
                '\\' => self.0.push_str(r"\\"),
                '"' => self.0.push_str("\\\""),
                '\n' => self.0.push_str(r"\n"),
                _ if is_unprintable(c) => write!(self.0, "\\{}", c.escape_unicode())?,
                _ => self.0.push(c),
            }
        }
        Ok(())
    }
}

fn write_text(target: &mut impl fmt::Write, value: &dyn Display) {
    write!(target, "{value}").expect("writing to a string cannot fail");
}
