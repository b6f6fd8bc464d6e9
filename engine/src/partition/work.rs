//! Estimates how much CPU time a partition has cost recently.
//!
//! Only the ratios between partitions matter, because a shard measures its own CPU time. They count the connections too.

use millrace_formats::types::Nanos;

/// The estimate halves each time that this bit of the monotonic clock changes, which is about twice a second.
const PERIOD_BITS: u32 = 29;
const BATCH_NS: u64 = 4_000;
const READ_NS: u64 = 3_000;
/// A compressed byte is validated as several.
const COMPRESSED_BYTE_NS: u64 = 5;

/// A sum of nanoseconds that decays.
#[derive(Debug, Clone, Copy, Default)]
pub struct RecentWork {
    sum: u64,
    period: u64,
}

impl RecentWork {
    /// Counts a batch that was appended.
    #[inline]
    pub fn appended(&mut self, now: Nanos, bytes: u64, is_validated_compressed: bool) {
        let copy_ns = if is_validated_compressed { COMPRESSED_BYTE_NS * bytes } else { bytes / 2 };
        self.add(now, BATCH_NS + copy_ns);
    }

    /// Counts a read.
    #[inline]
    pub fn read(&mut self, now: Nanos, bytes: usize) {
        self.add(now, READ_NS + bytes as u64 / 3);
    }

    /// The estimate for about the last second.
    #[must_use]
    #[inline]
    pub fn at(self, now: Nanos) -> u64 {
        self.sum >> (now.0 >> PERIOD_BITS).saturating_sub(self.period).min(63)
    }

    #[inline]
    fn add(&mut self, now: Nanos, ns: u64) {
        *self = Self { sum: self.at(now) + ns, period: self.period.max(now.0 >> PERIOD_BITS) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_follows_the_rate_and_fades() {
        let [mut fast, mut slow] = [RecentWork::default(); 2];
        for ms in 0..5_000 {
            fast.appended(Nanos(0).plus_ms(ms), 1_000, false);
            if ms % 4 == 0 {
                slow.appended(Nanos(0).plus_ms(ms), 1_000, false);
            }
        }
        let end = Nanos(0).plus_ms(5_000);
        assert_eq!((10 * fast.at(end) + slow.at(end) / 2) / slow.at(end), 40);
        assert_eq!(fast.at(end.plus_ms(60_000)), 0);
    }
}
