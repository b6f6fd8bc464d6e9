//! How late sleeping threads wake up. Hosts that limit the CPU time of a virtual machine may count its disk operations, and suspend the
//! whole machine when the limit is reached. Such pauses are part of every latency that is measured on it.

use std::io;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::clock::{Clock, sleep};
use crate::measure::latency::{LatencySummary, new_histogram};
use crate::sys;

/// As often as requests arrive at a moderate load.
const INTERVAL_NS: u64 = 150_000;

/// A thread that sleeps this much longer than it wanted to was paused.
const PAUSE_NS_MIN: u64 = 3_000_000;
/// Intervals between pauses count as equal if they differ by at most this much.
const PERIOD_TOLERANCE_NS: u64 = 1_000_000;
/// Shorter periods are the time slices of a core that is shared with other threads.
const PERIOD_NS_MIN: u64 = 40_000_000;
/// Fewer equal intervals could be a coincidence.
const EQUAL_INTERVALS_MIN: usize = 4;

pub struct WakeUps {
    pub delay_us: LatencySummary,
    /// The time from the end of a pause to the end of the next one, if it is mostly the same, as with a CPU quota.
    pub pause_period_us: Option<f64>,
}

/// Wakes a thread for each core at a constant rate, while this thread does `work`.
pub fn measure_during(
    duration: Duration,
    work: impl FnOnce() -> io::Result<()>,
) -> io::Result<WakeUps> {
    // New threads inherit it.
    sys::minimize_timer_slack()?;
    let cores = crate::sys::available_cores();
    std::thread::scope(|scope| {
        let sleepers: Vec<_> = (0..cores).map(|_| scope.spawn(|| wake_up(duration))).collect();
        work()?;
        let (mut delays, mut period_ns) = (new_histogram(), None);
        for sleeper in sleepers {
            let (own, pause_ends_ns) =
                sleeper.join().map_err(|_| io::Error::other("a sleeping thread panicked"))?;
            delays.add(own).map_err(io::Error::other)?;
            period_ns = period_ns.or(period(&pause_ends_ns));
        }
        let pause_period_us = period_ns.map(|ns| ns as f64 / 1e3);
        Ok(WakeUps { delay_us: LatencySummary::of(&delays), pause_period_us })
    })
}

/// Returns the delays, and the times at which pauses ended.
fn wake_up(duration: Duration) -> (Histogram<u64>, Vec<u64>) {
    let (clock, mut delays) = (Clock::start(), new_histogram());
    let (mut previous_ns, mut pause_ends_ns) = (0, Vec::new());
    let times = (0..duration.as_nanos() as u64).step_by(INTERVAL_NS as usize);
    for due_ns in times.take_while(|_| !sys::is_interrupted()) {
        sleep(Duration::from_nanos(due_ns.saturating_sub(clock.now_ns())));
        let now_ns = clock.now_ns();
        delays.saturating_record(now_ns.saturating_sub(due_ns));
        if now_ns - previous_ns > INTERVAL_NS + PAUSE_NS_MIN {
            pause_ends_ns.push(now_ns);
        }
        previous_ns = now_ns;
    }
    (delays, pause_ends_ns)
}

/// The interval between ascending times, if more than half of the intervals are equal.
fn period(times_ns: &[u64]) -> Option<u64> {
    let mut intervals: Vec<_> = times_ns.windows(2).map(|pair| pair[1] - pair[0]).collect();
    intervals.sort_unstable();
    let median = *intervals.get(intervals.len() / 2).filter(|ns| **ns >= PERIOD_NS_MIN)?;
    let equal = intervals.iter().filter(|ns| ns.abs_diff(median) <= PERIOD_TOLERANCE_NS).count();
    (equal >= EQUAL_INTERVALS_MIN && equal > intervals.len() / 2).then_some(median)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_regular_pauses_have_a_period() {
        let period_ms = |times_ms: &[u64]| {
            let times_ns: Vec<_> = times_ms.iter().map(|ms| ms * 1_000_000).collect();
            period(&times_ns).map(|ns| ns / 1_000_000)
        };
        assert_eq!(period_ms(&[160, 261, 360, 660, 760, 860, 890, 960, 1060]), Some(100));
        assert_eq!(period_ms(&[10, 90, 230, 250, 470, 570, 600, 910]), None);
        assert_eq!(period_ms(&[100, 200, 300]), None);
        assert_eq!(period_ms(&[8, 16, 24, 32, 40, 48]), None);
        assert_eq!(period_ms(&[]), None);
    }
}
