//! Decides how often to sample, from what samples cost.

use std::time::Duration;

use super::snapshot::Snapshot;

pub(super) const WATCHED_INTERVAL: Duration = Duration::from_secs(2);
/// The intervals as multiples of the cost of a sample: 1 % and 0.3 % of a core.
const WATCHED_FACTOR: u32 = 100;
const UNWATCHED_FACTOR: u32 = 333;
/// Only the sampler's thread is measured. The shards and other threads do about as much for a sample.
const THREADS_FACTOR: u32 = 2;

#[derive(Default)]
pub(super) struct Pace {
    /// A moving average of processor time.
    cost: Duration,
}

impl Pace {
    pub(super) fn charge(&mut self, thread_time: Duration) {
        self.cost = (self.cost + thread_time * THREADS_FACTOR) / 2;
    }

    pub(super) fn interval(&self, configured: Duration, is_watched: bool) -> Duration {
        if is_watched {
            configured.min(WATCHED_INTERVAL).max(self.cost * WATCHED_FACTOR)
        } else {
            configured.max(self.cost * UNWATCHED_FACTOR)
        }
    }
}

/// The processor time of this thread, if the kernel tells it.
pub(super) fn thread_time() -> Option<Duration> {
    // The kernel updates the figure when it schedules.
    std::thread::yield_now();
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ').next()?.parse().ok().filter(|it| *it > 0).map(Duration::from_nanos)
}

/// Replaces [`thread_time`] in sandboxes that lack it. The elapsed time would include the waits for brokers.
pub(super) fn estimate(snapshot: Option<&Snapshot>) -> Duration {
    let partitions = snapshot.iter().flat_map(|it| &it.topics).map(|it| it.partitions.len());
    let read = snapshot.iter().flat_map(|it| &it.groups).flat_map(|it| &it.topics);
    Duration::from_micros(partitions.chain(read.map(|it| it.partitions.len())).sum::<usize>() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expensive_samples_are_taken_less_often() {
        let mut pace = Pace::default();
        for (cost_ms, expected) in [(1, [2.0, 10.0]), (50, [10.0, 33.0]), (1, [2.0, 10.0])] {
            (0..20).for_each(|_| pace.charge(Duration::from_millis(cost_ms)));
            let intervals = [true, false].map(|it| pace.interval(Duration::from_secs(10), it));
            assert_eq!(intervals.map(|it| it.as_secs_f64().round()), expected);
        }
    }
}
