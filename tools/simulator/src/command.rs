//! The command line of `millrace-simulator` and `millrace-tools simulate`.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::num::NonZero;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use millrace_base::fault_injection::{HAS_FAULTS, InjectedFault};
use millrace_base::{SMALL_LIMITS_VARIABLE, has_small_limits};
use millrace_io::sim::Fault;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use super::cluster;
use super::cluster::coverage::{Counted, Coverage};
use super::incarnation::RunStats;
use super::io_faults::{self, IoFaultPoint};
use super::ledger;
use super::parallel::{self, run_parallel};
use super::shrink::{self, Feature, Workload};
use super::soak;
use super::{Outcome, RunConfig, run};

/// Number of seeds over which the failing operations are spread.
const IO_FAULT_SEEDS: u64 = 10;
/// Maximum number of power cuts per seed.
const POWER_CUTS_PER_SEED_MAX: u64 = 1_000;

/// The smallest seed that `--seed-from` derives.
const DERIVED_SEED_MIN: u64 = 1_000_000;

/// Arguments of the command.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Seed of the first run. Further runs use the following seeds [default: 1].
    #[arg(long)]
    seed: Option<u64>,
    /// Derive the first seed from this text, such as the hash of a commit, and print the command that repeats the runs.
    #[arg(long, value_name = "TEXT", conflicts_with = "seed")]
    seed_from: Option<String>,
    /// Incarnations of the broker per run. Each ends with a crash or a clean shutdown.
    #[arg(long, default_value_t = 20)]
    incarnations: u64,
    /// Number of runs, each with its own seed.
    #[arg(long, default_value_t = 1)]
    runs: u64,
    /// Log all events and the broker's own log to standard error. RUST_LOG=debug adds details.
    #[arg(long)]
    verbose: bool,
    /// Cut the power at changes of the disk until at least this many power cuts were made, in as
    /// many runs as necessary, and recover after each. Disk states from which a broker has already
    /// recovered since the last promise to a client do not count.
    #[arg(long, conflicts_with = "runs")]
    power_cuts: Option<u64>,
    /// Cut the power of this fork only, to replay a failure.
    #[arg(long, requires = "power_cuts")]
    fork: Option<u64>,
    /// Make about this many disk operations fail, each in its own run, spread over ten seeds. 0
    /// selects every operation.
    #[arg(long, conflicts_with_all = ["runs", "power_cuts"])]
    io_faults: Option<u64>,
    /// Make only this disk operation fail, to replay a failure.
    #[arg(long, conflicts_with_all = ["runs", "power_cuts", "io_faults"])]
    io_fault: Option<u64>,
    /// Let the operation complete partly instead of failing.
    #[arg(long, requires = "io_fault")]
    short: bool,
    /// Simulate this many clusters of several brokers, each with its own seed. With 24 or more,
    /// the command also fails if a kind of failure never happens.
    #[arg(long, conflicts_with_all = ["runs", "power_cuts", "io_faults", "io_fault"])]
    clusters: Option<u64>,
    /// Let a share group work in these clusters. With 6 or more, the command also fails if a part
    /// of its workload never happens.
    #[arg(long, requires = "clusters")]
    share_groups: bool,
    /// Give these clusters tiered topics, on an object store that fails. With 6 or more, the
    /// command also fails if a part of their workload never happens.
    #[arg(long, requires = "clusters", conflicts_with = "share_groups")]
    tiered: bool,
    /// Let an operator recover these clusters from failures and mistakes, with the tools that users
    /// run. With 11 or more, the command also fails if a kind of recovery never happens.
    #[arg(long, requires = "clusters", conflicts_with_all = ["share_groups", "tiered"])]
    recoveries: bool,
    /// Let a second cluster mirror each of these, and take over from it.
    #[arg(long, requires = "clusters", conflicts_with_all = ["share_groups", "tiered", "recoveries"])]
    mirrors: bool,
    /// Disable these parts of the workload.
    #[arg(long, value_delimiter = ',')]
    without: Vec<Feature>,
    /// Maximum number of client steps per incarnation.
    #[arg(long, default_value_t = shrink::STEPS_MAX_DEFAULT)]
    steps: u64,
    /// Number of parallel runs [default: the number of processors].
    #[arg(long)]
    threads: Option<NonZero<usize>>,
    /// Shrink the first failing run as far as possible and replay it verbosely.
    #[arg(long, conflicts_with_all = ["power_cuts", "io_faults", "io_fault"])]
    shrink: bool,
    /// Run all kinds of simulations with successive seeds for this many minutes.
    #[arg(long, conflicts_with_all = ["runs", "power_cuts", "io_faults", "io_fault", "shrink"])]
    minutes: Option<u64>,
    /// Deprecated. Add the run to this table, and start after its last seed.
    #[arg(long, hide = true, requires = "minutes")]
    ledger: Option<PathBuf>,
    /// Inject this fault into the broker.
    #[arg(long, value_parser = super::injected_faults::injected_fault_parser())]
    inject: Option<InjectedFault>,
    /// Inject every fault in turn and print what detects it. Exits with 1 if any is not detected.
    #[arg(long)]
    inject_all: bool,
    /// The same with only these faults.
    #[arg(long, value_name = "FAULT,...", value_delimiter = ',', conflicts_with = "inject_all", hide_possible_values = true,
        value_parser = super::injected_faults::injected_fault_parser())]
    inject_each: Vec<InjectedFault>,
}

