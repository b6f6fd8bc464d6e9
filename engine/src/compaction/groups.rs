//! Selects the segments that are rewritten together, so that segments do not become smaller with every cleaning.

use crate::log::index::{IndexRules, SegmentIndex, TIME_ENTRY_BYTES};
use crate::log::segment::SealedSegment;

/// Splits consecutive segments into groups. The segments of a group fit into one segment of `segment_bytes`, with its indexes and its
/// range of offsets.
#[must_use]
pub fn group_segments(
    segments: &[SealedSegment],
    segment_bytes: u64,
    index_rules: IndexRules,
) -> Vec<Vec<SealedSegment>> {
    let index_bytes = |log_bytes: u64| {
        // There is at most one entry per interval.
        log_bytes / u64::from(index_rules.interval_bytes).max(1) * TIME_ENTRY_BYTES as u64
    };
    let mut groups: Vec<Vec<SealedSegment>> = Vec::new();
    let mut group_bytes = 0;
    for segment in segments {
        let bytes = group_bytes + segment.bytes;
        let fits = |first: &SealedSegment| {
            bytes <= segment_bytes
                && index_bytes(bytes) <= u64::from(index_rules.file_bytes_max)
                && (segment.bytes == 0
                    || SegmentIndex::new(first.base_offset, index_rules)
                        .can_hold(segment.next_offset - 1))
        };
        match groups.last_mut() {
            Some(group) if group.first().is_some_and(fits) => {
                group.push(*segment);
                group_bytes = bytes;
            }
            _ => {
                groups.push(vec![*segment]);
                group_bytes = segment.bytes;
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Offset;

    use super::*;

    const RULES: IndexRules = IndexRules { interval_bytes: 100, file_bytes_max: 1_200 };

    /// Sizes of the segments in each group.
    fn group(segments: &[(Offset, u64)], segment_bytes: u64) -> Vec<Vec<u64>> {
        let next = segments.iter().skip(1).map(|next| next.0).chain([Offset::MAX]);
        let segments = segments.iter().zip(next).map(|(&(base_offset, bytes), next)| {
            SealedSegment::for_test(base_offset, next.min(base_offset + 10), bytes)
        });
        let groups = group_segments(&segments.collect::<Vec<_>>(), segment_bytes, RULES);
        groups.iter().map(|group| group.iter().map(|segment| segment.bytes).collect()).collect()
    }

    #[test]
    fn small_segments_are_joined_up_to_the_size_of_one() {
        let segments = [(0, 600), (10, 100), (20, 300), (30, 1), (40, 999), (50, 1_000), (60, 0)];
        let expected = [vec![600, 100, 300], vec![1, 999], vec![1_000, 0]];
        assert_eq!(group(&segments, 1_000), expected);
        assert_eq!(group(&[(0, 2_000), (10, 1)], 1_000), [vec![2_000], vec![1]]);
        assert!(group(&[], 1_000).is_empty());
    }

    #[test]
    fn indexes_and_offsets_of_a_group_fit_into_one_segment() {
        assert_eq!(group(&[(0, 5_000), (10, 5_000), (20, 100)], 1 << 30).len(), 2);
        let far = i64::from(i32::MAX);
        assert_eq!(group(&[(0, 1), (far - 9, 1)], 1 << 30).len(), 1);
        assert_eq!(group(&[(0, 1), (far - 8, 1)], 1 << 30).len(), 2);
    }
}
