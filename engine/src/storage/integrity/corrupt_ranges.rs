//! Known corrupt ranges in segments. Reads skip them; only requests for offsets inside them fail.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use millrace_formats::types::{Nanos, Offset};

use crate::log::corruption::CorruptRange;
use crate::shard::event::StorageError;
use crate::storage::Shared;
use crate::storage::corruption_error;
use crate::storage::limits::VERIFY_INTERVAL_MS_MIN;
use crate::storage::open_files::log_path;
use crate::storage::scheduler::partition_dirs::PartitionDir;

/// The incarnation of a partition's directory, and a base offset.
type SegmentKey = (u64, Offset);

#[derive(Debug, Default)]
struct SegmentCorruption {
    /// Sorted by position.
    ranges: Vec<CorruptRange>,
    /// When the whole segment was read last.
    verified_at: Option<Nanos>,
    /// The index was rebuilt, but is only in the cache, because its files could not be replaced.
    has_stale_index: bool,
    /// The directory of the partition, if the segment has corrupt ranges or no file.
    damaged_in: Option<Arc<Path>>,
}

/// What is known of the segments of a partition that moves to another shard.
#[derive(Debug)]
pub(crate) struct MovingCorruption(Vec<(SegmentKey, SegmentCorruption)>);

/// A segment that has corrupt ranges or no file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CorruptSegment {
    pub dir: Arc<Path>,
    pub incarnation: u64,
    pub base_offset: Offset,
}

/// The part of a segment between two corrupt ranges. Both ends are batch boundaries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadableRange {
    /// Position and first offset of the first batch. `None` stands for the start of the segment.
    pub from: Option<(u64, Offset)>,
    /// End position.
    pub to: u64,
}

/// The corrupt ranges of all partitions of a shard.
#[derive(Debug, Default)]
pub struct CorruptRanges {
    segments: Shared<BTreeMap<SegmentKey, SegmentCorruption>>,
    /// Whether a segment has become a [`CorruptSegment`] since the last look.
    has_news: Cell<bool>,
}

impl CorruptRanges {
    /// Adds ranges, and logs those that were not known.
    pub fn add(&self, dir: &PartitionDir, segment: Offset, ranges: Vec<CorruptRange>) {
        if ranges.is_empty() {
            return;
        }
        self.mark_damaged(dir, segment);
        let mut segments = self.segments.borrow_mut();
        let known = &mut segments.entry((dir.incarnation, segment)).or_default().ranges;
        for range in ranges {
            let is_known = known.iter().any(|other| other.position == range.position);
            if is_known {
                continue;
            }
            let partition = dir.path.file_name().unwrap_or_default().to_string_lossy();
            tracing::error!(%partition, file = %log_path(dir, segment).display(),
                position = range.position, end_position = range.end_position,
                first_offset = range.first_offset, last_offset = range.next_offset - 1,
                reason = range.reason, "records are corrupt: reads of these offsets fail, all other records stay readable");
            known.push(range);
        }
        known.sort_by_key(|range| range.position);
    }

    /// Notes that a segment needs a repair, unless it turns out to have been deleted.
    pub fn mark_damaged(&self, dir: &PartitionDir, segment: Offset) {
        let mut segments = self.segments.borrow_mut();
        let known = segments.entry((dir.incarnation, segment)).or_default();
        if known.damaged_in.replace(Arc::clone(&dir.path)).is_none() {
            self.has_news.set(true);
        }
    }

    pub fn has_news(&self) -> bool {
        self.has_news.get()
    }

    /// The segments that need a repair. They are no news afterwards.
    pub(crate) fn take_segments(&self) -> Vec<CorruptSegment> {
        self.has_news.set(false);
        let segments = self.segments.borrow();
        let damaged = segments.iter().filter_map(|(&(incarnation, base_offset), known)| {
            Some(CorruptSegment { dir: known.damaged_in.clone()?, incarnation, base_offset })
        });
        damaged.collect()
    }

    /// The ranges of a segment, sorted by position.
    pub fn of_segment(&self, dir: &PartitionDir, segment: Offset) -> Vec<CorruptRange> {
        let segments = self.segments.borrow();
        segments.get(&(dir.incarnation, segment)).map(|it| it.ranges.clone()).unwrap_or_default()
    }

    pub fn count(&self) -> u64 {
        self.segments.borrow().values().map(|segment| segment.ranges.len() as u64).sum()
    }

    /// The first corrupt range of a segment.
    pub fn first_in(&self, dir: &PartitionDir, segment: Offset) -> Option<CorruptRange> {
        self.segments.borrow().get(&(dir.incarnation, segment))?.ranges.first().cloned()
    }

    /// Returns the readable range that contains `offset`, in a segment whose content ends at `to`. Fails if
    /// the offset is in a corrupt range.
    pub fn readable_range(
        &self,
        dir: &PartitionDir,
        segment: Offset,
        offset: Offset,
        to: u64,
    ) -> Result<ReadableRange, StorageError> {
        let segments = self.segments.borrow();
        let mut readable = ReadableRange { from: None, to };
        let Some(known) = segments.get(&(dir.incarnation, segment)) else { return Ok(readable) };
        for range in &known.ranges {
            if range.contains(offset) {
                return Err(corruption_error("read", &log_path(dir, segment), range.to_string()));
            }
            if range.next_offset <= offset {
                readable.from = readable.from.max(Some((range.end_position, range.next_offset)));
            } else {
                readable.to = readable.to.min(range.position);
            }
        }
        Ok(readable)
    }

    /// Whether to verify a segment after a failed read. Returns false if that was done a moment ago, and
    /// evidently did not explain the failure.
    pub fn is_verification_due(&self, dir: &PartitionDir, segment: Offset, now: Nanos) -> bool {
        let segments = self.segments.borrow();
        let verified_at =
            segments.get(&(dir.incarnation, segment)).and_then(|known| known.verified_at);
        verified_at.is_none_or(|at| now.ms_since(at) >= VERIFY_INTERVAL_MS_MIN)
    }

    pub fn mark_verified(&self, dir: &PartitionDir, segment: Offset, now: Nanos) {
        self.segments.borrow_mut().entry((dir.incarnation, segment)).or_default().verified_at =
            Some(now);
    }

    pub fn has_stale_index(&self, dir: &PartitionDir, segment: Offset) -> bool {
        self.segments.borrow().get(&(dir.incarnation, segment)).is_some_and(|it| it.has_stale_index)
    }

    pub fn set_stale_index(&self, dir: &PartitionDir, segment: Offset, is_stale: bool) {
        self.segments.borrow_mut().entry((dir.incarnation, segment)).or_default().has_stale_index =
            is_stale;
    }

    pub fn clear_segment(&self, dir: &PartitionDir, segment: Offset) {
        self.segments.borrow_mut().remove(&(dir.incarnation, segment));
    }

    pub(crate) fn take_dir(&self, dir: &PartitionDir) -> MovingCorruption {
        let all = (dir.incarnation, Offset::MIN)..=(dir.incarnation, Offset::MAX);
        MovingCorruption(self.segments.borrow_mut().extract_if(all, |_, _| true).collect())
    }

    pub(crate) fn adopt(&self, dir: &PartitionDir, moving: MovingCorruption) {
        for ((_, base), known) in moving.0 {
            self.has_news.update(|has_news| has_news || known.damaged_in.is_some());
            self.segments.borrow_mut().insert((dir.incarnation, base), known);
        }
    }

    pub fn clear_dir(&self, dir: &PartitionDir) {
        self.segments.borrow_mut().retain(|(id, _), _| *id != dir.incarnation);
    }
}
