//! The records that one shard adds to an entry of another shard's write-ahead log.

use millrace_formats::record::crc;
use millrace_io::memory::AlignedSlice;

use super::entry::{EntryBuilder, EntrySize, RedoRange};

/// Ranges of segments with their bytes. It does not depend on the partitions any more.
#[derive(Debug, Default)]
pub struct EntryPart {
    ranges: Vec<RedoRange>,
    /// The bytes of the inline ranges, back to back.
    inline: Vec<u8>,
    /// The blocks of each of the other ranges, and the CRC-32C of its bytes.
    out_of_line: Vec<(Vec<AlignedSlice>, u32)>,
}

impl EntryPart {
    /// Like [`EntryBuilder::add_inline`].
    pub fn add_inline(&mut self, range: &RedoRange, copy: impl FnOnce(&mut [u8])) {
        let start = self.inline.len();
        self.inline.resize(start + range.len(), 0);
        copy(self.inline.split_at_mut(start).1);
        self.ranges.push(*range);
    }

    /// Adds an out-of-line range with the blocks that hold it, and the CRC-32C of its bytes.
    pub fn add_out_of_line(&mut self, range: &RedoRange, blocks: Vec<AlignedSlice>, crc: u32) {
        self.out_of_line.push((blocks, crc));
        self.ranges.push(*range);
    }

    /// The size of an entry after this part was added.
    #[must_use]
    pub fn added_to(&self, size: EntrySize) -> EntrySize {
        self.ranges.iter().fold(size, EntrySize::with)
    }

    /// Adds the ranges to an entry that was sized for them.
    pub fn write_to(self, entry: &mut EntryBuilder) {
        let (mut inline, mut out_of_line) = (self.inline.as_slice(), self.out_of_line.into_iter());
        for range in &self.ranges {
            if range.is_out_of_line() {
                let (blocks, own) = out_of_line.next().expect("each such range has blocks");
                entry.add_out_of_line(range, blocks, |crc| crc::combine(crc, own, range.len()));
            } else {
                let (bytes, rest) = inline.split_at(range.len());
                entry.add_inline(range, |target| target.copy_from_slice(bytes));
                inline = rest;
            }
        }
    }
}
