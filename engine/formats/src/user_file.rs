//! Reads the text files that people write or copy, whichever editor or shell has saved them.
//!
//! The broker and `millrace-bench` read all such files through this module. Its result has no byte order mark, and its lines end
//! with `\n`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::text::escape::{is_unusual_space, is_zero_width};
use encoding_rs::{UTF_16BE, UTF_16LE, WINDOWS_1252};

/// What a file contains. It determines the maximum size, and the encoding of a file that is not Unicode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileFormat {
    /// Java's properties format. The encoding is ISO 8859-1, with which Kafka reads it, so a path names the same directory.
    Properties,
    /// A workload or a scenario. The encoding is Windows-1252, which has all printable characters of ISO 8859-1.
    Workload,
    /// A saved result. The encoding is Windows-1252.
    SavedResult,
}

impl FileFormat {
    const fn mebibytes_max(self) -> u64 {
        match self {
            Self::Properties | Self::Workload => 1,
            Self::SavedResult => 256,
        }
    }
}

/// A file cannot be read as text.
#[derive(Debug, thiserror::Error)]
pub enum UserFileError {
    /// The operating system cannot read it.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It exceeds this size in MiB.
    #[error("it is larger than {0} MiB: check that it is the right file")]
    TooLarge(u64),
    /// It begins in this encoding, but the rest is truncated or in another one.
    #[error(
        "it begins as {0}, but is truncated or continues in another encoding: save it as UTF-8"
    )]
    Malformed(&'static str),
    /// This line contains a zero byte.
    #[error(
        "line {0} contains a zero byte, so the file is binary or partly UTF-16: save it as plain text in UTF-8"
    )]
    Binary(usize),
}

/// An encoding with two or four bytes per code unit.
#[derive(Clone, Copy)]
enum WideEncoding {
    Utf32Le,
    Utf32Be,
    Utf16Le,
    Utf16Be,
}

impl WideEncoding {
    /// UTF-32 is first, because its little-endian byte order mark begins with that of UTF-16.
    const ALL: [Self; 4] = [Self::Utf32Le, Self::Utf32Be, Self::Utf16Le, Self::Utf16Be];

    const fn name(self) -> &'static str {
        match self {
            Self::Utf32Le | Self::Utf32Be => "UTF-32",
            Self::Utf16Le | Self::Utf16Be => "UTF-16",
        }
    }

    const fn byte_order_mark(self) -> &'static [u8] {
        match self {
            Self::Utf32Le => b"\xff\xfe\0\0",
            Self::Utf32Be => b"\0\0\xfe\xff",
            Self::Utf16Le => b"\xff\xfe",
            Self::Utf16Be => b"\xfe\xff",
        }
    }

    fn decode(self, bytes: &[u8]) -> Option<String> {
        let utf32 = |code_point: fn([u8; 4]) -> u32| {
            let (units, []) = bytes.as_chunks::<4>() else { return None };
            units.iter().map(|unit| char::from_u32(code_point(*unit))).collect()
        };
        let encoding = match self {
            Self::Utf32Le => return utf32(u32::from_le_bytes),
            Self::Utf32Be => return utf32(u32::from_be_bytes),
            Self::Utf16Le => UTF_16LE,
            Self::Utf16Be => UTF_16BE,
        };
        // A line that `echo >>` has appended would be read as Chinese characters, and its setting would be lost.
        let tail = bytes.rsplit(|byte| *byte == 0).next().unwrap_or_default();
        if tail.len() > 2 && tail.ends_with(b"\n") {
            return None;
        }
        encoding.decode_without_bom_handling_and_without_replacement(bytes).map(String::from)
    }
}

/// Reads a file, which may also be a pipe.
///
/// # Errors
/// If it cannot be read, is too large for its format, or is not text.
pub fn read(path: &Path, format: FileFormat) -> Result<String, UserFileError> {
    let bytes_max = format.mebibytes_max() << 20;
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(UserFileError::TooLarge(format.mebibytes_max()));
    }
    decode(&bytes, format)
}

