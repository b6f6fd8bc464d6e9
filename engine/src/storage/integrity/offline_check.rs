//! Finds corrupt records in the segments of a partition while no broker runs, by the same rules as recovery,
//! and without changing anything.

use std::path::PathBuf;

use millrace_base::limits::INDEX_INTERVAL_BYTES_MIN;
use millrace_formats::types::Offset;
use millrace_io::File;

use crate::log::corruption::CorruptRange;
use crate::log::index::IndexRules;
use crate::shard::event::StorageError;
use crate::storage::corruption_error;
use crate::storage::limits::REBUILT_INDEX_BYTES_MAX;
use crate::storage::recovery::log_state::LogState;
use crate::storage::recovery::segment_scan::ScannedSegment;

/// A segment to check.
#[derive(Debug)]
pub struct SegmentFile<F> {
    /// The segment's base offset.
    pub base_offset: Offset,
    /// The path of its `.log` file.
    pub path: PathBuf,
    /// The `.log` file, open for reading.
    pub file: F,
}

/// The result for one segment.
#[derive(Debug)]
pub struct SegmentReport {
    /// The segment's base offset.
    pub base_offset: Offset,
    /// The position at which its valid content ends.
    pub content_end: u64,
    /// The corrupt ranges, sorted by position.
    pub corrupt_ranges: Vec<CorruptRange>,
}

/// Checks all segments of a partition, which must be sorted by base offset. Before `gaps_end`, offsets
/// may be missing between segments. Everything before `recovery_point` is known to have been flushed.
///
/// # Errors
/// A file cannot be read, or segments overlap.
pub async fn check_segments<F: File>(
    segments: Vec<SegmentFile<F>>,
    gaps_end: Offset,
    recovery_point: Option<Offset>,
) -> Result<Vec<SegmentReport>, StorageError> {
    let rules = IndexRules {
        interval_bytes: INDEX_INTERVAL_BYTES_MIN.get(),
        file_bytes_max: REBUILT_INDEX_BYTES_MAX,
    };
    let bases: Vec<Offset> = segments.iter().map(|segment| segment.base_offset).collect();
    let mut scanned: Vec<ScannedSegment<F>> = Vec::new();
    for (i, SegmentFile { base_offset, path, file }) in segments.into_iter().enumerate() {
        if let Some(previous) =
            scanned.last_mut().filter(|previous| previous.next_offset != base_offset)
        {
            if previous.next_offset > base_offset {
                let reason = format!("the segment before it ends at {}", previous.next_offset);
                return Err(corruption_error("check", &path, reason));
            }
            if !previous.ends_cleanly() || (base_offset > gaps_end && !previous.has_offset_gaps) {
                previous.mark_tail_corrupt(base_offset);
            }
        }
        let next = bases.get(i + 1).copied();
        let gaps_end = next.unwrap_or(gaps_end.max(recovery_point.unwrap_or_default()));
        let mut segment =
            ScannedSegment::new(base_offset, rules, gaps_end, path, Some(file)).await?;
        segment.is_last = next.is_none();
        let mut state = LogState::offsets_only(base_offset);
        segment.apply_redo_past_corruption(&[], next, &mut state).await?;
        if next.is_none() {
            segment.recover_tail(&[], recovery_point, &mut state).await?;
        }
        scanned.push(segment);
    }
    let reports = scanned.into_iter().map(|segment| SegmentReport {
        base_offset: segment.base_offset,
        content_end: segment.valid_end,
        corrupt_ranges: segment.corrupt_ranges,
    });
    Ok(reports.collect())
}
