//! The sealed segments of a log that are on this disk. Only this type changes their list.

use std::ops::Deref;

use millrace_formats::types::Offset;

use crate::log::segment::SealedSegment;

/// Sealed segments, oldest first.
#[derive(Debug)]
pub(super) struct SealedSegments(Vec<SealedSegment>);

impl SealedSegments {
    pub fn new(segments: Vec<SealedSegment>) -> Self {
        Self(segments)
    }

    pub fn push(&mut self, segment: SealedSegment) {
        self.0.push(segment);
    }

    pub fn take_oldest(&mut self, count: usize) -> Vec<SealedSegment> {
        self.0.drain(..count).collect()
    }

    /// Puts a segment in the place of all segments in its range.
    pub fn replace(&mut self, new: SealedSegment) {
        let from = self.partition_point(|old| old.base_offset < new.base_offset);
        let to = self.ending_by(new.next_offset).len();
        self.0.splice(from..to, [new]);
    }

    /// Assigns the offsets that compaction has removed between two segments to the earlier one. The open segments begin at `end`.
    pub fn close_gaps(&mut self, mut end: Offset) {
        for segment in self.0.iter_mut().rev() {
            segment.next_offset = std::mem::replace(&mut end, segment.base_offset);
        }
    }

    /// The segments that have no record at or after an offset.
    pub fn ending_by(&self, offset: Offset) -> &[SealedSegment] {
        &self[..self.partition_point(|segment| segment.next_offset <= offset)]
    }
}

impl Deref for SealedSegments {
    type Target = [SealedSegment];

    fn deref(&self) -> &[SealedSegment] {
        &self.0
    }
}
