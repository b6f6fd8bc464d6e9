//! One quota of one owner, as a token bucket that all shards share.

use std::hash::{DefaultHasher, Hash, Hasher};

use millrace_engine::rpc::ShardClient;
use millrace_formats::types::Nanos;
use millrace_metadata::quota_kind::QuotaKind;

const NANOS_PER_SECOND: f64 = 1e9;

/// A limit on what its owner uses per second: bytes, nanoseconds, partitions or connections.
#[derive(Debug, Clone, Copy)]
pub struct Rate {
    pub(super) kind: QuotaKind,
    key: u64,
    pub(super) per_second: f64,
    window_ms: u64,
    /// For how long usage counts at least. It counts for twice as long at most.
    period_ns: u64,
}

impl Rate {
    /// The owner can save up the quota of `window_ms`. Usage is counted for this value of the quota only, so that a new value applies at once.
    #[must_use]
    pub fn new(kind: QuotaKind, owner: impl Hash, per_second: f64, window_ms: u64) -> Self {
        let mut hasher = DefaultHasher::new();
        (kind, owner, per_second.to_bits()).hash(&mut hasher);
        Self { kind, key: hasher.finish(), per_second, window_ms, period_ns: u64::MAX }
    }

    /// Makes usage count for only one to two times `ms`.
    pub(super) const fn forgetting_after(self, ms: u64) -> Self {
        Self { period_ns: ms.saturating_mul(1_000_000), ..self }
    }

    /// Counts a usage. Returns for how many milliseconds the owner has to pause to be within the limit.
    #[must_use]
    pub fn record(&self, client: &ShardClient, amount: f64) -> u64 {
        let now = client.env().now();
        let at = client.signals().quota_usage.record(
            self.key,
            now,
            self.period_ns,
            self.duration_ns(amount),
        );
        at.ms_since(now.plus_ms(self.window_ms))
    }

    /// What [`Self::record`] would return.
    #[must_use]
    pub fn excess_ms(&self, client: &ShardClient, amount: f64) -> u64 {
        let now = client.env().now();
        let at =
            client.signals().quota_usage.within_limit_at(self.key, now, self.period_ns).max(now);
        Nanos(at.0.saturating_add(self.duration_ns(amount))).ms_since(now.plus_ms(self.window_ms))
    }

    /// How much the owner can use now without a pause.
    pub(super) fn available(&self, client: &ShardClient) -> f64 {
        let now = client.env().now();
        let at =
            client.signals().quota_usage.within_limit_at(self.key, now, self.period_ns).max(now);
        now.plus_ms(self.window_ms).ms_since(at) as f64 / 1000.0 * self.per_second
    }

    fn duration_ns(&self, amount: f64) -> u64 {
        (amount * NANOS_PER_SECOND / self.per_second) as u64
    }
}
