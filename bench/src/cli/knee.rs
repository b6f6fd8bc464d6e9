//! `millrace-bench knee`: searches the saturation point, the highest rate within a latency budget.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use millrace_formats::deprecated::json::{Document, WithDeprecated};
use serde::Serialize;

use super::load::LoadArgs;
use super::target::{RunningTarget, TargetArgs};
use crate::budget::Budget;
use crate::command_error::CommandError;
use crate::exit_status::{EXIT_BUDGET_EXCEEDED, EXIT_INCOMPLETE};
use crate::report;
use crate::session::Measurement;
use crate::units::format;
use crate::units::parse::{self, Rate};
use crate::{sys, terminal};

/// The search ends when the ratio of the lowest rate that exceeds the budget to the highest that meets it is this
/// small.
const SEARCH_PRECISION: f64 = 1.05;
/// A target keeps up if it acknowledges this share of the scheduled records.
const ACHIEVED_RATE_MIN: f64 = 0.98;
/// The search gives up after this many failed confirmations. Each one lowers the rate by `SEARCH_PRECISION`.
const CONFIRMATIONS_MAX: u32 = 5;

const EXAMPLES: &str = "Example:
    millrace-bench knee --bootstrap localhost:9092 --budget p99=5ms --record-size 1KiB --partitions 6 --out knee
Exit status: 0 success, 1 failure, 2 wrong usage, 4 interrupted, 6 no rate meets the budget.";

/// Flags of `knee`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_override_self = true)]
pub struct KneeArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Budget to meet, such as p99=5ms or e2e-p999=50ms. Can be repeated.
    #[arg(long, required = true, value_name = "METRIC=LIMIT")]
    budget: Vec<Budget>,
    /// Lowest rate to try, records per second.
    #[arg(long, default_value = "1k", value_parser = parse::count)]
    from: u64,
    /// Highest rate to try, records per second.
    #[arg(long, default_value = "5M", value_parser = parse::count)]
    to: u64,
    /// Measured time at each rate. The final confirmation takes --duration.
    #[arg(long, default_value = "4s", value_parser = parse::duration)]
    probe_duration: Duration,
    /// Pin the load generator to this core.
    #[arg(long, value_name = "CORE")]
    client_core: Option<usize>,
    /// Output directory for knee.json, and for report.html and result.json of the confirmation.
    #[arg(long)]
    out: Option<PathBuf>,
}

/// The result at one rate.
#[derive(Clone, Debug, Serialize)]
struct Probe {
    rate: f64,
    within_budget: bool,
    records_per_s: f64,
    p50_us: f64,
    p99_us: f64,
    p999_us: f64,
    client_limited: bool,
}

/// The content of `knee.json`.
#[derive(Debug, Serialize)]
struct KneeResult {
    schema: u32,
    budget: Vec<String>,
    /// Highest confirmed rate, records per second.
    rate: Option<f64>,
    /// The load generator was the bottleneck at the next higher rate.
    client_limited: bool,
    probes: Vec<Probe>,
}

