//! The end mark, which tells the records of a recycled segment file from the old bytes after them.
//!
//! Old bytes can look like the next batch, and records can look like a mark. So marks are signed with a key that no client knows.

use std::hash::Hasher;
use std::ops::Range;

use millrace_formats::record::layout::{BATCH_LENGTH, HEADER_BYTES, PREFIX_BYTES};
use millrace_formats::types::Offset;
use siphasher::sip::SipHasher24;

/// The file in a partition's directory that has its [`MarkKey`].
pub const MARK_KEY: &str = "millrace-mark-key";
/// The size of a mark. It lies within one sector, so a power failure cannot tear it.
pub const MARK_BYTES: usize = 48;
const MAGIC: u64 = u64::from_be_bytes(*b"millrEND");

/// The secret of a partition's marks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkKey(pub u128);

impl MarkKey {
    /// The content of its file.
    #[must_use]
    pub fn to_text(self) -> String {
        format!("0\n{:032x}\n", self.0)
    }

    /// None if the content of the file is malformed.
    #[must_use]
    pub fn parse(content: &[u8]) -> Option<Self> {
        let digits = str::from_utf8(content).ok()?.strip_prefix("0\n")?.trim_end();
        u128::from_str_radix(digits, 16).ok().map(Self)
    }

    fn hasher(self) -> SipHasher24 {
        SipHasher24::new_with_key(&self.0.to_be_bytes())
    }
}

/// Describes the newest write to a file. The mark and that write reach the disk in any order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndMark {
    /// The batches before this position were flushed before the write began.
    pub flushed: u64,
    /// The position after the batches of the write.
    pub end: u64,
    /// The offset after them.
    pub end_offset: Offset,
    /// Their [`HeaderSignature`].
    pub headers: u64,
}

impl EndMark {
    /// The mark of a file that has no running write.
    #[must_use]
    pub const fn settled(end: u64) -> Self {
        Self { flushed: end, end, end_offset: -1, headers: 0 }
    }

    /// Whether the write has certainly completed, so that a wrong header in it is corrupt rather than old. That holds if its records
    /// were durable although the write-ahead log lacks them. `redo` are the positions of the segment in that log.
    pub fn was_flushed(
        self,
        redo: impl Iterator<Item = Range<u64>>,
        recovery_point: Option<Offset>,
    ) -> bool {
        match redo.filter(|range| range.end >= self.end).map(|range| range.start).min() {
            Some(start) => start >= self.end,
            None => recovery_point.is_some_and(|point| point >= self.end_offset),
        }
    }

    /// The bytes of the mark at this position of its file.
    #[must_use]
    pub fn encode(self, key: MarkKey, position: u64) -> [u8; MARK_BYTES] {
        let offset = self.end_offset.cast_unsigned();
        let mut words =
            [MAGIC, self.flushed, self.end, offset, self.headers, position].map(u64::to_be_bytes);
        words[5] = key.hasher().hash(words.as_flattened()).to_be_bytes();
        let mut bytes = [0; MARK_BYTES];
        bytes.copy_from_slice(words.as_flattened());
        bytes
    }

    /// The mark at the start of a block, unless it was not written with this key for this position.
    #[must_use]
    pub fn decode(block: &[u8], key: MarkKey, position: u64) -> Option<Self> {
        let [_, flushed, end, offset, headers] =
            block.as_chunks().0.first_chunk()?.map(u64::from_be_bytes);
        let mark = Self { flushed, end, end_offset: offset.cast_signed(), headers };
        (block.starts_with(&mark.encode(key, position)) && flushed <= end && end <= position)
            .then_some(mark)
    }
}

/// Signs the headers of consecutive batches. The checksums in the headers cover the rest.
#[derive(Debug)]
pub struct HeaderSignature {
    hasher: SipHasher24,
    /// The part of the current batch that has passed.
    passed: usize,
    prefix: [u8; PREFIX_BYTES],
}

impl HeaderSignature {
    /// Begins before a batch.
    #[must_use]
    pub fn new(key: MarkKey) -> Self {
        Self { hasher: key.hasher(), passed: 0, prefix: [0; PREFIX_BYTES] }
    }

    /// Adds the next bytes.
    pub fn feed(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let is_prefix = self.passed < PREFIX_BYTES;
            let until = if is_prefix { PREFIX_BYTES } else { self.batch_bytes() };
            let (part, rest) = bytes.split_at(bytes.len().min(until - self.passed));
            if is_prefix {
                self.prefix[self.passed..][..part.len()].copy_from_slice(part);
            }
            self.hasher.write(&part[..part.len().min(HEADER_BYTES.saturating_sub(self.passed))]);
            self.passed = (self.passed + part.len()) % self.batch_bytes();
            bytes = rest;
        }
    }

    fn batch_bytes(&self) -> usize {
        let length = std::array::from_fn(|at| self.prefix[BATCH_LENGTH + at]);
        PREFIX_BYTES + u32::from_be_bytes(length) as usize
    }

    /// The signature of the bytes so far.
    #[must_use]
    pub fn finish(&self) -> u64 {
        self.hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: MarkKey = MarkKey(77);

    #[test]
    fn mark_is_valid_only_unchanged_with_its_key_at_its_position() {
        let mark = EndMark { flushed: 10, end: 900, end_offset: 3, headers: 5 };
        let bytes = mark.encode(KEY, 4_096);
        let stored_key = MarkKey::parse(KEY.to_text().as_bytes()).unwrap();
        assert_eq!(EndMark::decode(&bytes, stored_key, 4_096), Some(mark));
        assert_eq!(EndMark::decode(&bytes, MarkKey(78), 4_096), None);
        assert_eq!(EndMark::decode(&bytes, KEY, 8_192), None);
        for at in 0..MARK_BYTES {
            let mut changed = bytes;
            changed[at] ^= 1;
            assert_eq!(EndMark::decode(&changed, KEY, 4_096), None);
            assert_eq!(EndMark::decode(&bytes[..at], KEY, 4_096), None);
        }
    }

    #[test]
    fn write_was_flushed_only_if_nothing_else_made_its_records_durable() {
        let mark = EndMark { flushed: 10, end: 900, end_offset: 3, headers: 5 };
        for (redo, point, expected) in [
            (10..500, 2, false),
            (10..500, 3, true),
            (500..900, 3, false),
            (500..950, 4, false),
            (900..950, 0, true),
        ] {
            assert_eq!(mark.was_flushed([0..10, redo].into_iter(), Some(point)), expected);
        }
    }

    #[test]
    fn signature_covers_the_headers_however_the_bytes_are_split() {
        let (mut bytes, mut headers) = (Vec::new(), Vec::new());
        for length in [300_u32, 14, 0, 49, 50] {
            let batch = [&[7; 8][..], &length.to_be_bytes(), &vec![9; length as usize]].concat();
            headers.extend(batch.iter().take(HEADER_BYTES));
            bytes.extend(batch);
        }
        for size in 1..=bytes.len() {
            let mut signature = HeaderSignature::new(KEY);
            bytes.chunks(size).for_each(|chunk| signature.feed(chunk));
            assert_eq!(signature.finish(), KEY.hasher().hash(&headers), "{size}");
        }
    }
}
