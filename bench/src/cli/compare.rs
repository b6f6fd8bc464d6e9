//! `millrace-bench compare`: compares two targets by paired runs.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use super::load::LoadArgs;
use super::shard_counts::ShardCounts;
use super::target::{
    RunningTarget, StartArgs, TargetSpec, all_targets, parse_flush_policy, switch_to, target_pair,
};
use crate::baseline::flushed_writes::fastest_patterns;
use crate::command_error::CommandError;
use crate::compare::comparison::Comparison;
use crate::compare::paired;
use crate::exit_status::EXIT_INCOMPLETE;
use crate::report::{self, live::LiveProgress};
use crate::result::RunResult;
use crate::session::{Measurement, SessionError};
use crate::sys;
use crate::target::kafka::FlushPolicy;
use crate::target::memory_warmer::MemoryWarmerProcess;
use crate::target::start_error::StartError;
use crate::units::parse;
use crate::{baseline, terminal};

const EXAMPLES: &str = "Examples:
  Compare millrace and Apache Kafka, with one core for the broker and one for the client:
    millrace-bench compare --millrace --kafka --broker-core 0 --client-core 1 --rate max --batch-size 128KiB --partitions 6 --out compared
  Compare two existing brokers at a constant rate:
    millrace-bench compare host-a:9092 host-b:9092 --rate 20k --duration 30s --pairs 6
  Compare Kafka with itself to see the measurement noise:
    millrace-bench compare kafka kafka --rate 10k
  Print a table of all scenarios:
    millrace-bench compare millrace kafka --all-scenarios --broker-core 0 --client-core 1
  Measure the main workloads with default settings, and draw a chart:
    millrace-bench compare millrace kafka --headline --broker-core 0 --client-core 1 --out headline
  Plot how millrace scales with its shards:
    millrace-bench compare millrace --shards 1,7,15 --threads 4 --client-core 0 --out sweep
Exit status: 0 success, 1 failure, 2 wrong usage, 4 interrupted or ended early.";

/// Flags of `compare`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_override_self = true)]
pub struct CompareArgs {
    /// Two targets: HOST:PORT, millrace, millrace:PROGRAM, kafka or kafka:flush. --millrace and --kafka count as targets.
    #[arg(value_name = "TARGET")]
    targets: Vec<TargetSpec>,
    /// Start a millrace broker as a target.
    #[arg(long)]
    millrace: bool,
    /// Start Apache Kafka 4.4.0 as a target, downloaded from Maven Central. `flush` flushes every append to the disk.
    #[arg(long, value_name = "default|flush", num_args = 0..=1, default_missing_value = "default", value_parser = parse_flush_policy)]
    kafka: Option<FlushPolicy>,
    /// Print a Markdown table with a row for each scenario that defines one. Other flags override those of the scenarios. The
    /// defaults become --pairs 3 --duration 2s --warmup 500ms --initial-warmup 16s. Some rows need root.
    #[arg(long, conflicts_with_all = ["scenario", "out"])]
    all_scenarios: bool,
    /// Print that table with only these scenarios: names or files, separated by commas.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub scenario: Vec<String>,
    /// Run each --scenario with these numbers of shards, such as 1,7,15, or auto for up to as many as --threads leaves cores. Any number
    /// of targets is allowed, and the report in --out plots their results against the shards.
    #[arg(long, value_name = "COUNTS|auto", conflicts_with = "all_scenarios")]
    pub shards: Option<ShardCounts>,
    /// Print a table of the main workloads, or of each --scenario, with default settings. The warm-up lasts until the targets stop
    /// improving. The defaults become --shards 15 --duration 10s --warmup 1s. --out gets headline.md and the chart headline.svg.
    #[arg(long, conflicts_with = "all_scenarios")]
    pub headline: bool,
    /// Let retention delete small segments in all --headline rows, for runs of 30s. The size is that of all partitions together.
    #[arg(long, value_name = "SIZE", value_parser = parse::bytes, requires = "headline")]
    pub retention: Option<u64>,
    /// Number of pairs of runs, in the order A B, B A, A B, ...
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(2..))]
    pub pairs: u16,
    /// Load on each target before the first pair, not measured. A JVM needs this to compile its code.
    #[arg(long, default_value = "20s", value_parser = parse::duration)]
    pub initial_warmup: Duration,
    /// Pin the load generator to this core.
    #[arg(long, value_name = "CORE")]
    pub client_core: Option<usize>,
    /// Do not run the memory warmer (see `memory-warmer --help`).
    #[arg(long)]
    no_memory_warmer: bool,
    /// Maximum memory that the memory warmer allocates.
    #[arg(long, value_name = "SIZE", value_parser = parse::bytes)]
    memory_warmer_max: Option<u64>,
    /// Do not suspend the broker that is not being measured.
    #[arg(long)]
    pub no_pause: bool,
    /// Do not measure what this machine can do without a broker.
    #[arg(long)]
    pub no_baseline: bool,
    #[command(flatten)]
    pub start: StartArgs,
    #[command(flatten)]
    pub load: LoadArgs,
    /// Output directory for report.html, result.json, pairs.csv and the results of both targets.
    #[arg(long)]
    pub out: Option<PathBuf>,
}

