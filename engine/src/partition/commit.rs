//! The writes that commits and flushes need for one partition, and how they change it when they complete.

use millrace_base::limits::{
    ALLOCATE_STEP_MAX, ALLOCATE_STEP_MIN, DIRECT_APPEND_BYTES_MAX, WAL_ENTRY_BYTES_MAX,
};
use millrace_formats::types::Offset;
use millrace_io::memory::{AlignedSlice, align_up};

use super::Partition;
use super::producer_snapshot;
use crate::log::segment::OpenSegment;
use crate::log::transaction_index::AbortedTransaction;

/// A write to a segment file.
#[derive(Debug)]
pub struct SegmentWrite {
    /// Base offset of the segment.
    pub segment: Offset,
    /// Position of the first block in the file.
    pub position: u64,
    /// The data, in whole blocks.
    pub slices: Vec<AlignedSlice>,
    /// The length to allocate first if the file is too short. If the disk is too full for that, only as much as the
    /// write needs is allocated.
    pub allocate: Option<u64>,
    /// Position after the last batch.
    pub end: u64,
    /// Offset after the last batch.
    pub end_offset: Offset,
}

impl SegmentWrite {
    /// Length in bytes, in whole blocks.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        AlignedSlice::total_len(&self.slices)
    }
}

/// A range of the active segment that is written to the write-ahead log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalRange {
    /// Base offset of the segment.
    pub segment: Offset,
    /// Position of the first byte.
    pub from: u64,
    /// Offset of the first batch.
    pub from_offset: Offset,
    /// Position after the last byte.
    pub to: u64,
    /// Offset after the last batch.
    pub to_offset: Offset,
}

/// With more segments that are not sealed, a partition does not use the write-ahead log. Each append visits all of them.
const OPEN_SEGMENTS_MAX: usize = 16;

/// How to commit the appends of a partition.
#[derive(Debug)]
pub enum CommitPlan {
    /// Through the write-ahead log, in one entry with other partitions.
    Wal(WalRange),
    /// Directly in the segment files.
    Segments(Vec<SegmentWrite>),
    /// Not now, because another write has to finish first.
    Later,
}

/// The contents that complete the files of a sealed segment.
#[derive(Debug)]
pub struct Seal {
    /// Base offset of the segment.
    pub segment: Offset,
    /// Length of the `.log` file.
    pub bytes: u64,
    /// Content of its `.index` file.
    pub offset_index: bytes::Bytes,
    /// Content of its `.timeindex` file.
    pub time_index: bytes::Bytes,
    /// Entries of its `.txnindex` file.
    pub aborted: Vec<AbortedTransaction>,
    /// The producer snapshot at the end of the segment: its offset and content.
    pub snapshot: Option<(Offset, bytes::Bytes)>,
    /// Whether the segment stays the active one. Then only a start after a clean shutdown relies on these files.
    pub is_active: bool,
}

impl OpenSegment {
    /// Creates a write of everything from `written` to `scheduled`, with `reserved_bytes` reserved after it. Otherwise the file
    /// grows by at most `step_max` beyond the write.
    fn write_scheduled(
        &mut self,
        segment_bytes_max: u64,
        reserved_bytes: u64,
        step_max: u64,
    ) -> SegmentWrite {
        assert!(!self.is_writing, "one write to a segment at a time");
        self.is_writing = true;
        let end = self.scheduled;
        let (position, slices) = self.tail.aligned_slices(self.written, end);
        let needed = align_up(end);
        let allocate = (needed + reserved_bytes / 2 > self.allocated_bytes).then(|| {
            let step = end.max(ALLOCATE_STEP_MIN.get()).min(step_max).max(reserved_bytes);
            needed.max((end + step).min(align_up(segment_bytes_max)))
        });
        self.allocated_bytes = allocate.unwrap_or(self.allocated_bytes);
        let end_offset = self.scheduled_offset;
        SegmentWrite { segment: self.base_offset, position, slices, allocate, end, end_offset }
    }
}

