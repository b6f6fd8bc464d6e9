//! Measures the end-to-end latency of batches without a stamp. Matches acknowledgements with arrivals at consumers by
//! partition and offset.
#![expect(
    clippy::disallowed_types,
    reason = "the producer and the consumers of a batch may be on different threads"
)]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::measure::recorder::Recorder;

/// When more batches of a stripe wait for their acknowledgement or arrival, those with the lowest partition and offset are dropped.
const TRACKED_BATCHES_MAX: usize = 200_000;

/// Partition and base offset.
type BatchPosition = (i32, i64);

/// Scheduled send times of the records of a batch, as `(scheduled_ns, records)`.
type ScheduledTimes = Box<[(u64, u64)]>;

/// The default value tracks nothing. Clones share their batches.
#[derive(Clone, Default)]
pub struct EndToEndTracker {
    /// How many consumers receive each record. Zero disables tracking.
    consumers: usize,
    /// Divided by partition, so that threads rarely wait for each other.
    stripes: Arc<[Mutex<PendingBatches>]>,
}

#[derive(Default)]
struct PendingBatches {
    /// Batches that have not reached all consumers, with the number of consumers still missing.
    acknowledged: BTreeMap<BatchPosition, (ScheduledTimes, usize)>,
    /// Arrival times of batches that reached a consumer before their acknowledgement reached the producer.
    early_arrivals: BTreeMap<BatchPosition, Vec<u64>>,
}

impl EndToEndTracker {
    pub fn new(consumers: usize, threads: usize) -> Self {
        Self { consumers, stripes: (0..threads).map(|_| Mutex::default()).collect() }
    }

    fn pending(&self, partition: i32) -> MutexGuard<'_, PendingBatches> {
        let stripe = &self.stripes[partition.unsigned_abs() as usize % self.stripes.len()];
        stripe.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_enabled(&self) -> bool {
        self.consumers > 0
    }

    pub fn record_ack(
        &mut self,
        partition: i32,
        offset: i64,
        scheduled_times: impl Iterator<Item = (u64, u64)>,
        recorder: &mut Recorder,
    ) {
        let scheduled_times: ScheduledTimes = scheduled_times.collect();
        let mut pending = self.pending(partition);
        let early = pending.early_arrivals.remove(&(partition, offset)).unwrap_or_default();
        for now_ns in &early {
            record_latencies(&scheduled_times, *now_ns, recorder);
        }
        if early.len() < self.consumers {
            let missing = self.consumers - early.len();
            pending.acknowledged.insert((partition, offset), (scheduled_times, missing));
            pending.limit_size();
        }
    }

    pub fn record_arrival(
        &mut self,
        partition: i32,
        offset: i64,
        now_ns: u64,
        recorder: &mut Recorder,
    ) {
        let (position, mut pending) = ((partition, offset), self.pending(partition));
        let Some((scheduled_times, missing)) = pending.acknowledged.get_mut(&position) else {
            pending.early_arrivals.entry(position).or_default().push(now_ns);
            return pending.limit_size();
        };
        record_latencies(scheduled_times, now_ns, recorder);
        *missing -= 1;
        if *missing == 0 {
            pending.acknowledged.remove(&position);
        }
    }
}

impl PendingBatches {
    fn limit_size(&mut self) {
        if self.acknowledged.len() > TRACKED_BATCHES_MAX {
            self.acknowledged.pop_first();
        }
        if self.early_arrivals.len() > TRACKED_BATCHES_MAX {
            self.early_arrivals.pop_first();
        }
    }
}

fn record_latencies(scheduled_times: &[(u64, u64)], now_ns: u64, recorder: &mut Recorder) {
    for (scheduled_ns, records) in scheduled_times {
        recorder.record_arrival(*scheduled_ns, *records, now_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrival_and_acknowledgement_may_come_in_any_order() {
        let mut recorder = Recorder::new(0..1_000_000, &[]);
        let mut tracker = EndToEndTracker::new(2, 1);
        tracker.record_arrival(0, 10, 5_000, &mut recorder);
        tracker.record_ack(0, 10, [(1_000, 3)].into_iter(), &mut recorder);
        assert_eq!(recorder.end_to_end.len(), 3);
        tracker.record_arrival(0, 10, 9_000, &mut recorder);
        assert_eq!(recorder.end_to_end.len(), 6);
        let pending = tracker.pending(0);
        assert!(pending.acknowledged.is_empty() && pending.early_arrivals.is_empty());
        assert_eq!(recorder.end_to_end.max() / 1000, 8);
    }
}
