//! Everything recorded in a run, from which the result is computed.

use crate::measure::complete_writes::CompleteWrites;
use crate::measure::recorder::Recorder;
use crate::measure::resource_usage::ResourceUsage;
use crate::stages::UnavailableReason;
use crate::stages::window::StageWindow;

pub struct RunOutcome {
    pub recorder: Recorder,
    pub resource_usage: ResourceUsage,
    /// Of the whole load including its warm-up. `None` without `--await-writes`.
    pub complete_writes: Option<CompleteWrites>,
    /// What other clients wrote during the load. `None` if it was not counted.
    pub other_clients_records: Option<u64>,
    /// Why the run ended early. `None` for a complete run.
    pub abort_reason: Option<String>,
    /// Scheduled records that were never sent.
    pub unsent: u64,
    /// Records that were sent but not acknowledged.
    pub unacknowledged: u64,
    /// Wall-clock time of the clock's zero, nanoseconds since 1970.
    pub start_unix_ns: u64,
    /// The end-to-end latency of the workload cannot be measured.
    pub is_untracked: bool,
    pub reconnects: u64,
    pub stages: Result<StageWindow, UnavailableReason>,
}

impl RunOutcome {
    /// Appends another run of the same workload, as if both had been one run.
    pub fn merge(&mut self, other: &Self) {
        let offset_s = self.recorder.seconds.last().map_or(0.0, |second| second.at_s);
        self.recorder.merge(&other.recorder);
        self.resource_usage.add(&other.resource_usage);
        self.complete_writes =
            self.complete_writes.zip(other.complete_writes).map(|(mut sum, more)| {
                sum.add(&more);
                sum
            });
        let counts = [self.other_clients_records, other.other_clients_records];
        self.other_clients_records = counts.into_iter().flatten().reduce(u64::saturating_add);
        if self.abort_reason.is_none() {
            self.abort_reason.clone_from(&other.abort_reason);
        }
        self.unsent += other.unsent;
        self.unacknowledged += other.unacknowledged;
        self.reconnects += other.reconnects;
        match (&mut self.stages, &other.stages) {
            (Ok(stages), Ok(more)) => stages.merge(more, offset_s),
            (Ok(_), Err(missing)) => self.stages = Err(missing.clone()),
            (Err(_), _) => {}
        }
    }
}
