//! Records the latencies and counters of the measured window, and the time series of the whole run.

use std::collections::BTreeMap;
use std::ops::Range;

use hdrhistogram::Histogram;

use super::counters::Counters;
use super::histogram_log::HistogramLog;
use super::latency::{LatencySummary, heatmap, new_histogram};
use super::lateness::{LATE_THRESHOLD_NS, Lateness, STALL_THRESHOLD_NS};
use super::second_stats::SecondStats;
use super::transactions::TransactionRecorder;

/// A part of the run with its own rate.
pub struct Phase {
    /// Scheduled send times of its records, nanoseconds of the run's clock.
    pub span: Range<u64>,
    pub produce: Histogram<u64>,
    pub acked_records: u64,
}

pub struct Recorder {
    /// The measured window, nanoseconds of the run's clock. Latencies belong to the window if the scheduled send time
    /// is in it, counters if the event is in it.
    pub window: Range<u64>,
    pub counters: Counters,
    /// From the scheduled send time to the acknowledgement.
    pub produce: Histogram<u64>,
    /// From the actual send time to the acknowledgement.
    pub service_time: Histogram<u64>,
    /// From the scheduled send time to the arrival at a consumer.
    pub end_to_end: Histogram<u64>,
    /// How late the event loop of the load generator woke up.
    pub wakeup_latency: Histogram<u64>,
    pub transactions: TransactionRecorder,
    /// By name, including those outside the measured window.
    pub errors: BTreeMap<String, u64>,
    pub phases: Vec<Phase>,
    second: OpenSecond,
    pub seconds: Vec<SecondStats>,
    /// The histograms of each second. They are kept encoded, because histograms would need too much memory in a long
    /// run.
    pub histogram_log: HistogramLog,
}

#[derive(Clone, Copy, Debug)]
pub struct AckedBatch {
    pub records: u64,
    pub bytes: u64,
    pub batch_bytes: u64,
    pub sent_ns: u64,
    pub acked_ns: u64,
}

/// What has been recorded since the last entry of the time series.
pub struct OpenSecond {
    produce: Histogram<u64>,
    end_to_end: Histogram<u64>,
    produced_records: u64,
    produced_bytes: u64,
    consumed_bytes: u64,
    errors: u64,
}

impl OpenSecond {
    fn new() -> Self {
        let (produce, end_to_end) = (new_histogram(), new_histogram());
        Self {
            produce,
            end_to_end,
            produced_records: 0,
            produced_bytes: 0,
            consumed_bytes: 0,
            errors: 0,
        }
    }
}

fn add_histogram(sum: &mut Histogram<u64>, more: &Histogram<u64>) {
    sum.add(more).expect("all histograms of a run have the same bounds");
}

impl Recorder {
    /// `phases` are the spans of the phases, in order.
    pub fn new(window: Range<u64>, phases: &[Range<u64>]) -> Self {
        let phase = |span: &Range<u64>| Phase {
            span: span.clone(),
            produce: new_histogram(),
            acked_records: 0,
        };
        Self {
            window,
            counters: Counters::default(),
            produce: new_histogram(),
            service_time: new_histogram(),
            end_to_end: new_histogram(),
            wakeup_latency: new_histogram(),
            transactions: TransactionRecorder::new(),
            errors: BTreeMap::new(),
            phases: phases.iter().map(phase).collect(),
            second: OpenSecond::new(),
            seconds: Vec::new(),
            histogram_log: HistogramLog::default(),
        }
    }

