//! `millrace-bench clusters`: the speed and cost of replication.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use super::disk_limits::scenario_load;
use super::load::LoadArgs;
use super::quorum::QuorumArgs;
use super::side_by_side::SideBySideArgs;
use super::target::{RunningTarget, TargetSpec, switch_to};
use crate::command_error::CommandError;
use crate::replication::{catch_up, idle};
use crate::report::clusters::ClustersReport;
use crate::report::workload_row::WorkloadRow;
use crate::result::notes::disk_limit_note;
use crate::units::parse::{self, Rate};
use crate::{sys, terminal};

const BROKERS: u16 = 3;

/// Compares clusters of three brokers, with a controller each: throughput, latency and CPU time of replicated produces
/// with acks=all, how fast a follower catches up, and the cost of idle partitions. Runs alternate between the clusters, and
/// the one that is not being measured is suspended. Takes about ten minutes.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct ClustersArgs {
    /// Clusters to start: millrace, millrace:PROGRAM, kafka or kafka:flush.
    #[arg(value_name = "TARGET", default_values = ["millrace", "kafka"])]
    targets: Vec<TargetSpec>,
    /// Runs of each workload with each cluster. The table shows the medians. 0 skips them.
    #[arg(long, default_value_t = 3)]
    runs: u16,
    /// Length of each measured window.
    #[arg(long, default_value = "6s", value_parser = parse::duration)]
    duration: Duration,
    /// Load of each workload before the first measurement of a cluster. JVMs need this to compile their code.
    #[arg(long, default_value = "20s", value_parser = parse::duration)]
    initial_warmup: Duration,
    /// The constant rate at which the latencies of large batches are compared. All clusters have to sustain it.
    #[arg(long, default_value = "20MB/s", value_parser = parse::rate)]
    bulk_rate: Rate,
    /// The same for small batches.
    #[arg(long, default_value = "4MB/s", value_parser = parse::rate)]
    small_rate: Rate,
    /// How much a follower has to catch up. 0 skips this measurement.
    #[arg(long, default_value = "1GB", value_parser = parse::bytes)]
    catch_up: u64,
    /// How many partitions to create for the measurement without clients. 0 skips it.
    #[arg(long, default_value_t = 3000)]
    idle_partitions: i32,
    #[command(flatten)]
    quorum: QuorumArgs,
    #[command(flatten)]
    common: SideBySideArgs,
}

impl ClustersArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        if self.quorum.is_selected() {
            return self.quorum.execute(&self.targets, self.runs, &self.common);
        }
        let loads = self.loads().map_err(CommandError::Usage)?;
        let mut start = self.common.start.clone();
        start.cluster.get_or_insert(BROKERS);
        let mut targets = start.start_all(&self.targets, "clusters")?;
        let mut notes = Vec::new();
        let _memory_warmer = self.common.warm_memory(&mut notes)?;
        let mut report = ClustersReport::default();
        notes.extend(targets[0].disk_limit().map(|limit| disk_limit_note(&limit, &["page-cache"])));
        let measured = self.measure(&mut targets, &loads, &mut report);
        self.common.finish(measured, &report.lines(), &notes, &report)
    }

    fn brokers(&self) -> i16 {
        i16::try_from(self.common.start.cluster.unwrap_or(BROKERS)).unwrap_or(i16::MAX)
    }

    fn measure(
        &self,
        targets: &mut [RunningTarget],
        loads: &[(String, LoadArgs)],
        report: &mut ClustersReport,
    ) -> Result<(), CommandError> {
        if self.runs > 0 {
            self.measure_workloads(targets, loads, report)?;
        }
        for side in 0..targets.len() {
            if sys::is_interrupted() {
                break;
            }
            switch_to(targets, side, true)?;
            let label = &targets[side].label;
            let to_error = |source| CommandError::Run { label: label.clone(), source };
            if self.catch_up > 0 {
                terminal::print_line(&format!("a follower catches up: {label}"));
                let load = &loads[1].1;
                let disk_bytes_per_s = self.common.disk_bytes_per_s(&targets[side])?;
                let row = catch_up::measure(
                    &targets[side],
                    load,
                    self.catch_up,
                    disk_bytes_per_s,
                    self.common.client_core,
                );
                report.catch_up.push(row.map_err(to_error)?);
            }
            if self.idle_partitions > 0 {
                terminal::print_line(&format!("idle partitions: {label}"));
                let row = idle::measure(&targets[side], self.idle_partitions, self.brokers());
                report.idle.push(row.map_err(to_error)?);
            }
        }
        Ok(())
    }

    /// The workloads by name.
    fn loads(&self) -> Result<Vec<(String, LoadArgs)>, String> {
        let mut loads = Vec::new();
        for (scenario, name, rate) in [
            ("bulk-produce", "128 KiB batches", self.bulk_rate),
            ("small-produce", "4 KiB batches", self.small_rate),
        ] {
            let load = LoadArgs {
                duration: self.duration,
                // Waiting would take a third of the time, and a few seconds at maximum rate are exact enough.
                await_writes: false,
                replication_factor: self.brokers(),
                ..scenario_load(scenario)?
            };
            // At a constant rate, batches would not be filled. So each record is as large as one.
            let record_size = load.batch_size.to_string().parse()?;
            loads.push((name.to_owned(), load.clone()));
            let constant = LoadArgs { rate, record_size, ..load };
            loads.push((format!("{name}, constant rate"), constant));
        }
        Ok(loads)
    }

    fn measure_workloads(
        &self,
        targets: &mut [RunningTarget],
        loads: &[(String, LoadArgs)],
        report: &mut ClustersReport,
    ) -> Result<(), CommandError> {
        self.common.warm_up(targets, loads, self.initial_warmup)?;
        for (name, load) in loads {
            let results =
                self.common.measure_in_turn(targets, (name, load), self.runs, |_| Ok(()))?;
            let rows = targets.iter().zip(&results);
            report.workloads.extend(
                rows.filter_map(|(target, runs)| WorkloadRow::new(name, &target.label, runs)),
            );
        }
        Ok(())
    }
}
