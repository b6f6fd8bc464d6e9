//! The flags of the measurements, and the steps that they share.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::s3_server::{S3Server, broker_settings};
use super::table::Figures;
use crate::batch::payload::Payload;
use crate::cli::disk_limits::scenario_load;
use crate::cli::load::LoadArgs;
use crate::cli::side_by_side::SideBySideArgs;
use crate::cli::target::{RunningTarget, TargetSpec};
use crate::command_error::CommandError;
use crate::measure::second_stats::SecondStats;
use crate::result::RunResult;
use crate::session::SessionError;
use crate::target::start_error::{StartError, io_error};
use crate::units::parse::{self, Rate};
use crate::{sys, terminal};

#[derive(Debug, Args)]
pub struct Plan {
    /// The program of SeaweedFS, `weed`.
    #[arg(long, value_name = "FILE")]
    seaweedfs: PathBuf,
    /// Directory for the data of the store. /dev/shm keeps it off the broker's disk [default: --data-dir].
    #[arg(long, value_name = "DIR")]
    store_dir: Option<PathBuf>,
    /// The most that the store may hold.
    #[arg(long, default_value = "6GiB", value_parser = parse::bytes)]
    pub store_size: u64,
    /// Runs of each side. The tables show the medians.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// Length of each measured window.
    #[arg(long, default_value = "6s", value_parser = parse::duration)]
    pub duration: Duration,
    /// uploads: load before each window, during which the first segments have to fill.
    #[arg(long, default_value = "4s", value_parser = parse::duration)]
    warmup: Duration,
    /// uploads: the constant rate.
    #[arg(long, default_value = "50MB/s", value_parser = parse::rate)]
    pub rate: Rate,
    /// uploads: the size of segments.
    #[arg(long, default_value = "16MiB", value_parser = parse::bytes)]
    pub segment_size: u64,
    /// reads, recent, starts: the latency that is added to each request to the store.
    #[arg(long, default_value = "30ms", value_parser = parse::duration)]
    pub delay: Duration,
    /// reads, recent, starts: the size of the remote records, in four segments. It should far exceed the broker's cache.
    #[arg(long, default_value = "1GiB", value_parser = parse::bytes)]
    pub backlog: u64,
    /// starts: the number of remote segments.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(i64).range(1_000..=10_000_000))]
    pub segments: i64,
    #[command(flatten)]
    pub common: SideBySideArgs,
}

impl Plan {
    pub(super) fn start_store(&self) -> Result<S3Server, StartError> {
        let parent = self.store_dir.as_deref().unwrap_or(self.common.start.directory());
        S3Server::start(&self.seaweedfs, parent, self.store_size)
    }

    /// Starts a broker, with tiered storage if there is the address of a store.
    pub(super) fn start_broker(&self, store: Option<&str>) -> Result<RunningTarget, StartError> {
        let mut settings = vec![("remote.log.manager.task.interval.ms".into(), "1000".into())];
        settings.extend(store.into_iter().flat_map(broker_settings));
        self.common.start.with_defaults(settings).open(&TargetSpec::Millrace(None), "tiering")
    }

    /// Large batches at maximum rate. SeaweedFS would spend most of its time on compressing other values than random ones.
    pub(super) fn bulk_load(&self) -> Result<LoadArgs, SessionError> {
        let load = scenario_load("bulk-produce").map_err(SessionError::Usage)?;
        let (duration, warmup) = (self.duration, self.warmup);
        Ok(LoadArgs { duration, warmup, payload: Payload::Random, await_writes: false, ..load })
    }

    /// Fails unless the run is complete and has no errors.
    pub(super) fn run(
        &self,
        target: &RunningTarget,
        load: &LoadArgs,
        on_second: impl FnMut(&SecondStats),
    ) -> Result<RunResult, CommandError> {
        // Later processes and threads must not inherit the core of the load generator.
        let cores = sys::thread_affinity().map_err(io_error("cannot read the CPU affinity"))?;
        let result = target.session(load, self.common.client_core).measure(on_second)?.result;
        sys::set_thread_affinity(&cores).map_err(io_error("cannot restore the CPU affinity"))?;
        let errors = (result.errors > 0).then(|| format!("errors: {:?}", result.errors_by_name));
        let problem = result.incomplete_reason.clone().or(errors);
        problem.map_or(Ok(result), |problem| Err(CommandError::Incomplete(problem)))
    }

    /// Measures the sides in alternating order, and returns the runs of each.
    pub(super) fn in_turn<S: Copy, const SIDES: usize>(
        &self,
        title: &str,
        sides: [S; SIDES],
        mut measure: impl FnMut(S) -> Result<Figures, CommandError>,
    ) -> Result<[Vec<Figures>; SIDES], CommandError> {
        let mut results = sides.map(|_| Vec::new());
        for run in 1..=self.runs {
            terminal::print_line(&format!("{title}, run {run}"));
            for side in 0..SIDES {
                let side = if run % 2 == 1 { side } else { SIDES - 1 - side };
                results[side].push(measure(sides[side])?);
                if sys::is_interrupted() {
                    return Err(CommandError::Incomplete("the results are incomplete".into()));
                }
            }
        }
        Ok(results)
    }
}