#[derive(Default)]
struct PairedRuns {
    pairs: Vec<(RunResult, RunResult)>,
    /// The merged runs of each target.
    merged: [Option<Measurement>; 2],
    /// Why there are fewer pairs than requested.
    incomplete_reason: Option<String>,
}

impl PairedRuns {
    fn mark_incomplete(mut self, reason: impl Into<String>) -> Self {
        self.incomplete_reason = Some(reason.into());
        self
    }
}

pub const INTERRUPTED_REASON: &str = "interrupted";

#[derive(Default)]
struct ClusterIds([Option<String>; 2]);

impl ClusterIds {
    /// Warns once if both addresses belong to the same cluster.
    fn record(&mut self, side: usize, result: &RunResult, notes: &mut Vec<String>) {
        let is_new = self.0[side].is_none();
        self.0[side].clone_from(&result.target.cluster_id);
        if is_new
            && let [Some(a), Some(b)] = &self.0
            && a == b
        {
            let text = format!(
                "A and B have the same cluster id {a}: if they are the same cluster, all differences are noise"
            );
            terminal::print_error(&format!("warning: {text}"));
            notes.push(text);
        }
    }
}

impl CompareArgs {
    pub fn has_scenarios(&self) -> bool {
        self.headline || self.all_scenarios || !self.scenario.is_empty()
    }

    pub fn all_targets(&self) -> Vec<TargetSpec> {
        all_targets(&self.targets, self.millrace, self.kafka)
    }

