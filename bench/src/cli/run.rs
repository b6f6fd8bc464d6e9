//! `millrace-bench run`: one workload against one target.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use super::load::LoadArgs;
use super::target::TargetArgs;
use crate::baseline::{self, flushed_writes::fastest_patterns};
use crate::budget::Budget;
use crate::command_error::CommandError;
use crate::exit_status::{
    EXIT_BUDGET_EXCEEDED, EXIT_CLIENT_LIMITED, EXIT_FAILURE, EXIT_INCOMPLETE,
};
use crate::report::{self, live::LiveProgress};
use crate::session::SessionError;
use crate::{terminal, wire};

const EXAMPLES: &str = "Examples:
  Latencies at a constant rate (open loop):
    millrace-bench run --bootstrap localhost:9092 --rate 50k --record-size 1KiB --duration 20s --out result
  Maximum throughput with 4 producers, 4 requests in flight each, and 128 KiB batches (closed loop):
    millrace-bench run --bootstrap localhost:9092 --rate max --batch-size 128KiB --producers 4 --in-flight 4 --partitions 6 --consumers 0
  Read the last 64 MiB of a topic repeatedly, without producing:
    millrace-bench run --bootstrap localhost:9092 --topic t --producers 0 --consumers 2 --read-from window:64MiB
  Fail a CI job if the latency exceeds a budget:
    millrace-bench run --bootstrap localhost:9092 --rate 20k --budget p99=5ms --budget errors=0
Exit status: 0 success, 1 failure, 2 wrong usage, 3 the load generator was the bottleneck (--strict), 4 interrupted or
ended early, 6 budget exceeded.";

/// Flags of `run`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_override_self = true)]
pub struct RunArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Output directory for report.html, result.json, seconds.csv and latency.hlog.
    #[arg(long)]
    out: Option<PathBuf>,
    /// Process id of the broker, to measure its CPU and memory [default: the local process that listens on the port].
    #[arg(long)]
    broker_pid: Option<u32>,
    /// Pin the load generator to this core.
    #[arg(long, value_name = "CORE")]
    client_core: Option<usize>,
    /// Client id of all requests, by which a broker can choose a quota.
    #[arg(long, value_name = "ID", default_value = wire::CLIENT_ID, value_parser = parse_client_id)]
    client_id: String,
    /// Exit with status 3 if the load generator was the bottleneck.
    #[arg(long)]
    strict: bool,
    /// Exit with status 6 if a metric exceeds its limit: p99=5ms, service-p50=1ms, e2e-p999=20ms, errors=0, or rate=50k
    /// (a minimum). Can be repeated.
    #[arg(long, value_name = "METRIC=LIMIT")]
    budget: Vec<Budget>,
    /// Measure first what this machine can do without a broker, for a few seconds, and include it in the report. DIR
    /// has to be on the disk of the broker.
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
}

fn parse_client_id(text: &str) -> Result<String, String> {
    let fits = i16::try_from(text.len()).is_ok();
    fits.then(|| text.to_owned()).ok_or_else(|| format!("expected at most {} bytes", i16::MAX))
}

impl RunArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        self.load.check().map_err(CommandError::Usage)?;
        wire::set_client_id(&self.client_id);
        for budget in &self.budget {
            let checked = budget.check_measurable(self.load.producers, self.load.consumers);
            checked.map_err(CommandError::Usage)?;
        }
        if let Some(path) = &self.out {
            // Fail before the run instead of after it.
            report::save::prepare_directory(path)?;
        }
        let baseline = self
            .baseline
            .as_deref()
            .map(|dir| baseline::measure(dir, baseline::QUICK_DURATION, &fastest_patterns()))
            .transpose();
        let baseline = baseline.map_err(|error| {
            let path = self.baseline.clone().unwrap_or_default();
            SessionError::Baseline { path, source: error }
        })?;
        let target = self.target.open()?;
        let mut session = target.session(&self.load, self.client_core);
        session.broker_pid = self.broker_pid.or(session.broker_pid);
        let mut live = LiveProgress::new(self.load.total_duration());
        let mut measured = session.measure(|second| live.update(second))?;
        live.finish();
        measured.result.baseline = baseline;
        let result = &measured.result;
        for line in report::text::format_summary(result) {
            terminal::print_line(&line);
        }
        let mut is_within_budget = true;
        for budget in &self.budget {
            let (ok, text) = budget.evaluate(result);
            is_within_budget &= ok;
            terminal::print_line(&text);
        }
        if let Some(path) = &self.out {
            report::save::write_run(path, &measured)?;
            terminal::print_line(&format!("wrote {}", path.join("report.html").display()));
        }
        Ok(if result.incomplete_reason.is_some() {
            ExitCode::from(EXIT_INCOMPLETE)
        } else if result.acknowledged_nothing() {
            ExitCode::from(EXIT_FAILURE)
        } else if !is_within_budget {
            ExitCode::from(EXIT_BUDGET_EXCEEDED)
        } else if self.strict && result.client_limited {
            ExitCode::from(EXIT_CLIENT_LIMITED)
        } else {
            ExitCode::SUCCESS
        })
    }
}