impl Args {
    fn first_seed(&self) -> io::Result<u64> {
        match (self.seed_from.as_deref().map(derive_seed).or(self.seed), &self.ledger) {
            (None, Some(path)) => ledger::next_seed(path),
            (seed, _) => Ok(seed.unwrap_or(1)),
        }
    }

    /// Returns the number of parallel runs. Verbose runs are not parallel.
    fn threads(&self) -> NonZero<usize> {
        let one = (self.verbose || self.shrink).then_some(NonZero::<usize>::MIN);
        one.or(self.threads).unwrap_or_else(parallel::default_threads)
    }

    fn workload(&self) -> Workload {
        let all = Workload::new(self.steps.max(1));
        self.without.iter().fold(all, |limits, part| limits.without(*part))
    }
}

/// Sums over all runs.
#[derive(Debug, Default)]
pub struct Totals {
    pub runs: u64,
    pub crashes: u64,
    pub power_cuts: u64,
    /// Hashes of the distinct disk states after power cuts.
    pub disk_states: BTreeSet<u64>,
    pub io_faults: u64,
    pub acked_batches: u64,
    pub failed_runs: u64,
    /// Failed runs that lost acknowledged records.
    pub runs_with_loss: u64,
    /// Seeds that a run with `--minutes` has completed.
    pub seeds: u64,
}

impl Totals {
    pub fn add(&mut self, outcome: &Outcome) {
        self.runs += 1;
        self.crashes += outcome.stats.crashes;
        self.power_cuts += outcome.power_cuts;
        self.disk_states.extend(&outcome.disk_states);
        self.acked_batches += outcome.acked_batches;
        self.failed_runs += u64::from(outcome.failure.is_some());
        self.runs_with_loss += u64::from(outcome.failure.iter().any(|text| text.contains("LOST")));
    }
}