/// Decodes UTF-8, UTF-16 and UTF-32 with or without a byte order mark, and otherwise the encoding of the format.
///
/// # Errors
/// If the bytes are not text.
pub fn decode(bytes: &[u8], format: FileFormat) -> Result<String, UserFileError> {
    let marked = WideEncoding::ALL
        .into_iter()
        .find_map(|encoding| Some((encoding, bytes.strip_prefix(encoding.byte_order_mark())?)));
    let text = match marked {
        Some((encoding, rest)) => {
            encoding.decode(rest).ok_or(UserFileError::Malformed(encoding.name()))?
        }
        None => decode_unmarked_wide(bytes).unwrap_or_else(|| decode_narrow(bytes, format)),
    };
    // `copy a + b` on Windows ends a file with Ctrl-Z.
    let text = text.trim_end_matches('\x1a').replace("\r\n", "\n").replace('\r', "\n");
    match text.split('\n').position(|line| line.contains('\0')) {
        Some(index) => Err(UserFileError::Binary(index + 1)),
        None => Ok(text),
    }
}

/// Recognizes a wide encoding by its ASCII characters, which contain zero bytes and make up much of every format.
fn decode_unmarked_wide(bytes: &[u8]) -> Option<String> {
    if !bytes.contains(&0) {
        return None;
    }
    let ascii = |text: &String| text.bytes().filter(u8::is_ascii).count();
    let decoded = WideEncoding::ALL.into_iter().filter_map(|encoding| encoding.decode(bytes));
    let best = decoded.filter(|text| !text.contains('\0')).max_by_key(ascii)?;
    (ascii(&best) * 2 > best.chars().count()).then_some(best)
}

fn decode_narrow(bytes: &[u8], format: FileFormat) -> String {
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    match (str::from_utf8(bytes), format) {
        (Ok(text), _) => text.to_owned(),
        (Err(_), FileFormat::Properties) => encoding_rs::mem::decode_latin1(bytes).into_owned(),
        (Err(_), _) => WINDOWS_1252.decode_without_bom_handling(bytes).0.into_owned(),
    }
}

/// Returns the text as it looks in an editor, with plain spaces and without characters that have no width. Text that is copied
/// from a web page or a chat often has both.
#[must_use]
pub fn visible_text(text: &str) -> String {
    let visible = text.chars().filter(|c| !is_zero_width(*c));
    visible.map(|c| if is_unusual_space(c) { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encodings(text: &str) -> [Vec<u8>; 5] {
        [
            text.as_bytes().to_vec(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
            text.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
        ]
    }

    #[test]
    fn every_unicode_encoding_and_line_end_gives_the_same_text() {
        for text in ["", "a=1", "# 一番 😀\nlog.dirs=/größe\n", "# 注文\n\na=注文\n"] {
            for (mark, line_end) in [("", "\n"), ("", "\r"), ("\u{feff}", "\r\n"), ("", "\r\n")] {
                for bytes in encodings(&format!("{mark}{}", text.replace('\n', line_end))) {
                    let decoded = decode(&bytes, FileFormat::Properties);
                    assert_eq!(decoded.ok().as_deref(), Some(text), "{bytes:x?}");
                }
            }
        }
    }

    #[test]
    fn other_files_are_read_in_the_encoding_of_their_format() {
        let bytes = b"a=\xe4\x80\r\n\x1a";
        assert_eq!(decode(bytes, FileFormat::Properties).unwrap(), "a=ä\u{80}\n");
        assert_eq!(decode(bytes, FileFormat::Workload).unwrap(), "a=ä€\n");
    }

    #[test]
    fn binary_truncated_and_mixed_files_are_refused() {
        let [_, utf16, _, utf32, _] = encodings("\u{feff}a=1\r\n");
        for (bytes, reason) in [
            (b"PK\x03\x04\x14\0\0\0\x08\0".to_vec(), "line 1 contains a zero byte"),
            (vec![0; 4096], "line 1 contains a zero byte"),
            ([b"num.partitions=12\n", &utf16[2..]].concat(), "line 2 contains a zero byte"),
            ([&utf16[..], b"b=2\n"].concat(), "begins as UTF-16"),
            (utf16[..utf16.len() - 1].to_vec(), "begins as UTF-16"),
            (utf32[..utf32.len() - 2].to_vec(), "begins as UTF-32"),
        ] {
            let error = decode(&bytes, FileFormat::Properties).unwrap_err().to_string();
            assert!(error.contains(reason), "{bytes:x?}: {error}");
        }
        let endless = read(Path::new("/dev/zero"), FileFormat::Workload).unwrap_err();
        assert!(endless.to_string().contains("larger than 1 MiB"), "{endless}");
    }
}