    pub fn target_pair(&self) -> Result<[TargetSpec; 2], StartError> {
        target_pair("compare", &self.targets, self.millrace, self.kafka)
    }

    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        self.load.check().map_err(CommandError::Usage)?;
        let [a, b] = self.target_pair()?;
        if let Some(path) = &self.out {
            report::save::prepare_directory(path)?;
        }
        let mut notes = Vec::new();
        let baseline = (!self.no_baseline
            && !matches!((&a, &b), (TargetSpec::Address(_), TargetSpec::Address(_))))
        .then(|| {
            // The data directory is normally created when the first broker starts.
            std::fs::create_dir_all(self.start.directory())?;
            baseline::measure(self.start.directory(), baseline::QUICK_DURATION, &fastest_patterns())
        })
        .transpose()
        .unwrap_or_else(|error| {
            notes.push(format!("the machine baseline could not be measured: {error}"));
            None
        });
        let [start_a, start_b] = self.start.for_pair();
        let mut targets = [start_a.open(&a, "a")?, start_b.open(&b, "b")?];
        if targets[0].label == targets[1].label {
            for (side, name) in targets.iter_mut().zip(["A", "B"]) {
                side.label = format!("{} ({name})", side.label);
            }
        }
        let _memory_warmer = self.start_memory_warmer(&targets, &mut notes)?;
        notes.push(match (self.start.broker_core, self.client_core) {
            (Some(broker), Some(client)) => {
                format!(
                    "brokers were pinned to core {broker}, the load generator to core {client}"
                )
            }
            _ => "brokers and load generator were not pinned to different cores, so they may have competed for CPU time"
                .into(),
        });
        let runs = self.run_pairs(&mut targets, &mut notes)?;
        let [Some(mut first), Some(mut second)] = runs.merged else {
            let reason = runs.incomplete_reason.unwrap_or_default();
            terminal::print_error(&format!(
                "no pair was complete, so there is no result: {reason}"
            ));
            return Ok(ExitCode::from(EXIT_INCOMPLETE));
        };
        first.result = RunResult::new(first.context.clone(), &first.outcome);
        second.result = RunResult::new(second.context.clone(), &second.outcome);
        first.result.baseline.clone_from(&baseline);
        second.result.baseline.clone_from(&baseline);
        let labels = (targets[0].label.as_str(), targets[1].label.as_str());
        let mut comparison = paired::compare(labels, &runs.pairs, notes);
        comparison.baseline = baseline;
        if let Some(reason) = runs.incomplete_reason {
            comparison.mark_incomplete(usize::from(self.pairs), reason);
        }
        self.print_and_save(&comparison, (&first, &second))?;
        let is_incomplete = comparison.incomplete_reason.is_some();
        Ok(if is_incomplete { ExitCode::from(EXIT_INCOMPLETE) } else { ExitCode::SUCCESS })
    }

    fn print_and_save(
        &self,
        comparison: &Comparison,
        sides: (&Measurement, &Measurement),
    ) -> Result<(), SessionError> {
        for line in report::text::format_comparison(comparison, [&sides.0.result, &sides.1.result])
        {
            terminal::print_line(&line);
        }
        if let Some(path) = &self.out {
            report::save::write_comparison(path, comparison, sides)?;
            terminal::print_line(&format!("wrote {}", path.join("report.html").display()));
        }
        Ok(())
    }

    /// Starts the memory warmer unless both brokers existed before, in which case they may be on other machines.
    fn start_memory_warmer(
        &self,
        targets: &[RunningTarget; 2],
        notes: &mut Vec<String>,
    ) -> Result<Option<MemoryWarmerProcess>, CommandError> {
        if targets.iter().all(|side| side.broker.is_none()) {
            return Ok(None);
        }
        Ok(self.warm_memory(notes)?)
    }

    /// Starts the memory warmer unless it is disabled.
    pub fn warm_memory(
        &self,
        notes: &mut Vec<String>,
    ) -> Result<Option<MemoryWarmerProcess>, StartError> {
        MemoryWarmerProcess::start_unless_disabled(
            self.no_memory_warmer,
            self.memory_warmer_max,
            notes,
        )
    }

    fn measure(
        &self,
        target: &RunningTarget,
        load: &LoadArgs,
    ) -> Result<Measurement, CommandError> {
        let session = target.session(load, self.client_core);
        let mut live = LiveProgress::new(load.total_duration());
        let measured = session
            .measure(|second| live.update(second))
            .map_err(|source| CommandError::Run { label: target.label.clone(), source })?;
        live.finish();
        Ok(measured)
    }

    fn run_pairs(
        &self,
        targets: &mut [RunningTarget; 2],
        notes: &mut Vec<String>,
    ) -> Result<PairedRuns, CommandError> {
        if !self.no_pause && targets.iter().all(|side| side.broker.is_some()) {
            notes.push("the target that was not being measured was suspended (SIGSTOP)".into());
        }
        let mut cluster_ids = ClusterIds::default();
        if !self.initial_warmup.is_zero() {
            let mut load = self.load.clone();
            load.set_warmup_only(self.initial_warmup);
            for side in 0..2 {
                terminal::print_line(&format!("warming up {}", targets[side].label));
                switch_to(targets, side, !self.no_pause)?;
                let warmup = self.measure(&targets[side], &load)?;
                cluster_ids.record(side, &warmup.result, notes);
                if sys::is_interrupted() {
                    return Ok(PairedRuns::default().mark_incomplete(INTERRUPTED_REASON));
                }
            }
        }
        let mut runs = PairedRuns::default();
        for pair in 0..usize::from(self.pairs) {
            let order = if pair % 2 == 0 { [0, 1] } else { [1, 0] };
            let mut results = [None, None];
            for side in order {
                if sys::is_interrupted() {
                    return Ok(runs.mark_incomplete(INTERRUPTED_REASON));
                }
                let label = &targets[side].label;
                terminal::print_line(&format!("pair {} of {}: {label}", pair + 1, self.pairs));
                switch_to(targets, side, !self.no_pause)?;
                let measured = match self.measure(&targets[side], &self.load) {
                    // Keep the complete pairs.
                    Err(_) if sys::is_interrupted() => {
                        return Ok(runs.mark_incomplete(INTERRUPTED_REASON));
                    }
                    Err(error) if !runs.pairs.is_empty() => {
                        return Ok(runs.mark_incomplete(error.to_string()));
                    }
                    other => other?,
                };
                cluster_ids.record(side, &measured.result, notes);
                if sys::is_interrupted() {
                    return Ok(runs.mark_incomplete(INTERRUPTED_REASON));
                }
                if let Some(reason) = &measured.result.incomplete_reason {
                    let label = &targets[side].label;
                    return Ok(
                        runs.mark_incomplete(format!("a run of {label} ended early: {reason}"))
                    );
                }
                results[side] = Some(measured);
            }
            if let [Some(a), Some(b)] = results {
                runs.pairs.push((a.result.clone(), b.result.clone()));
                for (merged, measured) in runs.merged.iter_mut().zip([a, b]) {
                    match merged {
                        Some(merged) => merged.outcome.merge(&measured.outcome),
                        None => *merged = Some(measured),
                    }
                }
            }
        }
        Ok(runs)
    }
}
