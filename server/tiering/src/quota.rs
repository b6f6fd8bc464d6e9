//! Limits the bytes per second that a node uploads or reads from the store.

use std::cell::Cell;

use millrace_formats::types::Nanos;

/// Unused time counts for this long, so that late timers do not lower the rate.
const CREDIT_NS: u64 = 20_000_000;

/// A rate limit. Each call names the current limit in bytes per second, because it can change at run time.
#[derive(Debug, Default)]
pub struct Quota {
    /// The recorded bytes that the limit did not allow yet at `updated`. Negative for a credit.
    excess: Cell<i128>,
    updated: Cell<Nanos>,
}

impl Quota {
    /// Counts `bytes` as transferred.
    pub fn record(&self, now: Nanos, bytes: u64, limit: u64) {
        self.excess.set(self.excess_at(now, limit) + i128::from(bytes));
        self.updated.set(now);
    }

    /// The time until the recorded bytes are within the limit, or 0 if they are.
    #[must_use]
    pub fn delay_ms(&self, now: Nanos, limit: u64) -> u64 {
        let excess = u64::try_from(self.excess_at(now, limit)).unwrap_or(0);
        excess.saturating_mul(1_000).div_ceil(limit.max(1))
    }

    fn excess_at(&self, now: Nanos, limit: u64) -> i128 {
        let allowed = |ns: u64| i128::from(limit).saturating_mul(ns.into()) / 1_000_000_000;
        let elapsed_ns = now.0.saturating_sub(self.updated.get().0);
        (self.excess.get() - allowed(elapsed_ns)).max(-allowed(CREDIT_NS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Nanos = Nanos(0).plus_ms(3_600_000);

    #[test]
    fn idle_time_allows_no_burst() {
        let quota = Quota::default();
        assert_eq!(quota.delay_ms(START, 1_000), 0);
        quota.record(START, 2_020, 1_000);
        let delays = [0, 1_500, 2_000].map(|ms| quota.delay_ms(START.plus_ms(ms), 1_000));
        assert_eq!(delays, [2_000, 500, 0]);
    }

    #[test]
    fn changed_limit_applies_at_once() {
        let quota = Quota::default();
        quota.record(START, 1 << 30, u64::MAX);
        assert_eq!(quota.delay_ms(START, u64::MAX), 0);
        quota.record(START, 1_000, 1);
        assert_eq!(quota.delay_ms(START, 1), 1_000_000);
        assert_eq!(quota.delay_ms(START.plus_ms(1), u64::MAX), 0);
    }
}
