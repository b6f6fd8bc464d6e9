//! How late sleeping threads wake up. Hosts that limit the CPU time of a virtual machine may count its disk operations, and suspend the
//! whole machine when the limit is reached. Such pauses are part of every latency that is measured on it.

use std::io;
use std::num::NonZero;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::clock::{Clock, sleep};
use crate::measure::latency::{LatencySummary, new_histogram};
use crate::sys;

/// As often as requests arrive at a moderate load.
const INTERVAL_NS: u64 = 150_000;

/// Wakes a thread for each core at a constant rate, while this thread does `work`. Returns the delays.
pub fn latency_during(
    duration: Duration,
    work: impl FnOnce() -> io::Result<()>,
) -> io::Result<LatencySummary> {
    // New threads inherit it.
    sys::minimize_timer_slack()?;
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    std::thread::scope(|scope| {
        let sleepers: Vec<_> = (0..cores).map(|_| scope.spawn(|| wake_up(duration))).collect();
        work()?;
        let mut delays = new_histogram();
        for sleeper in sleepers {
            let own = sleeper.join().map_err(|_| io::Error::other("a sleeping thread panicked"))?;
            delays.add(own).map_err(io::Error::other)?;
        }
        Ok(LatencySummary::of(&delays))
    })
}

fn wake_up(duration: Duration) -> Histogram<u64> {
    let (clock, mut delays) = (Clock::start(), new_histogram());
    let times = (0..duration.as_nanos() as u64).step_by(INTERVAL_NS as usize);
    for due_ns in times.take_while(|_| !sys::is_interrupted()) {
        sleep(Duration::from_nanos(due_ns.saturating_sub(clock.now_ns())));
        delays.saturating_record(clock.now_ns().saturating_sub(due_ns));
    }
    delays
}
