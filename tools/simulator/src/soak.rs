//! Long runs. Every kind of simulation is repeated with successive seeds until the time is over.

use std::io::{self, Write};
use std::num::NonZero;
use std::time::Duration;

use super::command::{Totals, print_failure, record_io_fault_run};
use super::io_faults::IoFaultPoint;
use super::parallel::run_parallel;
use super::{Outcome, RunConfig, clock, io_faults, run};

/// Incarnations of the broker per seed.
const INCARNATIONS: u64 = 20;
/// Power cuts per seed, and the incarnations in which they happen.
const POWER_CUTS: u64 = 1_000;
const POWER_CUT_INCARNATIONS: u64 = 4;
/// Approximate number of failing operations per seed.
const IO_FAULTS: usize = 50;

/// The outcomes of all simulations of one seed.
struct SeedOutcomes {
    runs: Vec<(RunConfig, Outcome)>,
    io_fault_runs: Vec<(IoFaultPoint, Outcome)>,
}

/// Runs all kinds of simulations with one seed.
fn run_seed(seed: u64) -> SeedOutcomes {
    let config = RunConfig::new(seed, INCARNATIONS, 0);
    let configs = [
        config,
        RunConfig { incarnations: POWER_CUT_INCARNATIONS, power_cuts_max: POWER_CUTS, ..config },
    ];
    let points = io_faults::io_fault_points(seed);
    let every = points.len().div_ceil(IO_FAULTS).max(1);
    let points = points.into_iter().step_by(every);
    SeedOutcomes {
        runs: configs.into_iter().map(|config| (config, run(config))).collect(),
        io_fault_runs: points
            .map(|point| (point, io_faults::run_with_io_fault(point, false)))
            .collect(),
    }
}

/// Runs simulations for `minutes`, starting with the seed `first`.
///
/// # Errors
/// If nothing can be written to `out`.
pub fn run_for(
    minutes: u64,
    first: u64,
    threads: NonZero<usize>,
    totals: &mut Totals,
    out: &mut dyn Write,
) -> io::Result<()> {
    let until = clock::now() + Duration::from_secs(60 * minutes);
    let seeds = (first..).take_while(|_| clock::now() < until);
    run_parallel(threads, seeds, run_seed, |SeedOutcomes { runs, io_fault_runs }| {
        for (config, outcome) in &runs {
            totals.add(outcome);
            print_failure(outcome, &config.replay_arguments(outcome), out)?;
        }
        for (point, outcome) in &io_fault_runs {
            record_io_fault_run(*point, outcome, totals, out)?;
        }
        totals.seeds += 1;
        Ok(true)
    })
}