    /// Records an acknowledged batch. `scheduled_times` are the scheduled send times of its records, as
    /// `(scheduled_ns, records)`.
    pub fn record_ack(
        &mut self,
        acked: &AckedBatch,
        scheduled_times: impl Iterator<Item = (u64, u64)>,
    ) {
        for (scheduled_ns, records) in scheduled_times {
            let latency = acked.acked_ns.saturating_sub(scheduled_ns);
            self.second.produce.saturating_record_n(latency, records);
            if self.window.contains(&scheduled_ns) {
                self.produce.saturating_record_n(latency, records);
            }
            if !self.phases.is_empty() {
                let at = self.phases.partition_point(|phase| phase.span.end <= scheduled_ns);
                if let Some(phase) = self.phases.get_mut(at)
                    && phase.span.contains(&scheduled_ns)
                {
                    phase.produce.saturating_record_n(latency, records);
                    phase.acked_records += records;
                }
            }
        }
        if self.window.contains(&acked.sent_ns) {
            let service = acked.acked_ns.saturating_sub(acked.sent_ns);
            self.service_time.saturating_record_n(service, acked.records);
        }
        self.second.produced_records += acked.records;
        self.second.produced_bytes += acked.bytes;
        if self.window.contains(&acked.acked_ns) {
            self.counters.acked_records += acked.records;
            self.counters.acked_bytes += acked.bytes;
            self.counters.acked_batch_bytes += acked.batch_bytes;
        }
    }

    pub fn record_produce_response(&mut self, now_ns: u64) {
        if self.window.contains(&now_ns) {
            self.counters.produce_requests += 1;
        }
    }

    /// Counts records with `bytes` of values that arrived in `batch_bytes` of batches.
    pub fn record_consumed(&mut self, records: u64, bytes: u64, batch_bytes: u64, now_ns: u64) {
        self.second.consumed_bytes += bytes;
        if self.window.contains(&now_ns) {
            self.counters.consumed_records += records;
            self.counters.consumed_bytes += bytes;
            self.counters.consumed_batch_bytes += batch_bytes;
        }
    }

    pub fn record_fetch_response(&mut self, now_ns: u64) {
        if self.window.contains(&now_ns) {
            self.counters.fetch_requests += 1;
        }
    }

    /// Records the end-to-end latency of `records` with the same scheduled send time.
    pub fn record_arrival(&mut self, scheduled_ns: u64, records: u64, now_ns: u64) {
        let latency = now_ns.saturating_sub(scheduled_ns);
        self.second.end_to_end.saturating_record_n(latency, records);
        if self.window.contains(&scheduled_ns) {
            self.end_to_end.saturating_record_n(latency, records);
        }
    }

    /// Counts `records` that were ready at `ready_ns` and sent at `sent_ns` if they were late.
    pub fn record_send(
        &mut self,
        records: u64,
        ready_ns: u64,
        lateness: &mut Lateness,
        sent_ns: u64,
    ) {
        let is_caused_by_client = lateness.record_send(ready_ns, sent_ns);
        if !self.window.contains(&ready_ns) || sent_ns <= ready_ns + LATE_THRESHOLD_NS {
            return;
        }
        self.counters.late_sends += records;
        if is_caused_by_client {
            self.counters.late_sends_by_client += records;
            if sent_ns > ready_ns + STALL_THRESHOLD_NS {
                self.counters.stalled_sends += records;
            }
        }
    }

    /// Records that the event loop was to wake up at `scheduled_ns` and did so at `now_ns`.
    pub fn record_wakeup(&mut self, scheduled_ns: u64, now_ns: u64) {
        if self.window.contains(&now_ns) {
            self.wakeup_latency.saturating_record(now_ns.saturating_sub(scheduled_ns));
        }
    }

    pub fn record_error(&mut self, name: impl Into<String>) {
        *self.errors.entry(name.into()).or_default() += 1;
        self.second.errors += 1;
    }

    pub fn error_count(&self) -> u64 {
        self.errors.values().sum()
    }

    pub fn take_second(&mut self) -> OpenSecond {
        std::mem::replace(&mut self.second, OpenSecond::new())
    }

    /// Adds a thread's part of the current second.
    pub fn add_second(&mut self, part: &OpenSecond) {
        add_histogram(&mut self.second.produce, &part.produce);
        add_histogram(&mut self.second.end_to_end, &part.end_to_end);
        self.second.produced_records += part.produced_records;
        self.second.produced_bytes += part.produced_bytes;
        self.second.consumed_bytes += part.consumed_bytes;
        self.second.errors += part.errors;
    }

