//! Makes every disk operation of a run fail once. The same run is repeated for each of its
//! operations, and each time another operation fails or completes only partly. Every call must
//! still get a reply, no record may be acknowledged whose flush failed, and the next start must
//! find everything that was promised.

use millrace_io::sim::{Fault, OpKind, Sim};

use super::context::SimContext;
use super::incarnation::{self, RunStats};
use super::shrink::{Feature, Workload};
use super::{Outcome, run_catching_panics};

/// An operation in the run of a seed, and how it fails.
#[derive(Debug, Clone, Copy)]
pub struct IoFaultPoint {
    pub seed: u64,
    pub number: u64,
    pub fault: Fault,
}

/// Lists all faults that are possible in the run of a seed.
pub fn io_fault_points(seed: u64) -> Vec<IoFaultPoint> {
    let sim = Sim::new(seed);
    let context =
        SimContext::new(seed, false, Workload::default().without(Feature::Operator), None);
    incarnation::run_incarnation_with_io_fault(&sim, &context, None, &mut RunStats::default());
    let kinds = sim.op_kinds();
    let points = (0..).zip(kinds).flat_map(|(number, kind)| {
        let short = (kind == OpKind::Write).then_some(Fault::ShortWrite);
        let faults = std::iter::once(Fault::Io).chain(short);
        faults.map(move |fault| IoFaultPoint { seed, number, fault })
    });
    points.collect()
}

/// Executes the run with one fault.
pub fn run_with_io_fault(point: IoFaultPoint, is_verbose: bool) -> Outcome {
    let IoFaultPoint { seed, number, fault } = point;
    let sim = Sim::new(seed);
    let context =
        SimContext::new(seed, is_verbose, Workload::default().without(Feature::Operator), None);
    let outcome = run_catching_panics(&sim, &context, |stats| {
        incarnation::run_incarnation_with_io_fault(&sim, &context, Some((number, fault)), stats);
        if context.failure().is_none() {
            incarnation::recover(&sim, &context);
        }
    });
    let hits = sim.triggered_faults().join(", ");
    Outcome { failure: outcome.failure.map(|failure| format!("{failure} ({hits})")), ..outcome }
}

/// Formats the command-line arguments that reproduce the run.
pub fn replay_arguments(point: IoFaultPoint) -> String {
    let IoFaultPoint { seed, number, fault } = point;
    let short = if fault == Fault::ShortWrite { " --short" } else { "" };
    format!("--seed {seed} --io-fault {number}{short} --verbose")
}
