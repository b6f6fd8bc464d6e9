//! Latency of group commits in an open loop, without a broker or a network.
//!
//! In a closed loop, a pause of the disk or of the thread delays a single write, so the percentiles hardly show it. Here it delays every
//! record that is due meanwhile, as it does with a broker.

use std::io;
use std::path::Path;
use std::time::Duration;

use hdrhistogram::Histogram;

use super::direct_io::{AlignedBuffer, DirectWriter};
use super::disk::{FILE_BYTES, create_scratch_file};
use crate::clock::{Clock, sleep};
use crate::measure::latency::{LatencySummary, new_histogram};
use crate::sys;

/// 2,000 records per second.
const INTERVAL_NS: u64 = 500_000;
/// The size of a commit, however many records it has.
const WRITE_BYTES: usize = 4 << 10;

/// Overwrites blocks that were written before, as a write-ahead log does.
pub fn measure(directory: &Path, duration: Duration) -> io::Result<LatencySummary> {
    sys::minimize_timer_slack()?;
    let (_scratch, file) = create_scratch_file(directory)?;
    let buffer = AlignedBuffer::new(WRITE_BYTES);
    let mut writes = DirectWriter::new(file, &buffer, 1);
    let (clock, mut records) = (Clock::start(), Records::new());
    for offset in (0..FILE_BYTES).step_by(WRITE_BYTES).cycle() {
        if records.next_due_ns >= duration.as_nanos() as u64 || sys::is_interrupted() {
            break;
        }
        sleep(Duration::from_nanos(records.next_due_ns.saturating_sub(clock.now_ns())));
        let started_ns = clock.now_ns();
        writes.write_durably(offset, 0)?;
        while writes.wait()?.is_none() {}
        records.commit(started_ns, clock.now_ns());
    }
    Ok(LatencySummary::of(&records.latencies))
}

/// Records that are due at a constant rate.
struct Records {
    next_due_ns: u64,
    latencies: Histogram<u64>,
}

impl Records {
    fn new() -> Self {
        Self { next_due_ns: 0, latencies: new_histogram() }
    }

    /// A commit has flushed all records that were due when it started.
    fn commit(&mut self, started_ns: u64, flushed_ns: u64) {
        while self.next_due_ns <= started_ns {
            self.latencies.saturating_record(flushed_ns - self.next_due_ns);
            self.next_due_ns += INTERVAL_NS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_commit_delays_all_records_that_are_due_meanwhile() {
        let mut records = Records::new();
        records.commit(0, 10 * INTERVAL_NS);
        records.commit(10 * INTERVAL_NS, 11 * INTERVAL_NS);
        let intervals = |ns: u64| (ns as f64 / INTERVAL_NS as f64).round() as u64;
        let latencies = &records.latencies;
        assert_eq!((latencies.len(), intervals(latencies.value_at_quantile(0.5))), (11, 6));
        assert_eq!((intervals(latencies.min()), intervals(latencies.max())), (1, 10));
    }
}
