//! The phases of a run, shared by both clients: warm-up, measured window, and draining. Also takes the resource samples
//! and the time series.

use std::ops::Range;

use super::second_timer::SecondTimer;
use crate::clock::Clock;
use crate::measure::recorder::Recorder;
use crate::measure::resource_usage::{ResourceSample, ResourceUsage};
use crate::measure::second_stats::SecondStats;
use crate::sys;
use crate::workload::{ReadFrom, Workload};

/// Time for records to reach the consumers after the last acknowledgement.
const ARRIVAL_TIMEOUT_NS: u64 = 1_000_000_000;
/// Time for an open loop to send the records that were scheduled before the end of the load.
const DRAIN_TIMEOUT_NS: u64 = 1_000_000_000;

/// What the driver has to do next.
pub enum RunAction {
    Continue,
    /// Schedule no further records. An open loop still sends those that are overdue.
    EndLoad,
    StopSending,
}

pub struct RunProgress {
    clock: Clock,
    broker_pids: Vec<u32>,
    start_sample: Option<ResourceSample>,
    end_sample: Option<ResourceSample>,
    stopped: bool,
    abort_reason: Option<String>,
    second_timer: SecondTimer,
}

pub struct FinishedRun {
    /// Resources used in the measured window.
    pub resource_usage: ResourceUsage,
    /// End of the load, nanoseconds of the run's clock.
    pub end_ns: u64,
    pub abort_reason: Option<String>,
}

impl RunProgress {
    pub fn new(clock: Clock, broker_pids: &[u32], begin_ns: u64) -> Self {
        Self {
            clock,
            broker_pids: broker_pids.to_vec(),
            start_sample: None,
            end_sample: None,
            stopped: false,
            abort_reason: None,
            second_timer: SecondTimer::new(begin_ns, broker_pids),
        }
    }

    /// Updates the progress at `now_ns`. `limit_reached` ends the load early. Calls `on_second` at the end of each
    /// second.
    pub fn advance(
        &mut self,
        now_ns: u64,
        limit_reached: bool,
        recorder: &mut Recorder,
        on_second: &mut impl FnMut(&SecondStats),
    ) -> RunAction {
        let window = recorder.window.clone();
        let mut action = RunAction::Continue;
        if self.start_sample.is_none() && now_ns >= window.start {
            self.start_sample = Some(self.sample());
        }
        if self.end_sample.is_none() && (now_ns >= window.end || limit_reached) {
            recorder.window.end = now_ns.min(window.end);
            self.end_sample = Some(self.sample());
            action = RunAction::EndLoad;
        }
        if !self.stopped && self.end_sample.is_some_and(|end| now_ns > end.at_ns + DRAIN_TIMEOUT_NS)
        {
            self.stopped = true;
            action = RunAction::StopSending;
        }
        if sys::is_interrupted() && self.abort_reason.is_none() {
            self.abort_reason = Some("interrupted".to_owned());
            recorder.window.end = now_ns.min(window.end);
            let sample = self.sample();
            self.end_sample.get_or_insert(sample);
            action = RunAction::StopSending;
        }
        if self.is_second_over(now_ns) {
            on_second(self.second_timer.close_second(recorder, now_ns));
        }
        action
    }

    /// Whether `advance` will end the current second.
    pub fn is_second_over(&self, now_ns: u64) -> bool {
        now_ns >= self.second_timer.next_close_ns
    }

    fn sample(&self) -> ResourceSample {
        ResourceSample::take(&self.clock, &self.broker_pids)
    }

    /// When the load ended, if it has.
    pub fn end_ns(&self) -> Option<u64> {
        self.end_sample.map(|end| end.at_ns)
    }

    /// When `advance` has to be called again: at the end of the second or at an edge of the measured window.
    pub fn wake_ns(&self, now_ns: u64, window: &Range<u64>) -> u64 {
        let edge_ns = if self.start_sample.is_none() { window.start } else { window.end };
        let edge_ns = if edge_ns > now_ns { edge_ns } else { u64::MAX };
        self.second_timer.next_close_ns.min(edge_ns)
    }

    /// Ends the measured window because of an error.
    pub fn abort(&mut self, reason: String, recorder: &mut Recorder) {
        recorder.record_error(format!("aborted: {reason}"));
        self.abort_reason = Some(reason);
        recorder.window.end = self.clock.now_ns().min(recorder.window.end);
    }

    pub fn finish(mut self, recorder: &mut Recorder) -> FinishedRun {
        let end_ns = self.clock.now_ns();
        if self.second_timer.last_closed_ns < end_ns {
            self.second_timer.close_second(recorder, end_ns);
        }
        let end = self.end_sample.unwrap_or_else(|| self.sample());
        let resource_usage = end.since(&self.start_sample.unwrap_or(end));
        FinishedRun { resource_usage, end_ns: end.at_ns, abort_reason: self.abort_reason }
    }
}

/// Whether acknowledged records may still reach a consumer. The last acknowledgement arrived at `idle_ns`. `is_tracked`
/// means that the end-to-end latency of the workload can be measured.
pub fn is_awaiting_arrivals(
    workload: &Workload,
    (acknowledged, arrived): (u64, u64),
    is_tracked: bool,
    (idle_ns, now_ns): (u64, u64),
) -> bool {
    let is_tailing = workload.consumers > 0 && workload.read_from == ReadFrom::Latest;
    let expected = acknowledged * workload.groups.max(1) as u64;
    let is_missing = arrived < expected;
    is_tailing && is_tracked && is_missing && now_ns < idle_ns + ARRIVAL_TIMEOUT_NS
}
