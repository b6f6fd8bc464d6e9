//! Makes text from clients, brokers and files safe to show.
//!
//! A client id or a group name can contain line breaks that forge log lines, escape sequences that control a terminal, and
//! characters that reverse or hide the text around them. Each program escapes at the place where it writes a line.

use std::borrow::Cow;

/// Whether `c` is a space other than U+0020, such as the no-break space.
#[must_use]
pub const fn is_unusual_space(c: char) -> bool {
    matches!(
        c,
        '\u{a0}' | '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{205f}' | '\u{3000}'
    )
}

/// Whether `c` has no width, such as a soft hyphen, a byte order mark, or a character that changes the direction of text.
#[must_use]
pub const fn is_zero_width(c: char) -> bool {
    matches!(
        c,
        '\u{ad}'
            | '\u{61c}'
            | '\u{180e}'
            | '\u{200b}'..='\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{feff}'
            | '\u{fff9}'..='\u{fffb}'
            | '\u{e0000}'..='\u{e007f}'
    )
}

/// Whether a reader cannot recognize `c`, or a terminal acts on it.
#[must_use]
pub fn is_unprintable(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}' | '\u{2029}')
        || is_unusual_space(c)
        || is_zero_width(c)
}

fn replace_unprintable(text: &str, push_escaped: impl Fn(char, &mut String)) -> Cow<'_, str> {
    // Without an early exit, the compiler checks many bytes at once.
    let is_plain = text.bytes().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~'));
    if is_plain || !text.contains(is_unprintable) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unprintable(c) {
            push_escaped(c, &mut escaped);
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// Returns `text` as a single line, with unprintable characters written as `\n` or `\u{1b}`.
///
/// Backslashes are kept, so escaping a text twice gives the same result as escaping it once.
#[must_use]
pub fn escape(text: &str) -> Cow<'_, str> {
    replace_unprintable(text, |c, escaped| escaped.extend(c.escape_default()))
}

/// Like [`escape`], but in the notation of JSON and of Java's properties files: `\u001b`.
#[must_use]
pub fn escape_utf16(text: &str) -> Cow<'_, str> {
    replace_unprintable(text, |c, escaped| {
        escaped.extend(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unprintable_characters_are_escaped() {
        for (text, shown, in_json) in [
            ("a\r\nb\t", r"a\r\nb\t", r"a\u000d\u000ab\u0009"),
            ("\x1b[2J\x7f\u{9b}", r"\u{1b}[2J\u{7f}\u{9b}", r"\u001b[2J\u007f\u009b"),
            ("\u{202e}\u{2028}\u{a0}", r"\u{202e}\u{2028}\u{a0}", r"\u202e\u2028\u00a0"),
            ("\u{e0041}", r"\u{e0041}", r"\udb40\udc41"),
        ] {
            assert_eq!(escape(text), shown);
            assert_eq!(escape(shown), shown);
            assert_eq!(escape_utf16(text), in_json);
        }
        let printable = r#"größer 注文 😀 "a\b" 5 µs"#;
        assert_eq!(escape(printable), printable);
        assert_eq!(escape_utf16(printable), printable);
    }
}