/// Runs the command.
///
/// # Errors
/// If nothing can be written to `out`.
pub fn run_command(args: &Args, out: &mut dyn Write) -> io::Result<ExitCode> {
    if args.verbose {
        let levels = EnvFilter::builder().with_default_directive(LevelFilter::INFO.into());
        let log = tracing_subscriber::fmt().without_time().with_ansi(false).with_writer(io::stderr);
        log.with_env_filter(levels.from_env_lossy()).init();
    }
    let faults = if args.inject_all { InjectedFault::ALL } else { &args.inject_each };
    if !HAS_FAULTS && (args.inject.is_some() || !faults.is_empty()) {
        return Err(io::Error::other(
            "this build has no faults to inject: build it with --features injected_faults",
        ));
    }
    if !faults.is_empty() {
        let missed = super::injected_faults::detect_all(faults, args.threads(), out)?;
        return Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    millrace_base::fault_injection::set_active_fault(args.inject);
    let mut totals = Totals::default();
    let seed = args.first_seed()?;
    if let Some(text) = &args.seed_from {
        let repeat = with_fixed_seed(std::env::args().skip(1 + usize::from(is_subcommand())), seed);
        writeln!(out, "the seeds of {text:?} start at {seed}; repeat: {} {repeat}", program())?;
    }
    match (args.minutes, args.io_faults, args.io_fault) {
        (Some(minutes), ..) => {
            soak::run_for(minutes, seed, args.threads(), &mut totals, out)?;
            if let Some(path) = &args.ledger {
                ledger::add_run(path, minutes, seed, &totals)?;
            }
        }
        (None, Some(wanted), _) => run_io_fault_tests(args, wanted, &mut totals, out)?,
        (None, None, Some(number)) => {
            let fault = if args.short { Fault::ShortWrite } else { Fault::Io };
            let point = IoFaultPoint { seed, number, fault };
            record_io_fault_run(
                point,
                &io_faults::run_with_io_fault(point, args.verbose),
                &mut totals,
                out,
            )?;
        }
        (None, None, None) if let Some(clusters) = args.clusters => {
            if args.share_groups {
                run_clusters(args, &cluster::share::RUNS, clusters, &mut totals, out)?;
            } else if args.tiered {
                run_clusters(args, &cluster::tiering::RUNS, clusters, &mut totals, out)?;
            } else if args.mirrors {
                run_clusters(args, &cluster::mirrors::RUNS, clusters, &mut totals, out)?;
            } else if args.recoveries {
                run_clusters(args, &cluster::recoveries::RUNS, clusters, &mut totals, out)?;
            } else {
                run_clusters(args, &cluster::RUNS, clusters, &mut totals, out)?;
            }
        }
        (None, None, None) => run_crash_tests(args, &mut totals, out)?,
    }
    let Totals {
        runs,
        crashes,
        power_cuts,
        disk_states: ref disks,
        io_faults,
        acked_batches,
        failed_runs,
        ..
    } = totals;
    let disks = disks.len();
    writeln!(
        out,
        "{runs} runs, {crashes} crashes, {power_cuts} power cuts at disk changes ({disks} distinct disk states), \
         {io_faults} I/O faults, {acked_batches} batches acknowledged, {failed_runs} failed",
    )?;
    Ok(if failed_runs == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the first seed for a text. The fixed seeds are smaller.
fn derive_seed(text: &str) -> u64 {
    DERIVED_SEED_MIN + u64::from(crc32c::crc32c(text.as_bytes()))
}

/// Formats command-line arguments with `--seed` in the place of `--seed-from`.
fn with_fixed_seed(mut arguments: impl Iterator<Item = String>, seed: u64) -> String {
    let mut kept = Vec::new();
    while let Some(argument) = arguments.next() {
        if argument == "--seed-from" {
            arguments.next();
        } else if !argument.starts_with("--seed-from=") {
            kept.push(argument);
        }
    }
    format!("{} --seed {seed}", kept.join(" "))
}

/// Runs simulations with crashes, with or without power cuts at changes of the disk.
fn run_crash_tests(args: &Args, totals: &mut Totals, out: &mut dyn Write) -> io::Result<()> {
    let (workload, is_verbose, only_fork) = (args.workload(), args.verbose, args.fork);
    let cuts = args.power_cuts.map_or(0, |wanted| wanted.min(POWER_CUTS_PER_SEED_MAX));
    let config = |seed| RunConfig {
        workload,
        is_verbose,
        only_fork,
        ..RunConfig::new(seed, args.incarnations, cuts)
    };
    let is_enough = |totals: &Totals| match (args.power_cuts, args.fork) {
        (Some(_), Some(_)) => totals.runs > 0,
        (Some(wanted), None) => totals.power_cuts >= wanted,
        (None, _) => totals.runs >= args.runs,
    };
    if is_enough(totals) {
        return Ok(());
    }
    let configs = (args.first_seed()?..).map(config);
    run_parallel(
        args.threads(),
        configs,
        |config| (config, run(config)),
        |(config, outcome)| {
            totals.add(&outcome);
            print_run_summary(config.seed, &outcome, out)?;
            print_failure(&outcome, &config.replay_arguments(&outcome), out)?;
            if args.shrink && outcome.failure.is_some() {
                let (config, outcome) = shrink::shrink(config, outcome, &run, out)?;
                print_failure(&outcome, &config.replay_arguments(&outcome), out)?;
                // Replays the smallest failure verbosely.
                run(RunConfig { is_verbose: true, ..config });
                return Ok(false);
            }
            Ok(!is_enough(totals))
        },
    )
}

/// Runs simulations of whole clusters.
fn run_clusters<K: Counted>(
    args: &Args,
    runs: &cluster::Runs<K>,
    clusters: u64,
    totals: &mut Totals,
    out: &mut dyn Write,
) -> io::Result<()> {
    let first = args.first_seed()?;
    let seeds = first..first.saturating_add(clusters);
    let mut all = Coverage::<K>::default();
    run_parallel(
        args.threads(),
        seeds,
        |seed| (seed, (runs.run)(seed, args.verbose)),
        |(seed, (outcome, coverage))| {
            all.add(&coverage);
            totals.add(&outcome);
            print_run_summary(seed, &outcome, out)?;
            print_failure(&outcome, &(runs.replay_arguments)(seed), out)?;
            Ok::<_, io::Error>(true)
        },
    )?;
    writeln!(out, "{}: {all}", K::PLURAL)?;
    let missing = all.missing();
    if clusters >= K::CLUSTERS_MIN && !missing.is_empty() {
        totals.failed_runs += 1;
        writeln!(out, "FAILED: these kinds of {} never happened: {missing:?}", K::PLURAL)?;
    }
    Ok(())
}

/// Prints the summary of one run.
fn print_run_summary(seed: u64, outcome: &Outcome, out: &mut dyn Write) -> io::Result<()> {
    let RunStats { incarnations, crashes, startup_crashes, clean_stops, disk_faults, actions } =
        outcome.stats;
    let actions: u64 = actions.iter().sum();
    let Outcome { power_cuts, acked_batches, trace_hash, .. } = outcome;
    let (disks, simulated_ms) = (outcome.disk_states.len(), outcome.simulated_ns / 1_000_000);
    writeln!(
        out,
        "seed {seed}: {incarnations} incarnations, {crashes} crashes ({startup_crashes} during startup), {clean_stops} clean shutdowns, \
         {disk_faults} with disk faults, {power_cuts} power cuts ({disks} disk states), {acked_batches} batches acknowledged, \
         {actions} actions of an operator, {simulated_ms} ms, trace {trace_hash:016x}",
    )
}

/// Runs simulations with failing disk operations.
fn run_io_fault_tests(
    args: &Args,
    wanted: u64,
    totals: &mut Totals,
    out: &mut dyn Write,
) -> io::Result<()> {
    let (first, threads) = (args.first_seed()?, args.threads());
    let mut chosen = Vec::new();
    let scripts = first..first.saturating_add(IO_FAULT_SEEDS);
    run_parallel(
        threads,
        scripts,
        |seed| (seed, io_faults::io_fault_points(seed)),
        |(seed, points)| {
            let each = if wanted == 0 { u64::MAX } else { wanted.div_ceil(IO_FAULT_SEEDS) };
            let every = (points.len() as u64 / each).max(1);
            writeln!(
                out,
                "seed {seed}: {} possible I/O faults, testing every {every}th",
                points.len()
            )?;
            chosen.extend(points.into_iter().step_by(usize::try_from(every).unwrap_or(usize::MAX)));
            Ok::<_, io::Error>(true)
        },
    )?;
    run_parallel(
        threads,
        chosen,
        |point| (point, io_faults::run_with_io_fault(point, args.verbose)),
        |(point, outcome)| {
            record_io_fault_run(point, &outcome, totals, out)?;
            Ok(true)
        },
    )
}

/// Adds the outcome of a run with an I/O fault to the totals and prints a failure.
///
/// # Errors
/// If nothing can be written to `out`.
pub fn record_io_fault_run(
    point: IoFaultPoint,
    outcome: &Outcome,
    totals: &mut Totals,
    out: &mut dyn Write,
) -> io::Result<()> {
    totals.add(outcome);
    totals.io_faults += 1;
    print_failure(outcome, &io_faults::replay_arguments(point), out)
}

/// Prints a failure and the command that replays it.
///
/// # Errors
/// If nothing can be written to `out`.
pub fn print_failure(outcome: &Outcome, replay: &str, out: &mut dyn Write) -> io::Result<()> {
    let Some(failure) = &outcome.failure else { return Ok(()) };
    let (commit, injected) = (git_commit(), injected_fault_argument());
    let limits = if has_small_limits() { ", with small limits" } else { "" };
    writeln!(
        out,
        "FAILED: {failure}\nreplay: {} {replay}{injected}  # trace {:016x}, {commit}{limits}",
        program(),
        outcome.trace_hash
    )
}

fn is_subcommand() -> bool {
    std::env::args_os().nth(1).is_some_and(|it| it == "simulate")
}

/// The beginning of a command that runs this simulator again.
fn program() -> String {
    let name = if is_subcommand() { "millrace-tools simulate" } else { "millrace-simulator" };
    let needs_variable = cfg!(debug_assertions) && has_small_limits();
    if needs_variable { format!("{SMALL_LIMITS_VARIABLE}=1 {name}") } else { name.to_owned() }
}

/// Formats the argument that injects the active fault. Empty if there is none.
fn injected_fault_argument() -> String {
    millrace_base::fault_injection::active_fault()
        .map(super::injected_faults::injected_fault_argument)
        .unwrap_or_default()
}

/// Returns the checked-out commit, with `-dirty` if there are uncommitted changes.
pub fn git_commit() -> String {
    let output = Command::new("git").args(["describe", "--always", "--dirty"]).output();
    let output = output.ok().filter(|output| output.status.success());
    let commit = output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    commit.unwrap_or_else(|| "unknown".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;
    use millrace_formats::deprecated::command_line;
    use millrace_formats::deprecated::table::TOOLS;

    use super::*;

    /// `tools/releases/names.py` checks all other names, on programs without the simulator.
    #[test]
    fn released_flags_and_values_are_accepted() {
        let releases =
            std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../releases")).unwrap();
        let read = |entry: io::Result<std::fs::DirEntry>| {
            std::fs::read_to_string(entry.unwrap().path().join("names.txt")).ok()
        };
        let names: String = releases.filter_map(read).collect();
        let lines = names.lines().filter_map(|line| line.split_once(" millrace-tools simulate "));
        // The program adds this global flag to all commands, and `names.py` checks it there.
        let lines: Vec<_> = lines.filter(|(_, name)| !name.starts_with("--output")).collect();
        assert!(lines.len() > 20, "{lines:?}");
        for (kind, name) in lines {
            let value =
                (kind == "option").then_some(if name == "--without" { "reads" } else { "1" });
            let words = [TOOLS, "simulate"].into_iter().chain(name.split(' ')).chain(value);
            let args = words.chain(["--help"]).map(Into::into).collect();
            let args = command_line::translate(TOOLS, args, &mut io::sink());
            let command = <Args as clap::Args>::augment_args(clap::Command::new("simulate"));
            let error = command.try_get_matches_from(&args[1..]).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{name}: {error}");
        }
    }

    #[test]
    fn derived_seeds_are_repeated_by_the_printed_command() {
        // The check value of CRC-32C. Seeds must not depend on the platform.
        assert_eq!(derive_seed("123456789"), DERIVED_SEED_MIN + 0xe306_9283);
        for line in
            ["simulate --seed-from abc --clusters 8", "simulate --clusters 8 --seed-from=abc"]
        {
            let arguments = line.split(' ').map(str::to_owned);
            assert_eq!(with_fixed_seed(arguments, 7), "simulate --clusters 8 --seed 7");
        }
    }
}
