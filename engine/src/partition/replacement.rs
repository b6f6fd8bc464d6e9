//! Segments of a partition that are replaced by a rewritten one, and what a partition leaves when it is closed.

use bytes::Bytes;
use millrace_formats::types::Offset;

use super::Partition;
use crate::log::segment::SealedSegment;

impl<W> Partition<W> {
    /// Base offset of the log's first segment.
    #[must_use]
    pub fn first_segment(&self) -> Offset {
        self.sealed.first().map_or_else(|| self.first_open_segment(), |first| first.base_offset)
    }

    pub(super) fn first_open_segment(&self) -> Offset {
        self.open.first().map_or(self.offsets.log_end(), |first| first.base_offset)
    }

    /// Keeps retention and the log cleaner away from the segments from this base offset on, until [`Self::finish_cleaning`].
    pub const fn begin_replacing(&mut self, base_offset: Offset) {
        self.replacing_from = Some(base_offset);
    }

    /// Whether a cleaning or a repair may replace segments.
    #[must_use]
    pub const fn is_replacing(&self) -> bool {
        self.replacing_from.is_some()
    }

    /// Puts a segment in the place of all sealed segments in its range.
    pub fn replace_segments(&mut self, new: SealedSegment) {
        self.sealed.replace(new);
        // Only the segments after it can still be in use.
        self.replacing_from = self.replacing_from.map(|_| new.next_offset);
    }

    /// Whether the segment files have every record, and the active segment is the only open one.
    #[must_use]
    pub fn is_complete_on_disk(&self) -> bool {
        self.open.len() == 1 && self.unwritten_bytes() == 0 && self.can_write()
    }

    /// What the segment files lack: base offset of the segment, position, and bytes.
    #[must_use]
    pub fn unwritten_ranges(&self) -> Vec<(Offset, u64, Bytes)> {
        let unwritten = self.open.iter().filter(|segment| segment.unwritten_bytes() > 0);
        let range = |segment: &crate::log::segment::OpenSegment| {
            let parts = segment.tail.slices(segment.written, segment.tail.end());
            (segment.base_offset, segment.written, Bytes::from(parts.concat()))
        };
        unwritten.map(range).collect()
    }
}
