//! Java reads properties files as ISO 8859-1, so a password with `ä` in a file in UTF-8 becomes one with `Ã¤`. That works as long as both
//! sides are Java. millrace reads such files as UTF-8, and has to work with Java and with other programs, so it knows both forms.

/// What Java reads where a file in UTF-8 has `text`.
#[must_use]
pub fn as_java_reads(text: &str) -> String {
    text.bytes().map(char::from).collect()
}

/// Reverses [`as_java_reads`]. Text that cannot be its result stays as it is.
pub(crate) fn as_written(text: &str) -> String {
    let written = encode(text).and_then(|bytes| String::from_utf8(bytes).ok());
    written.unwrap_or_else(|| text.to_owned())
}

/// The text in ISO 8859-1, if that has all its characters.
pub(crate) fn encode(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|c| u8::try_from(c).ok()).collect()
}
