//! Latency of Fetch requests, by stage. The time that a request waits for new records, as its client asked for, is counted separately.

use millrace_formats::types::Nanos;

use super::{Histogram, MainTopic};

/// The stages of a Fetch request in order. Each is named after the event that ends it. A request has either `read_tail` or
/// `read_cold`.
pub const FETCH_STAGES: [&str; 4] = ["queued", "read_tail", "read_cold", "responded"];

/// A Fetch request that has read its records and whose response has not been sent yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchTrace {
    /// When the last byte of the request was received.
    pub received: Nanos,
    /// When and how it read its records.
    pub times: FetchTimes,
    /// Its main topic, if the console records it.
    pub topic: Option<MainTopic>,
    /// Whether another broker has sent it.
    pub is_follower: bool,
}

impl FetchTrace {
    /// How long the request was queued, read records, and waited to be sent. Nanoseconds.
    pub(super) fn durations(&self, now: Nanos) -> [u64; 3] {
        let FetchTimes { started, waited_ns, read_finished, .. } = self.times;
        let between = |from: Nanos, to: Nanos| to.0.saturating_sub(from.0);
        let queued = between(self.received, started);
        let reading = between(started, read_finished).saturating_sub(waited_ns.unwrap_or_default());
        let sending = between(read_finished, now);
        [queued, reading, sending]
    }
}

/// When and how a Fetch request read its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchTimes {
    /// When processing started.
    pub started: Nanos,
    /// How long the request waited for new records, or `None` if it did not wait. Nanoseconds.
    pub waited_ns: Option<u64>,
    /// When the last read completed.
    pub read_finished: Nanos,
    /// Whether any of its records were read from disk.
    pub is_cold: bool,
}

/// Histograms of the latency of Fetch requests. Nanoseconds.
#[derive(Debug, Clone, Default)]
pub struct FetchHistograms {
    /// One histogram per stage, in the order of [`FETCH_STAGES`].
    pub stages: [Histogram; FETCH_STAGES.len()],
    /// From the last byte of the request to the response, without the wait for new records.
    pub total: Histogram,
    /// Waits for new records, of the requests that waited.
    pub waited: Histogram,
}

impl FetchHistograms {
    /// Records a request whose response was just passed to the socket.
    pub fn record(&mut self, trace: &FetchTrace, now: Nanos) {
        let FetchTimes { waited_ns, is_cold, .. } = trace.times;
        let [queued, reading, sending] = trace.durations(now);
        let [queued_hist, tail_hist, cold_hist, responded_hist] = &mut self.stages;
        queued_hist.record(queued);
        if is_cold { cold_hist } else { tail_hist }.record(reading);
        responded_hist.record(sending);
        self.total.record(queued + reading + sending);
        if let Some(waited_ns) = waited_ns {
            self.waited.record(waited_ns);
        }
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (stage, more) in self.stages.iter_mut().zip(&other.stages) {
            stage.merge(more);
        }
        self.total.merge(&other.total);
        self.waited.merge(&other.waited);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(begun: u64, waited_ns: Option<u64>, read: u64, is_cold: bool) -> FetchTrace {
        let times =
            FetchTimes { started: Nanos(begun), waited_ns, read_finished: Nanos(read), is_cold };
        FetchTrace { received: Nanos(100), times, topic: None, is_follower: false }
    }

    #[test]
    fn waiting_for_data_is_not_part_of_the_total() {
        let mut histograms = FetchHistograms::default();
        histograms.record(&trace(110, None, 130, false), Nanos(137));
        histograms.record(&trace(105, Some(500), 700, false), Nanos(703));
        histograms.record(&trace(120, None, 900, true), Nanos(900));
        let mut twice = histograms.clone();
        twice.merge(&histograms);
        for (histograms, times) in [(&histograms, 1), (&twice, 2)] {
            let counts = histograms.stages.each_ref().map(Histogram::count);
            let sums = histograms.stages.each_ref().map(Histogram::sum_ns);
            assert_eq!(counts, [3, 2, 1, 3].map(|count| count * times));
            assert_eq!(sums, [35, 115, 780, 10].map(|sum| sum * times));
            assert_eq!(histograms.total.sum_ns(), sums.iter().sum::<u64>());
            let waited = (histograms.waited.count(), histograms.waited.sum_ns());
            assert_eq!((histograms.total.count(), waited), (3 * times, (times, 500 * times)));
        }
    }
}
