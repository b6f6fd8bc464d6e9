//! The string type of messages.

use bytes::Bytes;
use std::borrow::Borrow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

/// Text in a shared slice of bytes, which is cheap to clone.
///
/// A decoded `Str` keeps the whole received frame alive. Use [`Str::detached`] for texts that are
/// stored.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Str(Bytes);

impl Str {
    /// Refers to static text.
    #[must_use]
    pub const fn from_static(text: &'static str) -> Self {
        Self(Bytes::from_static(text.as_bytes()))
    }

    /// Refers to the text in `bytes`, or returns `None` if they are not UTF-8.
    #[must_use]
    pub fn from_utf8(bytes: &Bytes) -> Option<Self> {
        Self::from_owned_utf8(bytes.clone()).ok()
    }

    /// Returns the bytes if they are not UTF-8.
    #[inline]
    pub(super) fn from_owned_utf8(bytes: Bytes) -> Result<Self, Bytes> {
        if bytes.is_ascii() || str::from_utf8(&bytes).is_ok() {
            Ok(Self(bytes))
        } else {
            Err(bytes)
        }
    }

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        // Validated before, but validating again is cheap enough to avoid `unsafe`.
        str::from_utf8(&self.0).unwrap_or_default()
    }

    /// Copies the text, so that it does not keep the received frame alive.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// Returns the text as shared bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &Bytes {
        &self.0
    }
}

/// Passes the text in `bytes` to `push` piece by piece, with a replacement character (U+FFFD) for each malformed sequence.
///
/// The result is that of Java's decoder, so that clients see the same names as with Kafka. It differs from
/// [`String::from_utf8_lossy`] in encoded surrogates (`ED A0 80` to `ED BF BF`), for which Java inserts one character
/// instead of three.
fn replace_malformed(bytes: &[u8], mut push: impl FnMut(&str)) {
    // The number of bytes that can still belong to an encoded surrogate.
    let mut surrogate_left = 0;
    for chunk in bytes.utf8_chunks() {
        push(chunk.valid());
        match chunk.invalid() {
            [] => {}
            [0x80..=0xbf] if surrogate_left > 0 && chunk.valid().is_empty() => surrogate_left -= 1,
            malformed => {
                push("\u{fffd}");
                surrogate_left = if malformed == [0xed] { 2 } else { 0 };
            }
        }
    }
}

/// The length of the text that [`decode_lossy`] returns, in bytes. It is at most three times that of the input.
#[must_use]
pub fn lossy_len(bytes: &[u8]) -> usize {
    let mut length = 0;
    replace_malformed(bytes, |piece| length += piece.len());
    length
}

/// Decodes UTF-8 with a replacement character (U+FFFD) for each malformed sequence, like Java.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(lossy_len(bytes));
    replace_malformed(bytes, |piece| text.push_str(piece));
    text
}

impl Deref for Str {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl AsRef<str> for Str {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

/// Equal to the hash of `str`, which [`Borrow`] requires.
impl Hash for Str {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

/// The order and equality of UTF-8 bytes are those of the text, so a `&str` can be looked up in a
/// map of `Str`.
impl Borrow<str> for Str {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl From<&str> for Str {
    fn from(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<String> for Str {
    fn from(text: String) -> Self {
        Self(Bytes::from(text))
    }
}

impl From<&String> for Str {
    fn from(text: &String) -> Self {
        Self::from(text.as_str())
    }
}

impl From<Str> for String {
    fn from(text: Str) -> Self {
        text.as_str().to_owned()
    }
}

impl PartialEq<str> for Str {
    fn eq(&self, other: &str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl PartialEq<&str> for Str {
    fn eq(&self, other: &&str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl fmt::Display for Str {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.as_str(), f)
    }
}

impl fmt::Debug for Str {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected texts are those of `new String(bytes, UTF_8)` in Java.
    #[test]
    fn malformed_sequences_are_replaced_like_in_java() {
        for (bytes, expected) in [
            (&b"plain"[..], "plain"),
            ("größer ✓ 𝄞".as_bytes(), "größer ✓ 𝄞"),
            (b"caf\xe9", "caf\u{fffd}"),
            (b"caf\xe9 au lait", "caf\u{fffd} au lait"),
            (b"\xff\xfe\0\x01", "\u{fffd}\u{fffd}\0\x01"),
            // Continuation bytes without a first byte, and overlong encodings.
            (b"\x80\x80", "\u{fffd}\u{fffd}"),
            (b"\xc0\xaf", "\u{fffd}\u{fffd}"),
            (b"\xe0\x80\x80", "\u{fffd}\u{fffd}\u{fffd}"),
            // Truncated sequences are replaced as a whole.
            (b"\xe2\x9cx", "\u{fffd}x"),
            (b"\xf0\x9d\x84", "\u{fffd}"),
            (b"\xf0\x9d\x84x", "\u{fffd}x"),
            (b"\xf4\x90\x80\x80", "\u{fffd}\u{fffd}\u{fffd}\u{fffd}"),
            // Encoded surrogates are replaced as a whole, too.
            (b"\xed\xa0\x80", "\u{fffd}"),
            (b"\xed\xa0\x80\x80", "\u{fffd}\u{fffd}"),
            (b"\xed\xa0\x80\xed\xb0\x80", "\u{fffd}\u{fffd}"),
            (b"\xed\xa0", "\u{fffd}"),
            (b"\xed\xa0x\x80", "\u{fffd}x\u{fffd}"),
            (b"\xed\xed\xbfx", "\u{fffd}\u{fffd}x"),
        ] {
            assert_eq!(decode_lossy(bytes), expected, "{bytes:x?}");
            assert_eq!(lossy_len(bytes), expected.len(), "{bytes:x?}");
        }
    }
}