impl<W> Partition<W> {
    /// Schedules everything that was appended. `can_join` is whether a commit of several partitions can be started now,
    /// which alone may use the write-ahead log. From `direct_bytes` bytes on, the segments are written directly.
    pub fn plan_commit(&mut self, can_join: bool, direct_bytes: u64) -> CommitPlan {
        let bytes = self.unscheduled_bytes();
        // A producer whose timestamps roll segments faster than they are written has to wait for them.
        let is_rolling = self.open.len() > 1
            && (self.open.len() > OPEN_SEGMENTS_MAX || self.has_unscheduled_closing());
        let is_separate = bytes + self.scheduled_bytes() >= DIRECT_APPEND_BYTES_MAX.get();
        let is_direct = bytes >= direct_bytes && (can_join || is_separate);
        let needs_segments = is_rolling || self.has_unlogged_records();
        if (is_direct || needs_segments) && self.can_write() {
            return CommitPlan::Segments(self.commit_to_segments());
        }
        // Records that follow a running write to the segment must not become durable before it, or recovery would
        // find a gap.
        if needs_segments
            || self.is_committing
            || !can_join
            || bytes > WAL_ENTRY_BYTES_MAX.get() / 2
        {
            return CommitPlan::Later;
        }
        let active = self.active_mut();
        let range = WalRange {
            segment: active.base_offset,
            from: active.scheduled,
            from_offset: active.scheduled_offset,
            to: active.tail.end(),
            to_offset: active.next_offset,
        };
        active.schedule(range.to, range.to_offset);
        CommitPlan::Wal(range)
    }

    /// Bytes that are not part of any commit yet.
    #[must_use]
    pub fn unscheduled_bytes(&self) -> u64 {
        self.open.iter().map(OpenSegment::unscheduled_bytes).sum()
    }

    /// Reverts the scheduling of a range that did not fit into the write-ahead log.
    pub fn unschedule(&mut self, range: WalRange) {
        let active = self.active_mut();
        assert_eq!(active.base_offset, range.segment);
        assert_eq!(active.scheduled, range.to);
        active.schedule(range.from, range.from_offset);
    }

    /// The write-ahead log could not take what was scheduled. It has to be in the segment files before the log takes later records, or
    /// recovery would find a gap.
    pub fn wal_write_failed(&mut self) {
        for segment in &mut self.open {
            segment.unlogged = segment.scheduled;
        }
    }

    /// Whether scheduled records can only become durable in the segment files. See [`Partition::wal_write_failed`].
    #[must_use]
    pub fn has_unlogged_records(&self) -> bool {
        self.open.iter().any(|segment| segment.written < segment.unlogged)
    }

    /// Schedules everything that was appended, to be committed directly in the segment files.
    ///
    /// # Panics
    /// If a write to the segment files is running.
    pub fn commit_to_segments(&mut self) -> Vec<SegmentWrite> {
        for segment in &mut self.open {
            segment.schedule(segment.tail.end(), segment.next_offset);
        }
        self.is_committing = true;
        self.write_scheduled()
    }

    /// Whether no write to the segment files is running.
    #[must_use]
    pub fn can_write(&self) -> bool {
        !self.open.iter().any(|segment| segment.is_writing)
    }

    fn has_unscheduled_closing(&self) -> bool {
        let closing = self.open.len() - 1;
        self.open.iter().take(closing).any(|segment| segment.unscheduled_bytes() > 0)
    }

    /// Creates the writes of everything that is committed or being committed, and missing in the segment files.
    /// Other records wait for the next commit, which alone may make them durable.
    ///
    /// # Panics
    /// If a write to the segment files is running.
    pub fn write_scheduled(&mut self) -> Vec<SegmentWrite> {
        let segment_bytes = u64::try_from(self.config.segment_bytes_max()).unwrap_or(u64::MAX);
        let (reserved_bytes, step_max) = (self.reserved_bytes, self.allocate_step_max);
        self.open
            .iter_mut()
            .filter(|segment| segment.scheduled > segment.written)
            .map(|segment| segment.write_scheduled(segment_bytes, reserved_bytes, step_max))
            .collect()
    }

    /// The number of bytes that [`Partition::write_scheduled`] would write.
    #[must_use]
    pub fn scheduled_bytes(&self) -> u64 {
        self.open.iter().map(|segment| segment.scheduled - segment.written).sum()
    }

    /// Whether the file of the active segment differs from its content, because records are missing or unneeded
    /// space is reserved.
    #[must_use]
    pub fn needs_flush_or_trim(&self) -> bool {
        let is_long = self.active().allocated_bytes > self.active().bytes();
        self.unwritten_bytes() > 0 || (is_long && !self.has_reserved_space())
    }

    /// The space that the file of the active segment has beyond the last block of its content. Bytes.
    #[must_use]
    pub fn preallocated_bytes(&self) -> u64 {
        self.active().allocated_bytes.saturating_sub(align_up(self.active().bytes()))
    }

