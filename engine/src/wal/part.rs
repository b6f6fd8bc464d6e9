//! The records that one shard adds to an entry of another shard's write-ahead log.

use millrace_base::Few;
use millrace_formats::record::crc;
use millrace_io::memory::{AlignedSlice, SharedSlice};

use super::entry::{EntryBuilder, EntrySize, RedoRange};

/// Ranges of segments with their bytes. It does not depend on the partitions any more.
#[derive(Debug, Default)]
pub struct EntryPart(pub Few<(RedoRange, Content)>);

/// The bytes of a range, in the memory of its tail.
#[derive(Debug)]
pub enum Content {
    /// To be copied into the entry.
    Inline(Few<SharedSlice>),
    /// The blocks that hold the range, and the CRC-32C of its bytes.
    OutOfLine(Vec<AlignedSlice>, u32),
}

impl EntryPart {
    /// The size of an entry after this part was added.
    #[must_use]
    pub fn added_to(&self, size: EntrySize) -> EntrySize {
        self.0.iter().fold(size, |size, (range, _)| size.with(range))
    }

    /// Adds the ranges to an entry that was sized for them.
    pub fn write_to(self, entry: &mut EntryBuilder<'_>) {
        for (range, content) in self.0 {
            match content {
                Content::OutOfLine(blocks, own) => {
                    entry
                        .add_out_of_line(&range, blocks, |crc| crc::combine(crc, own, range.len()));
                }
                Content::Inline(slices) => entry.add_inline(&range, |mut rest| {
                    for source in slices.iter().map(SharedSlice::as_ref) {
                        let target = rest.split_off_mut(..source.len());
                        target.expect("the slices make up the range").copy_from_slice(source);
                    }
                }),
            }
        }
    }
}
