//! The offsets of the last transaction markers of a log. Consumers never get markers, so these do not count as lag.

use std::collections::VecDeque;
use std::ops::Range;

use millrace_base::limits::RECENT_MARKERS_MAX;
use millrace_formats::types::Offset;

/// Offsets in ascending order. Uses no heap memory while it is empty.
#[derive(Debug, Clone, Default)]
pub struct RecentMarkers(VecDeque<Offset>);

impl RecentMarkers {
    /// Adds a marker, unless it is not the latest one. Recovery can pass a batch twice.
    pub fn push(&mut self, offset: Offset) {
        if self.0.back().is_none_or(|last| *last < offset) {
            if self.0.len() == RECENT_MARKERS_MAX {
                self.0.pop_front();
            }
            self.0.push_back(offset);
        }
    }

    /// How many of these offsets are known to be markers.
    #[must_use]
    pub fn count_in(&self, offsets: Range<Offset>) -> usize {
        let below = |end| self.0.partition_point(|offset| *offset < end);
        below(offsets.end).saturating_sub(below(offsets.start))
    }

    /// The first offset from `offset` on that is not known to be a marker.
    #[must_use]
    pub fn skip(&self, mut offset: Offset) -> Offset {
        while self.0.binary_search(&offset).is_ok() {
            offset += 1;
        }
        offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_markers_are_counted_once() {
        let mut markers = RecentMarkers::default();
        [3, 4, 4, 2, 9].into_iter().for_each(|offset| markers.push(offset));
        assert_eq!([0..10, 4..9, 5..9].map(|offsets| markers.count_in(offsets)), [3, 1, 0]);
        assert_eq!([2, 3, 9].map(|offset| markers.skip(offset)), [2, 5, 10]);
        (10..).take(RECENT_MARKERS_MAX).for_each(|offset| markers.push(offset));
        assert_eq!(markers.count_in(0..Offset::MAX), RECENT_MARKERS_MAX);
    }
}
