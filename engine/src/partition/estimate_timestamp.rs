//! Estimates when a record was written. The lag of consumers in seconds is measured with it, so it must not read from disk.

use millrace_formats::types::{Offset, TimestampMs};

use super::Partition;
use crate::log::index::TimestampOffset;
use crate::log::segment::OpenSegment;

impl<W> Partition<W> {
    /// The approximate timestamp of the record at `offset`, or `None` if it is unknown.
    ///
    /// For a batch in memory, this is its largest timestamp. In the rest of an open segment, the time is interpolated between two entries
    /// of the time index, and in a sealed segment between the ends of the previous segment and of this one.
    #[must_use]
    pub fn estimate_timestamp(&self, offset: Offset) -> Option<TimestampMs> {
        let at = self.open.partition_point(|segment| segment.base_offset <= offset);
        if let Some(open) = at.checked_sub(1).and_then(|at| self.open.get(at)) {
            return estimate_in_open(open, offset);
        }
        let at = self.sealed.partition_point(|segment| segment.next_offset <= offset);
        let end = |at: usize| {
            let segment = self.sealed.get(at)?;
            let offset = segment.next_offset - 1;
            Some(TimestampOffset { timestamp: segment.max_timestamp, offset })
        };
        interpolate(at.checked_sub(1).and_then(end), end(at)?, offset)
    }
}

fn estimate_in_open(open: &OpenSegment, offset: Offset) -> Option<TimestampMs> {
    if let Some(batch) = open.tail.find_batch(offset).and_then(|index| open.tail.batch(index)) {
        return (batch.max_timestamp >= 0).then_some(batch.max_timestamp);
    }
    let times = open.index.times();
    let next = times.count_below(offset);
    let begin = open.first_timestamp;
    let begin = begin.map(|timestamp| TimestampOffset { timestamp, offset: open.base_offset });
    let end = TimestampOffset { timestamp: open.max_timestamp, offset: open.next_offset - 1 };
    let before = next.checked_sub(1).and_then(|at| times.entry(at)).or(begin);
    interpolate(before, times.entry(next).unwrap_or(end), offset)
}

/// The time at `offset` on the line between two points.
fn interpolate(
    before: Option<TimestampOffset>,
    after: TimestampOffset,
    offset: Offset,
) -> Option<TimestampMs> {
    if after.timestamp < 0 {
        return None;
    }
    let is_earlier = |before: &TimestampOffset| {
        (0..after.timestamp).contains(&before.timestamp) && before.offset < after.offset
    };
    let Some(before) = before.filter(is_earlier) else { return Some(after.timestamp) };
    let (offsets, ms) = (after.offset - before.offset, after.timestamp - before.timestamp);
    let elapsed = i128::from(ms) * i128::from((offset - before.offset).clamp(0, offsets));
    let elapsed = i64::try_from(elapsed / i128::from(offsets)).unwrap_or(ms);
    Some(before.timestamp + elapsed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_interpolated_between_known_points() {
        let point = |timestamp, offset| TimestampOffset { timestamp, offset };
        let (before, after) = (point(1_000, 10), point(2_000, 20));
        for (before, offset, expected) in [
            (Some(before), 10, 1_000),
            (Some(before), 15, 1_500),
            (Some(before), 20, 2_000),
            // The order of the points does not make sense, or there is only one.
            (Some(point(-1, 10)), 15, 2_000),
            (Some(point(3_000, 10)), 15, 2_000),
            (None, 15, 2_000),
        ] {
            assert_eq!(interpolate(before, after, offset), Some(expected), "{before:?} {offset}");
        }
        assert_eq!(interpolate(Some(before), point(-1, 20), 15), None);
        let far = interpolate(Some(point(0, 0)), point(i64::MAX, i64::MAX), i64::MAX / 2);
        assert_eq!(far, Some(i64::MAX / 2));
    }
}