impl KneeArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        self.load.check().map_err(CommandError::Usage)?;
        if self.from == 0 || self.to < self.from || self.probe_duration.is_zero() {
            let text = "--from and --probe-duration must be positive, and --to must not be less than --from";
            return Err(CommandError::usage(text));
        }
        if self.load.producers == 0 {
            return Err(CommandError::usage("knee needs at least one producer"));
        }
        for budget in &self.budget {
            let checked = budget.check_measurable(self.load.producers, self.load.consumers);
            checked.map_err(CommandError::Usage)?;
        }
        if let Some(path) = &self.out {
            report::save::prepare_directory(path)?;
        }
        let target = self.target.open()?;
        let mut probes = Vec::new();
        let (mut low, mut high) = (None, None);
        let mut rate = self.from as f64;
        let mut client_limited = false;
        while !sys::is_interrupted() {
            let (probe, _) = self.probe_rate(&target, rate, self.probe_duration)?;
            let within_budget = probe.within_budget;
            if within_budget {
                low = Some(rate);
            } else {
                high = Some(rate);
                client_limited = probe.client_limited;
            }
            probes.push(probe);
            rate = match (low, high) {
                (Some(low), Some(high)) if high / low <= SEARCH_PRECISION => break,
                (Some(low), Some(high)) => f64::sqrt(low * high),
                (Some(low), None) if low >= self.to as f64 => break,
                (Some(low), None) => (low * 2.0).min(self.to as f64),
                (None, _) => break,
            };
        }
        let mut found = None;
        let mut rate = low.unwrap_or_default();
        for _ in 0..CONFIRMATIONS_MAX {
            if rate <= 0.0 || sys::is_interrupted() {
                break;
            }
            terminal::print_line(&format!("confirming {rate:.0} records/s"));
            let (probe, measured) =
                self.probe_rate(&target, rate, self.load.measured_duration())?;
            let within_budget = probe.within_budget;
            probes.push(probe);
            if within_budget {
                found = Some((rate, measured));
                break;
            }
            rate /= SEARCH_PRECISION;
        }
        self.print_and_save(probes, found, client_limited)
    }

    fn print_and_save(
        &self,
        probes: Vec<Probe>,
        found: Option<(f64, Measurement)>,
        client_limited: bool,
    ) -> Result<ExitCode, CommandError> {
        let budget = self.budget.iter().map(Budget::to_string).collect();
        let rate = found.as_ref().map(|found| found.0);
        if let Some(path) = &self.out {
            let result = KneeResult { schema: 1, budget, rate, client_limited, probes };
            match &found {
                Some((_, measured)) => report::save::write_run(path, measured)?,
                None => report::save::remove_old_results(path)?,
            }
            report::save::write_json(
                &path.join("knee.json"),
                &WithDeprecated(Document::Knee, &result),
            )?;
        }
        if sys::is_interrupted() {
            terminal::print_line("interrupted: no rate was confirmed");
            return Ok(ExitCode::from(EXIT_INCOMPLETE));
        }
        let Some((rate, measured)) = found else {
            terminal::print_line("no rate meets the budget (try a lower --from)");
            return Ok(ExitCode::from(EXIT_BUDGET_EXCEEDED));
        };
        for line in report::text::format_summary(&measured.result) {
            terminal::print_line(&line);
        }
        terminal::print_line(&format!(
            "saturation point: the budget is met up to {rate:.0} records/s"
        ));
        if client_limited {
            terminal::print_line(
                "note: above this rate the load generator was the bottleneck, so the target may be able to do more",
            );
        }
        Ok(ExitCode::SUCCESS)
    }

    fn probe_rate(
        &self,
        target: &RunningTarget,
        rate: f64,
        time: Duration,
    ) -> Result<(Probe, Measurement), CommandError> {
        let mut load = self.load.clone();
        load.set_constant_rate(Rate::Records(rate), time);
        let measured = target.session(&load, self.client_core).measure(|_| ())?;
        let result = &measured.result;
        let latency = result.produce.as_ref().map(|p| p.latency_us).unwrap_or_default();
        let records_per_s = result.produce.as_ref().map_or(0.0, |p| p.traffic.records_per_s);
        let within_budget = result.incomplete_reason.is_none()
            && result.errors == 0
            && records_per_s >= rate * ACHIEVED_RATE_MIN
            && self.budget.iter().all(|budget| budget.evaluate(result).0);
        let probe = Probe {
            rate,
            within_budget,
            records_per_s,
            p50_us: latency.p50,
            p99_us: latency.p99,
            p999_us: latency.p999,
            client_limited: result.client_limited,
        };
        terminal::print_line(&format!(
            "target {rate:>10.0} records/s, achieved {records_per_s:>10.0}  p50 {:<9} p99 {:<9} p99.9 {:<9} {}",
            format::micros(latency.p50),
            format::micros(latency.p99),
            format::micros(latency.p999),
            if within_budget { "within budget" } else { "OVER BUDGET" }
        ));
        Ok((probe, measured))
    }
}