    /// Appends the entry of the second `span` to the time series. The load started at `begin_ns`.
    pub fn close_second(
        &mut self,
        begin_ns: u64,
        span: Range<u64>,
        broker_cpu_s: Option<f64>,
        client_cpu_s: f64,
    ) -> &SecondStats {
        let OpenSecond {
            produce,
            end_to_end,
            produced_records,
            produced_bytes,
            consumed_bytes,
            errors,
        } = self.take_second();
        let second = SecondStats {
            at_s: span.end.saturating_sub(begin_ns) as f64 / 1e9,
            warmup: span.start + span.end < 2 * self.window.start,
            produced_records,
            produced_bytes,
            consumed_bytes,
            produce_latency_us: LatencySummary::of(&produce),
            end_to_end_latency_us: LatencySummary::of(&end_to_end),
            broker_cpu_s,
            client_cpu_s,
            errors,
            produce_heatmap: heatmap(&produce),
            end_to_end_heatmap: heatmap(&end_to_end),
        };
        self.histogram_log.push("produce", &span, &produce);
        self.histogram_log.push("end_to_end", &span, &end_to_end);
        self.seconds.push(second);
        &self.seconds[self.seconds.len() - 1]
    }

    /// Appends another run. Its time series follows this one.
    pub fn merge(&mut self, other: &Self) {
        self.add_totals(other);
        let offset_s = self.seconds.last().map_or(0.0, |second| second.at_s);
        self.seconds.extend(other.seconds.iter().map(|second| {
            let mut second = second.clone();
            second.at_s += offset_s;
            second
        }));
        self.histogram_log.append(&other.histogram_log);
    }

    /// Adds everything but the time series.
    pub fn add_totals(&mut self, other: &Self) {
        self.counters.add(&other.counters);
        self.transactions.merge(&other.transactions);
        for (mine, theirs) in [
            (&mut self.produce, &other.produce),
            (&mut self.service_time, &other.service_time),
            (&mut self.end_to_end, &other.end_to_end),
            (&mut self.wakeup_latency, &other.wakeup_latency),
        ] {
            add_histogram(mine, theirs);
        }
        for (name, count) in &other.errors {
            *self.errors.entry(name.clone()).or_default() += count;
        }
        for (mine, theirs) in self.phases.iter_mut().zip(&other.phases) {
            add_histogram(&mut mine.produce, &theirs.produce);
            mine.acked_records += theirs.acked_records;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_phase_does_not_include_the_warmup() {
        let mut recorder = Recorder::new(100..300, &[100..200, 200..300]);
        let acked = AckedBatch { records: 7, bytes: 7, batch_bytes: 7, sent_ns: 0, acked_ns: 250 };
        recorder.record_ack(&acked, [(99, 1), (100, 2), (200, 4)].into_iter());
        let records: Vec<u64> = recorder.phases.iter().map(|phase| phase.acked_records).collect();
        assert_eq!(records, [2, 4]);
    }

    #[test]
    fn latency_starts_at_the_scheduled_time_and_service_time_at_the_send() {
        let mut recorder = Recorder::new(0..u64::MAX, &[]);
        let (sent_ns, acked_ns) = (999_000_000, 1_000_000_000);
        let acked = AckedBatch { records: 1000, bytes: 0, batch_bytes: 0, sent_ns, acked_ns };
        recorder.record_ack(&acked, (0..1000).map(|ms| (ms * 1_000_000, 1)));
        let LatencySummary { mean, p50, p90, p99, max, .. } = LatencySummary::of(&recorder.produce);
        let found = [LatencySummary::of(&recorder.service_time).max, mean, p50, p90, p99, max];
        for (us, ms) in found.into_iter().zip([1.0, 500.5, 500.0, 900.0, 990.0, 1000.0]) {
            assert!((us / 1e3 / ms - 1.0).abs() < 0.003, "{us} µs instead of {ms} ms");
        }
    }

    #[test]
    fn only_long_delays_count_as_stalls() {
        let mut recorder = Recorder::new(0..u64::MAX, &[]);
        for (records, delay_ns) in [(1, LATE_THRESHOLD_NS), (2, STALL_THRESHOLD_NS), (4, 1 << 30)] {
            recorder.record_send(records, 0, &mut Lateness::default(), delay_ns);
        }
        let counters = recorder.counters;
        assert_eq!((counters.late_sends_by_client, counters.stalled_sends), (6, 4));
    }
}
