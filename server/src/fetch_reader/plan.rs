//! Decides which partitions of a fetch to read, and how much of each, so that the disks read only what will be sent.

use millrace_engine::shard::call::{Isolation, ReadItem};
use millrace_engine::shard::log_state::LogState;

use crate::limits::FETCH_SURPLUS_BYTES;

/// What the view of a log promises for a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    /// This shard has no view of the log, or calls its owner anyway, which may have records by then.
    Unknown,
    /// No local records.
    Nothing,
    /// About this many bytes, which are in memory.
    Memory(usize),
    /// Records in a segment file, probably fewer than this many bytes.
    Disk(usize),
}

impl Expected {
    pub const fn has_records(self) -> bool {
        matches!(self, Self::Memory(_) | Self::Disk(_))
    }

    pub fn of(state: Option<&LogState>, item: &ReadItem, isolation: Isolation) -> Self {
        let Some(state) = state else { return Self::Unknown };
        let end = state.visible_end(isolation).0;
        let is_follower = isolation == Isolation::LogEnd;
        if is_follower && item.bytes_max == 0 {
            // A throttle holds it back.
            return Self::Nothing;
        }
        if !state.matches(item) || !(state.local_start..end).contains(&item.offset) {
            // The shard has to learn the progress of a follower anyway.
            return if is_follower { Self::Unknown } else { Self::Nothing };
        }
        if item.offset < state.cached_start {
            // A read of less than the batch with the offset returns nothing.
            let bytes = state.mean_bytes.saturating_mul(end - item.offset).max(state.indexed_bytes);
            let bytes = bytes.saturating_mul(2);
            return Self::Disk(
                usize::try_from(bytes).ok().filter(|it| *it > 0).unwrap_or(usize::MAX),
            );
        }
        let mean = state.cached_bytes / (state.log_end - state.cached_start).max(1);
        Self::Memory(usize::try_from(mean.saturating_mul(end - item.offset)).unwrap_or(0))
    }
}

/// How to read one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Allowance {
    pub bytes_max: usize,
    /// Whether its shard returns one batch that exceeds the limits.
    pub needs_one: bool,
}

impl Allowance {
    /// Only the offsets of the partition are of interest.
    pub const NONE: Self = Self { bytes_max: 0, needs_one: false };

    /// Leaves the limits to the shard.
    pub const fn whole(bytes_max: usize) -> Self {
        Self { bytes_max, needs_one: true }
    }
}

/// Divides `bytes_max` among partitions, each with its own limit, in the order of the request.
///
/// Sizes are estimates. A read from disk gets its estimate, so that many small ones share a response, and then a part of what is left.
/// Dropping a surplus of records in memory costs little, so they get a margin.
pub(super) fn divide(
    partitions: impl Iterator<Item = (Expected, usize)> + Clone,
    bytes_max: usize,
) -> Vec<Allowance> {
    let (mut planned, mut is_first) = (0_usize, true);
    let allow = |(expected, own_max): (Expected, usize)| {
        let limit = own_max.min(bytes_max);
        let (allowed, bytes) = match expected {
            Expected::Nothing => return Allowance::NONE,
            Expected::Unknown => return Allowance::whole(limit),
            Expected::Memory(bytes) if planned < bytes_max.saturating_add(FETCH_SURPLUS_BYTES) => {
                (limit, bytes)
            }
            Expected::Disk(bytes) => {
                (limit.min(bytes).min(bytes_max.saturating_sub(planned)), limit)
            }
            Expected::Memory(_) => (limit.min(bytes_max.saturating_sub(planned)), limit),
        };
        planned = planned.saturating_add(bytes.min(allowed));
        Allowance { bytes_max: allowed, needs_one: std::mem::take(&mut is_first) }
    };
    let mut all: Vec<_> = partitions.clone().map(allow).collect();
    let is_cut = |((expected, own_max), allowance): &((Expected, usize), &mut Allowance)| {
        matches!(expected, Expected::Disk(_)) && allowance.bytes_max < *own_max
    };
    let cut: Vec<_> = partitions.zip(&mut all).filter(is_cut).collect();
    let mut left = bytes_max.saturating_sub(planned);
    for (others, ((_, own_max), allowance)) in cut.into_iter().enumerate().rev() {
        let more = (left / (others + 1)).min(own_max - allowance.bytes_max);
        allowance.bytes_max += more;
        left -= more;
    }
    all
}

/// Whether the first partition that promised records has used up the limit in vain, because it is unreadable or compacted. It would come
/// first in each fetch. `sizes` are the bytes that such partitions have returned, or `None` for an error.
pub(super) fn starves_others(mut sizes: impl Iterator<Item = Option<usize>>) -> bool {
    matches!(sizes.next(), Some(None | Some(0))) && sizes.any(|bytes| bytes == Some(0))
}

#[cfg(test)]
mod tests {
    use super::Expected::{Disk, Memory, Nothing};
    use super::*;

    const MIB: usize = FETCH_SURPLUS_BYTES;
    const LARGE: Expected = Disk(usize::MAX);

    fn limits(partitions: &[Expected], bytes_max: usize) -> Vec<usize> {
        let all = divide(partitions.iter().map(|it| (*it, MIB)), bytes_max);
        assert_eq!(
            all.iter().rposition(|it| it.needs_one),
            partitions.iter().position(|it| *it != Nothing)
        );
        all.iter().map(|it| it.bytes_max).collect()
    }

    #[test]
    fn disks_read_no_more_than_the_response_takes() {
        assert_eq!(
            limits(&[Nothing, LARGE, LARGE, LARGE, LARGE], 2 * MIB + 7),
            [0, MIB, MIB, 7, 0]
        );
        assert_eq!(limits(&[Memory(7), LARGE, LARGE], MIB), [MIB, MIB - 7, 0]);
        assert_eq!(limits(&[LARGE, LARGE], 0), [0, 0]);
        assert_eq!(limits(&[Disk(7), Disk(9), LARGE], MIB), [7, 9, MIB - 16]);
        assert_eq!(limits(&[Disk(7), Disk(7)], MIB), [MIB / 2; 2]);
        assert_eq!(limits(&[Disk(7), Disk(9)], 2 * MIB), [MIB, MIB]);
    }

    #[test]
    fn a_busy_partition_does_not_hide_that_an_unreadable_one_starves_a_third() {
        assert!(starves_others([None, Some(0), Some(9)].into_iter()));
        assert!(starves_others([Some(0), Some(9), Some(0)].into_iter()));
        assert!(!starves_others([None, Some(9), None].into_iter()));
        assert!(!starves_others([Some(9), Some(0)].into_iter()));
    }

    #[test]
    fn records_in_memory_count_with_their_size() {
        assert_eq!(limits(&[Memory(100); 64], 2 * MIB), [MIB; 64]);
        assert_eq!(limits(&[Memory(9 * MIB); 5], 2 * MIB), [MIB, MIB, MIB, 0, 0]);
    }
}