    /// Limits how far ahead segments are allocated. Returns whether [`Partition::flush_and_trim`] should free space now.
    pub fn limit_preallocation(&mut self, bytes: u64) -> bool {
        self.allocate_step_max = bytes.min(ALLOCATE_STEP_MAX);
        // A file that has just grown is not truncated again after a small change of the limit.
        let has_surplus = self.preallocated_bytes() / 2 > bytes;
        has_surplus && !self.has_reserved_space() && self.can_write() && !self.is_dirty()
    }

    /// Creates the writes of everything that is missing in the segment files. The active segment is always
    /// included, so that its file can be truncated to its content, unless space is reserved after it.
    ///
    /// # Panics
    /// If a write to the segment files is running.
    pub fn flush_and_trim(&mut self) -> Vec<SegmentWrite> {
        let mut writes = self.write_scheduled();
        if self.has_reserved_space() {
            return writes;
        }
        // Space that is reserved ahead would be freed at once, which is slow where the file system discards freed blocks.
        for write in &mut writes {
            write.allocate = write.allocate.map(|_| align_up(write.end));
        }
        let active = self.active_mut();
        if !active.is_writing && active.written == active.bytes() {
            active.is_writing = true;
            writes.push(SegmentWrite {
                segment: active.base_offset,
                position: 0,
                slices: Vec::new(),
                allocate: None,
                end: active.bytes(),
                end_offset: active.next_offset,
            });
        }
        active.allocated_bytes = active.bytes();
        writes
    }

    /// A write to a segment file failed because the disk is full. Its bytes are still only in memory.
    pub fn write_failed(&mut self, segment: Offset) {
        if let Some(open) = self.open.iter_mut().find(|open| open.base_offset == segment) {
            open.is_writing = false;
            open.allocated_bytes = open.written;
        }
        self.is_committing = false;
    }

    /// A write to a segment file is durable. Returns how many bytes the file has gained.
    pub fn write_completed(&mut self, segment: Offset, end: u64, end_offset: Offset) -> u64 {
        self.is_committing = false;
        let open = self.open.iter_mut().find(|open| open.base_offset == segment);
        open.map_or(0, |open| {
            let before = open.written;
            open.is_writing = false;
            open.has_file = true;
            open.mark_written(end, end_offset);
            end - before
        })
    }

    /// The offset before which all records are in segment files.
    #[must_use]
    pub fn written_offset(&self) -> Offset {
        let first_unwritten = self.open.iter().find(|segment| segment.unwritten_bytes() > 0);
        first_unwritten.unwrap_or(self.active()).written_offset
    }

    /// Seals the oldest segment if it is no longer active and all of it is in its file. Returns what completes its
    /// other files. Its memory is released.
    pub fn seal(&mut self) -> Option<Seal> {
        let oldest = self.open.first()?;
        if self.open.len() < 2 || oldest.unwritten_bytes() > 0 || oldest.is_writing {
            return None;
        }
        let mut closed = self.open.remove(0);
        self.sealed.push(closed.to_sealed());
        Some(Self::seal_of(&mut closed))
    }

    /// Returns what completes the files of the active segment at a clean shutdown.
    pub fn seal_active(&mut self) -> Seal {
        let snapshot = producer_snapshot::encode(&self.producers.snapshot()).into();
        let active = self.active_mut();
        active.snapshot_at_end = Some(snapshot);
        Seal { is_active: true, ..Self::seal_of(active) }
    }

    fn seal_of(segment: &mut OpenSegment) -> Seal {
        segment.index.seal();
        let offset_index = segment.index.offset_bytes().to_vec().into();
        let time_index = segment.index.time_bytes().to_vec().into();
        segment.allocated_bytes = segment.bytes();
        Seal {
            segment: segment.base_offset,
            bytes: segment.bytes(),
            offset_index,
            time_index,
            aborted: segment.aborted.clone(),
            snapshot: segment.snapshot_at_end.take().map(|bytes| (segment.next_offset, bytes)),
            is_active: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_metadata::topic_config::TopicConfig;

    use super::*;
    use crate::partition::test_partition::{append, partition};

    #[test]
    fn segments_that_roll_faster_than_they_are_written_do_not_pile_up() {
        let mut partition = partition(TopicConfig { segment_ms: 1, ..TopicConfig::default() });
        let through_wal = (0..100).take_while(|step| {
            append(&mut partition, step * 10, 0);
            matches!(partition.plan_commit(true, u64::MAX), CommitPlan::Wal(_))
        });
        assert_eq!(through_wal.count(), OPEN_SEGMENTS_MAX);
    }
}
