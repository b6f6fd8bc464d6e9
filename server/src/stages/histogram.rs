//! A histogram of durations with fixed buckets: linear up to a microsecond, then 32 buckets per power of two. The width of a bucket is
//! at most 1/32 of the durations in it.

use crate::limits::STAGE_NS_MAX;

/// Buckets per power of two, as an exponent of two.
const SUB_BUCKET_BITS: u32 = 5;
const SUB_BUCKETS: usize = 1 << SUB_BUCKET_BITS;
/// All buckets below this power of two have the same width. Nanoseconds.
const LINEAR_BITS: u32 = 10;
/// Durations above this power of two go into the last bucket. Nanoseconds.
const MAX_BITS: u32 = 37;
const BUCKETS: usize = SUB_BUCKETS * (1 + (MAX_BITS - LINEAR_BITS) as usize);

const _: () = assert!(1 << MAX_BITS >= STAGE_NS_MAX);

/// The counts of `N` buckets. They take no memory while all are zero, as they are on most shards.
#[derive(Debug, Clone, Default)]
struct Counts<const N: usize>(Option<Box<[u64; N]>>);

impl<const N: usize> Counts<N> {
    fn all_mut(&mut self) -> &mut [u64; N] {
        self.0.get_or_insert_with(|| Box::new([0; N]))
    }

    fn merge(&mut self, other: &Self) {
        let Some(other) = other.0.as_deref() else { return };
        self.all_mut().iter_mut().zip(other).for_each(|(count, more)| *count += more);
    }
}

/// A histogram of durations.
#[derive(Debug, Clone, Default)]
pub struct Histogram {
    counts: Counts<BUCKETS>,
    count: u64,
    sum_ns: u64,
    max_ns: u64,
}

/// The bucket of a duration. Upper bounds are inclusive, lower bounds exclusive.
fn bucket_index(ns: u64) -> usize {
    let ns = ns.saturating_sub(1).min((1 << MAX_BITS) - 1);
    // How many times 1,024 ns fit into the duration, as a rounded-up power of two.
    let doubling = (u64::BITS - (ns >> LINEAR_BITS).leading_zeros()) as usize;
    let shift = LINEAR_BITS as usize - SUB_BUCKET_BITS as usize + doubling.saturating_sub(1);
    let step = (ns >> shift) as usize & (SUB_BUCKETS - 1);
    doubling * SUB_BUCKETS + step
}

/// The longest duration in a bucket.
fn upper_bound_ns(bucket: usize) -> u64 {
    let (doubling, step) = (bucket / SUB_BUCKETS, (bucket % SUB_BUCKETS) as u64);
    if doubling == 0 {
        return (step + 1) << (LINEAR_BITS - SUB_BUCKET_BITS);
    }
    let exponent = LINEAR_BITS as usize - 1 + doubling;
    (SUB_BUCKETS as u64 + step + 1) << (exponent - SUB_BUCKET_BITS as usize)
}

impl Histogram {
    /// Adds a duration.
    pub fn record(&mut self, ns: u64) {
        self.counts.all_mut()[bucket_index(ns)] += 1;
        self.count += 1;
        self.sum_ns = self.sum_ns.saturating_add(ns);
        self.max_ns = self.max_ns.max(ns);
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.counts.merge(&other.counts);
        self.count += other.count;
        self.sum_ns = self.sum_ns.saturating_add(other.sum_ns);
        self.max_ns = self.max_ns.max(other.max_ns);
    }

    /// The number of durations.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// The sum of all durations. Nanoseconds.
    #[must_use]
    pub const fn sum_ns(&self) -> u64 {
        self.sum_ns
    }

    /// The longest duration. Nanoseconds.
    #[must_use]
    pub const fn max_ns(&self) -> u64 {
        self.max_ns
    }

    /// The non-empty buckets: the longest duration in nanoseconds, and the count.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        let counts = self.counts.0.iter().flat_map(|counts| counts.iter().enumerate());
        let used = counts.filter(|(_, count)| **count > 0);
        used.map(|(bucket, count)| (upper_bound_ns(bucket), *count))
    }
}

/// How many buckets of a [`Histogram`] form one of a [`CoarseHistogram`].
const COARSENESS: usize = 4;

/// A smaller histogram. The middle of a bucket differs from its durations by at most 1/16.
#[derive(Debug, Clone, Default)]
pub struct CoarseHistogram(Counts<{ BUCKETS / COARSENESS }>);

impl CoarseHistogram {
    pub(super) fn record(&mut self, ns: u64, count: u64) {
        self.0.all_mut()[bucket_index(ns) / COARSENESS] += count;
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.0.merge(&other.0);
    }

    /// All buckets: the duration in the middle in nanoseconds, and the count.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        let counts = self.0.0.as_deref().copied().unwrap_or([0; _]);
        (COARSENESS / 2 - 1..BUCKETS).step_by(COARSENESS).map(upper_bound_ns).zip(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_narrow_and_contain_their_durations() {
        let mut ns: u64 = 1;
        while ns < 1 << MAX_BITS {
            for ns in [ns - 1, ns, ns + 1] {
                let end = upper_bound_ns(bucket_index(ns));
                assert!(ns <= end, "{ns} is in the bucket up to {end}");
                assert!(end - ns <= (ns / 32).max(32), "{ns} is in the bucket up to {end}");
            }
            ns += ns / 7 + 1;
        }
        let ends: Vec<u64> = (0..BUCKETS).map(upper_bound_ns).collect();
        assert!(ends.is_sorted_by(|a, b| a < b));
        for (index, end) in ends.into_iter().enumerate() {
            assert_eq!(bucket_index(end), index, "{end}");
        }
        assert_eq!(bucket_index(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn merging_adds_counts_and_sums() {
        let (mut one, mut other) = (Histogram::default(), Histogram::default());
        one.record(100);
        one.record(5_000_000);
        other.record(100);
        one.merge(&other);
        assert_eq!((one.count(), one.sum_ns(), one.max_ns()), (3, 5_000_200, 5_000_000));
        let buckets: Vec<_> = one.buckets().collect();
        assert_eq!(buckets.len(), 2);
        assert_eq!(buckets[0], (128, 2));
        assert!((5_000_000..5_160_000).contains(&buckets[1].0));
    }
}
