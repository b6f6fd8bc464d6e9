//! When the load and the measured window of a run start, and the recorder for them.

use std::ops::Range;

use super::schedule::RateStep;
use crate::clock::Clock;
use crate::measure::recorder::Recorder;
use crate::workload::{LoadModel, Workload};

/// Time between connecting the clients and the start of the load.
const START_DELAY_NS: u64 = 20_000_000;

/// Returns the start of the load, in nanoseconds of `clock`, and a recorder for the measured window.
pub fn start_recorder(workload: &Workload, clock: Clock) -> (u64, Recorder) {
    let begin_ns = clock.now_ns() + START_DELAY_NS;
    (begin_ns, recorder_from(workload, begin_ns))
}

/// A recorder for a load that starts at `begin_ns`.
pub fn recorder_from(workload: &Workload, begin_ns: u64) -> Recorder {
    let measured_ns = begin_ns + workload.warmup_ns;
    let window = measured_ns..measured_ns.saturating_add(workload.duration_ns);
    Recorder::new(window, &phase_spans(workload, begin_ns))
}

/// The spans of a workload with several rates, without the warm-up. Empty for a constant rate.
fn phase_spans(workload: &Workload, begin_ns: u64) -> Vec<Range<u64>> {
    let LoadModel::Open(steps) = &workload.load_model else { return Vec::new() };
    if steps.len() < 2 {
        return Vec::new();
    }
    let mut at_ns = begin_ns;
    let span = |step: &RateStep| {
        let start_ns = at_ns.max(begin_ns + workload.warmup_ns);
        at_ns += step.duration_ns;
        start_ns..at_ns
    };
    steps.iter().map(span).collect()
}
