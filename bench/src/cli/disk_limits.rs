//! `millrace-bench disk-limits`: how close brokers come to the limit of the disk.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser};

use super::load::LoadArgs;
use super::side_by_side::SideBySideArgs;
use super::target::{RunningTarget, TargetSpec};
use super::workload_file;
use crate::command_error::CommandError;
use crate::report::disk_limits::{DiskLimitsRow, DiskMeasurements, format_table};
use crate::result::notes::disk_limit_note;
use crate::scenario::predefined;
use crate::target::disk_limit::DiskLimit;
use crate::units::parse;

/// A default volume of the large cloud providers.
const CLOUD_VOLUME: DiskLimit = DiskLimit { bytes_per_s: 125_000_000, operations_per_s: 3000 };
const WORKLOADS: [&str; 3] = ["bulk-produce", "heavy-produce", "small-produce"];
const LOCAL_DISK: &str = "local";
const LIMITED_DISK: &str = "limited";

/// Compares brokers with the limit of the disk, on the local disk and on a simulated cloud volume. Prints a table of the
/// throughput, latency, write amplification and CPU time of the scenarios bulk-produce, heavy-produce and small-produce. Takes
/// about fifteen minutes, and needs root.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct DiskLimitsArgs {
    /// Targets to start: millrace, millrace:PROGRAM, kafka or kafka:flush.
    #[arg(value_name = "TARGET", default_values = ["millrace", "kafka", "kafka:flush"])]
    targets: Vec<TargetSpec>,
    /// Runs of each workload with each target. The table shows the medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// Length of each measured window.
    #[arg(long, default_value = "6s", value_parser = parse::duration)]
    duration: Duration,
    /// Load of each workload before the first measurement of a target. A JVM needs this to compile its code.
    #[arg(long, default_value = "8s", value_parser = parse::duration)]
    initial_warmup: Duration,
    #[command(flatten)]
    common: SideBySideArgs,
}

/// Parses the flags of a scenario.
#[derive(Parser)]
struct ScenarioLoad {
    #[command(flatten)]
    load: LoadArgs,
}

/// The flags of a scenario.
pub fn scenario_load(name: &str) -> Result<LoadArgs, String> {
    let scenario = predefined(name);
    let (_, flags) = scenario.ok_or_else(|| format!("no scenario {name}"))?.command()?;
    let mut args = vec![name.to_owned()];
    args.extend(workload_file::to_flags(&flags)?);
    let parsed = ScenarioLoad::try_parse_from(args).map_err(|error| error.to_string())?;
    Ok(LoadArgs { await_writes: true, ..parsed.load })
}

impl DiskLimitsArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        let mut loads = Vec::new();
        for name in WORKLOADS {
            let load = scenario_load(name).map_err(CommandError::Usage)?;
            loads.push((name, LoadArgs { duration: self.duration, ..load }));
        }
        let (start, limit) = self.common.start.without_disk_limit();
        let mut targets = start.start_all(&self.targets, "disk-limits")?;
        let mut notes = Vec::new();
        let _memory_warmer = self.common.warm_memory(&mut notes)?;
        let mut rows = Vec::new();
        self.common.warm_up(&mut targets, &loads, self.initial_warmup)?;
        let measured =
            self.measure_disk(LOCAL_DISK, &mut targets, &loads, &mut rows).and_then(|()| {
                for broker in targets.iter_mut().filter_map(|target| target.broker.as_mut()) {
                    broker.limit_disk(limit.unwrap_or(CLOUD_VOLUME))?;
                }
                self.measure_disk(LIMITED_DISK, &mut targets, &loads, &mut rows)
            });
        notes.extend(targets[0].disk_limit().map(|limit| disk_limit_note(&limit, &["page-cache"])));
        self.common.finish(measured, &format_table(&rows), &notes, &rows)
    }

    /// Runs each workload on each target.
    fn measure_disk(
        &self,
        disk: &str,
        targets: &mut [RunningTarget],
        loads: &[(&str, LoadArgs)],
        rows: &mut Vec<DiskLimitsRow>,
    ) -> Result<(), CommandError> {
        for (name, load) in loads {
            let mut limits = DiskMeasurements::default();
            let measure_limit = |target: &RunningTarget| {
                limits.overwrites.push(self.common.disk_bytes_per_s(target)?);
                limits
                    .appends
                    .extend(self.common.append_bytes_per_s(target, load.bytes_in_flight())?);
                Ok(())
            };
            let title = format!("{disk} disk, {name}");
            let results =
                self.common.measure_in_turn(targets, (&title, load), self.runs, measure_limit)?;
            for (target, runs) in targets.iter().zip(&results) {
                rows.extend(DiskLimitsRow::new([disk, name, &target.label], runs, &limits));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_are_scenarios() {
        for name in WORKLOADS {
            let load = scenario_load(name).expect("a scenario");
            load.check().expect("valid flags");
        }
    }
}
