//! Assembles an entry for a WAL file.
//!
//! Small ranges are stored inline: copied into one buffer together with the header. Large ranges are stored out of
//! line: written in whole blocks from the memory that already holds them, which saves the copy and costs up to two
//! blocks of the file.

use std::sync::Arc;

use millrace_base::Few;
use millrace_base::limits::{BLOCK_BYTES, OUT_OF_LINE_BYTES_MIN};
use millrace_formats::record::crc;
use millrace_formats::types::{LogId, Offset, ShardId};
use millrace_io::memory::{AlignedSlice, Buffer, Pool, align_down, align_up};

use super::allocator::WalPosition;
use super::format::{
    EntryHeader, EntryItem, FORMAT_VERSION, Superblock, archive_bytes, payload_offset,
    serialize_entry_header, write_superblock,
};

/// A byte range of a segment that an entry records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RedoRange {
    /// The log that the segment belongs to.
    pub log: LogId,
    /// Base offset of the segment.
    pub segment: Offset,
    /// Position of the first byte in the segment file.
    pub from: u64,
    /// Position after the last byte.
    pub to: u64,
}

impl RedoRange {
    /// Length in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.to - self.from
    }

    /// The same, for a range in memory.
    pub(super) fn len(&self) -> usize {
        usize::try_from(self.bytes()).expect("the range is in memory")
    }

    /// Whether the range is large enough to be stored out of line.
    #[must_use]
    pub fn is_out_of_line(&self) -> bool {
        self.bytes() >= OUT_OF_LINE_BYTES_MIN.get()
    }

    fn to_entry_item(self) -> EntryItem {
        EntryItem {
            topic_id: self.log.partition.topic_id.to_bytes(),
            partition: self.log.partition.partition,
            generation: self.log.generation,
            segment: self.segment,
            position: self.from,
            bytes: u32::try_from(self.bytes()).expect("an entry is smaller than 4 GiB"),
            is_out_of_line: self.is_out_of_line(),
        }
    }
}

/// Computes the size of an entry before it is built.
#[derive(Debug, Clone, Copy, Default)]
pub struct EntrySize {
    item_count: usize,
    inline_bytes: u64,
    out_of_line_bytes: u64,
}

impl EntrySize {
    /// The size with one more range.
    #[must_use]
    pub fn with(mut self, range: &RedoRange) -> Self {
        self.item_count += 1;
        if range.is_out_of_line() {
            self.out_of_line_bytes += align_up(range.to) - align_down(range.from);
        } else {
            self.inline_bytes += range.bytes();
        }
        self
    }

    /// Length in bytes that the entry occupies in the file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.inline_section_bytes() + self.out_of_line_bytes
    }

    /// The header and the inline items.
    fn inline_section_bytes(&self) -> u64 {
        align_up(payload_offset(archive_bytes(self.item_count)) as u64 + self.inline_bytes)
    }
}

/// Builds an entry. Add exactly the ranges that it was sized for, in any order, then call [`EntryBuilder::finish`].
#[derive(Debug)]
pub struct EntryBuilder<'a> {
    header: &'a mut EntryHeader,
    /// The superblock if the entry starts a file, then the header and the inline items.
    buffer: Buffer,
    /// Where the entry starts in the buffer.
    start: usize,
    /// Where the next inline item goes.
    inline_end: usize,
    /// The end of the inline items that the checksum covers. One pass over many is faster.
    checked_end: usize,
    out_of_line: Vec<AlignedSlice>,
}

impl<'a> EntryBuilder<'a> {
    /// Starts an entry of the given size at a position that was allocated for it. It reuses the memory of `header`.
    #[must_use]
    pub fn new(
        pool: &Arc<Pool>,
        shard: ShardId,
        position: WalPosition,
        size: EntrySize,
        header: &'a mut EntryHeader,
    ) -> Self {
        let start = if position.begins_file { BLOCK_BYTES } else { 0 };
        let inline_section =
            usize::try_from(size.inline_section_bytes()).expect("an entry fits into a WAL file");
        let mut buffer = pool.buffer(start + inline_section);
        if position.begins_file {
            let (format_version, file_sequence) = (FORMAT_VERSION, position.file_sequence);
            let block = buffer.as_mut_slice().get_mut(..start).expect("the buffer has this block");
            write_superblock(&Superblock { format_version, shard, file_sequence }, block);
        }
        header.items.clear();
        *header = EntryHeader {
            file_sequence: position.file_sequence,
            entry_sequence: position.entry_sequence,
            entry_bytes: size.bytes(),
            payload_bytes: 0,
            payload_crc: 0,
            items: std::mem::take(&mut header.items),
        };
        let inline_end = start + payload_offset(archive_bytes(size.item_count));
        Self { header, buffer, start, inline_end, checked_end: inline_end, out_of_line: Vec::new() }
    }

    /// Adds an inline range. `copy` fills the slice it gets with the range's bytes.
    pub fn add_inline(&mut self, range: &RedoRange, copy: impl FnOnce(&mut [u8])) {
        assert!(!range.is_out_of_line());
        let end = self.inline_end + range.len();
        let target = self.buffer.as_mut_slice().get_mut(self.inline_end..end);
        let target = target.expect("the entry was sized for this range");
        copy(target);
        self.inline_end = end;
        self.add_item(range);
    }

    /// Adds an out-of-line range with the blocks that hold it. `append_crc` takes the CRC-32C so far and returns it
    /// extended by the range's bytes.
    pub fn add_out_of_line(
        &mut self,
        range: &RedoRange,
        blocks: Vec<AlignedSlice>,
        append_crc: impl FnOnce(u32) -> u32,
    ) {
        assert!(range.is_out_of_line());
        self.update_checksum();
        self.header.payload_crc = append_crc(self.header.payload_crc);
        self.out_of_line.extend(blocks);
        self.add_item(range);
    }

    fn update_checksum(&mut self) {
        let unchecked = &self.buffer.as_slice()[self.checked_end..self.inline_end];
        self.header.payload_crc = crc::append(self.header.payload_crc, unchecked);
        self.checked_end = self.inline_end;
    }

    fn add_item(&mut self, range: &RedoRange) {
        self.header.payload_bytes += range.bytes();
        self.header.items.push(range.to_entry_item());
    }

    /// Returns what is to be written at the entry's position: the superblock if the entry starts a file, and the
    /// entry.
    ///
    /// # Panics
    /// If the entry was sized for other ranges than were added.
    #[must_use]
    pub fn finish(mut self) -> Few<AlignedSlice> {
        self.update_checksum();
        let target = self.buffer.as_mut_slice();
        let inline_section = target.len() - self.start;
        let header_end = self.start + payload_offset(archive_bytes(self.header.items.len()));
        let header = target.get_mut(self.start..header_end).expect("space for the header");
        serialize_entry_header(self.header, header);
        target.get_mut(self.inline_end..).expect("the end of the inline section").fill(0);
        let out_of_line: usize = self.out_of_line.iter().map(AlignedSlice::len).sum();
        assert_eq!(
            (inline_section + out_of_line) as u64,
            self.header.entry_bytes,
            "the entry has the size that was computed for it"
        );
        let first = self.buffer.into_aligned_slice();
        if self.out_of_line.is_empty() {
            return Few::One(first);
        }
        self.out_of_line.insert(0, first);
        self.out_of_line.into()
    }
}
