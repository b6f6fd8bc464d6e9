//! The times of requests in Kafka's phases (`docs/reference/jmx-metrics.md`). Like Kafka, a busy shard keeps only a sample.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_formats::types::Nanos;

use super::histogram::CoarseHistogram;
use crate::protocol::ApiKey;

/// In each second, the first requests of a kind are all recorded.
const UNSAMPLED_MAX: u64 = 16;
/// Of the others, one stands for this many. A prime does not follow the cycles of clients.
const SAMPLE_WEIGHT: u64 = 31;

/// Nanoseconds in the queue, on this broker, waiting for others or for records, until sending began, and until it ended.
pub type PhaseTimes = [u64; 5];

/// When a connection has sent its last two batches of responses.
#[derive(Debug, Default)]
pub struct Sends {
    /// The batch before the current one.
    pub previous: Range<Nanos>,
    /// The batch that has just been sent.
    pub current: Range<Nanos>,
}

impl Sends {
    /// The duration of the current batch.
    pub(super) const fn sending_ns(&self) -> u64 {
        self.current.end.0.saturating_sub(self.current.start.0)
    }

    /// How long the previous batch has occupied the socket after `ready`.
    pub(super) fn blocked_ns(&self, ready: Nanos) -> u64 {
        self.previous.end.0.saturating_sub(self.previous.start.max(ready).0)
    }
}

/// A request other than Produce and Fetch that has started.
#[derive(Debug, Clone, Copy)]
pub struct OtherRequest {
    /// Its API.
    pub api: ApiKey,
    /// When its last byte was received.
    pub received: Nanos,
    /// When processing started.
    pub started: Nanos,
}

/// The times of one kind of request.
#[derive(Debug, Clone, Default)]
pub struct Phases {
    /// All requests, whether they are in the sample or not.
    pub count: u64,
    /// In the order of [`PhaseTimes`], and then their sum.
    pub histograms: [CoarseHistogram; 6],
    second_end_ns: u64,
    unsampled_until: u64,
}

impl Phases {
    /// Counts a request, and asks for its times if it is in the sample.
    pub(super) fn record(&mut self, now: Nanos, times: impl FnOnce() -> PhaseTimes) {
        if now.0 >= self.second_end_ns {
            (self.second_end_ns, self.unsampled_until) =
                (now.plus_ms(1_000).0, self.count + UNSAMPLED_MAX);
        }
        self.count += 1;
        let weight = if self.count <= self.unsampled_until { 1 } else { SAMPLE_WEIGHT };
        if weight == 1 || self.count.is_multiple_of(SAMPLE_WEIGHT) {
            let times = times();
            for (histogram, ns) in
                self.histograms.iter_mut().zip(times.into_iter().chain([times.iter().sum()]))
            {
                histogram.record(ns, weight);
            }
        }
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.histograms
            .iter_mut()
            .zip(other.histograms.iter())
            .for_each(|(own, more)| own.merge(more));
    }
}

/// The times of the requests of one shard since the start.
#[derive(Debug, Clone, Default)]
pub struct RequestPhases {
    /// Of Produce requests.
    pub produce: Phases,
    /// Of the fetches of consumers, and of followers.
    pub fetch: [Phases; 2],
    /// Their time on this broker includes any waiting.
    pub others: BTreeMap<ApiKey, Phases>,
}

impl RequestPhases {
    /// Records a request whose response has been sent.
    pub fn record_other(
        &mut self,
        OtherRequest { api, received, started }: OtherRequest,
        sends: &Sends,
    ) {
        self.others.entry(api).or_default().record(sends.current.end, || {
            let processing = sends.current.start.0.saturating_sub(started.0);
            [started.0.saturating_sub(received.0), processing, 0, 0, sends.sending_ns()]
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_represents_bursts_and_quiet_times_alike() {
        let mut phases = Phases::default();
        let burst = UNSAMPLED_MAX + 100 * SAMPLE_WEIGHT;
        (0..burst).for_each(|_| phases.record(Nanos(0), || [1_000; 5]));
        (1..=3)
            .for_each(|second| phases.record(Nanos(0).plus_ms(second * 1_000), || [1_000_000; 5]));
        let totals: Vec<_> = phases.histograms[5].buckets().filter(|it| it.1 > 0).collect();
        assert_eq!((phases.count, totals[0].1, totals[1].1), (burst + 3, burst, 3));
        assert!(totals[1].0.abs_diff(5_000_000) < 5_000_000 / 16, "{totals:?}");
    }
}
