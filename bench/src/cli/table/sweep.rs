//! `millrace-bench compare --shards`: runs scenarios with several numbers of shards.

use std::ffi::OsString;
use std::process::ExitCode;

use super::row::{RowScenario, SidePlan, shards_flag, title_with_shards};
use super::side::Side;
use super::turns::{self, Turns};
use crate::cli::compare::{CompareArgs, INTERRUPTED_REASON};
use crate::cli::shard_counts::ShardCounts;
use crate::cli::target::TargetSpec;
use crate::command_error::CommandError;
use crate::exit_status::EXIT_INCOMPLETE;
use crate::report::scenario_table::{self, RowResults};
use crate::report::{save, sweep_figures};
use crate::result::RunResult;
use crate::sweep::{Sweep, SweptWorkload};
use crate::sys::{self, CpuSet};
use crate::target::start_error::{StartError, io_error};
use crate::terminal;

const DEFAULT_SCENARIOS: [&str; 3] = ["wide-app", "wide-tail", "wide-replay"];

struct ScenarioPlan {
    title: String,
    counts: Vec<u16>,
    brokers: Vec<(Place, SidePlan)>,
}

/// The points of the sweep that a broker measures.
struct Place {
    target: usize,
    /// Kafka has no shards, so one broker stands for all numbers.
    shards: Option<u16>,
}

/// `flags` is the command line that `args` was parsed from, without the program and the command.
pub fn execute(
    args: &CompareArgs,
    counts: &ShardCounts,
    flags: &[OsString],
    cli: &clap::Command,
) -> Result<ExitCode, CommandError> {
    let targets = args.all_targets();
    turns::check_targets(&targets)?;
    if !targets.iter().any(is_millrace) {
        return Err(StartError::Usage(
            "--shards needs the target millrace or millrace:PROGRAM".into(),
        )
        .into());
    }
    let mut sweep = Sweep::new(targets.iter().map(TargetSpec::name).collect());
    let counts = counts.resolve(sweep.cores.saturating_sub(args.load.threads));
    let defaults = DEFAULT_SCENARIOS.map(str::to_owned);
    let names = if args.scenario.is_empty() { &defaults[..] } else { &args.scenario };
    let read = |name: &String| plan(&RowScenario::read(name, flags, cli)?, &targets, &counts);
    let plans: Vec<_> =
        names.iter().map(read).collect::<Result<_, _>>().map_err(StartError::Usage)?;
    terminal::reserve_output();
    args.out.as_deref().map_or(Ok(()), save::prepare_directory)?;
    let _memory_warmer = args.warm_memory(&mut sweep.notes)?;
    let all_cores = sys::thread_affinity().map_err(io_error("cannot read the CPU affinity"))?;
    if targets.len() > 1 {
        scenario_table::header().iter().for_each(|line| terminal::print_output(line));
    }
    for (number, plan) in plans.into_iter().enumerate() {
        leave_cores_to_client(all_cores, &plan.brokers[0].1.args)?;
        measure(plan, number, &mut sweep)?;
    }
    sweep_figures::lines(&sweep).iter().for_each(|line| terminal::print_output(line));
    if let Some(directory) = &args.out {
        save::write_sweep(directory, &sweep)?;
        terminal::print_line(&format!("wrote {}", directory.join("report.html").display()));
    }
    Ok(sweep.incomplete_reason.map_or(ExitCode::SUCCESS, |_| ExitCode::from(EXIT_INCOMPLETE)))
}

fn is_millrace(target: &TargetSpec) -> bool {
    matches!(target, TargetSpec::Millrace(_))
}

fn plan(
    scenario: &RowScenario,
    targets: &[TargetSpec],
    counts: &[u16],
) -> Result<ScenarioPlan, String> {
    let mut brokers = Vec::new();
    for (target, spec) in targets.iter().enumerate() {
        if !is_millrace(spec) {
            brokers.push((Place { target, shards: None }, scenario.plan(target, spec, &[])?));
            continue;
        }
        for shards in counts {
            let mut plan = scenario.plan(target, spec, &[shards_flag(*shards)])?;
            plan.name = title_with_shards(&plan.name, *shards);
            brokers.push((Place { target, shards: Some(*shards) }, plan));
        }
    }
    Ok(ScenarioPlan { title: scenario.title.clone(), counts: counts.to_vec(), brokers })
}

/// Brokers inherit the cores of this thread, and would otherwise pin shards to those of the load generator.
pub fn leave_cores_to_client(mut cores: CpuSet, args: &CompareArgs) -> Result<(), StartError> {
    if let (Some(first), None) = (args.client_core, args.start.broker_core) {
        (first..CpuSet::MAX_CPU).take(args.load.threads).for_each(|core| cores.unset(core));
    }
    if cores.count() == 0 {
        return Err(StartError::Usage(
            "--client-core and --threads leave no core for the brokers".into(),
        ));
    }
    sys::set_thread_affinity(&cores).map_err(io_error("cannot set the CPU affinity"))
}

/// All brokers take turns, so that a drift of the machine affects all numbers of shards.
fn measure(plan: ScenarioPlan, number: usize, sweep: &mut Sweep) -> Result<(), StartError> {
    let ScenarioPlan { title, counts, brokers } = plan;
    let mut workload = SweptWorkload { title: title.clone(), ..SweptWorkload::default() };
    let mut fail = |what: String, reason: String| {
        workload.notes.push(format!("{what}: {reason}"));
        sweep.incomplete_reason.get_or_insert(reason);
    };
    let (mut places, mut plans, mut sides) = (Vec::new(), Vec::new(), Vec::new());
    for (index, (place, plan)) in brokers.into_iter().enumerate() {
        let mut side = [Side::new(&format!("{number}-{index}-"))?];
        let mut turns =
            Turns { title: &title, plans: std::slice::from_ref(&plan), sides: &mut side };
        match if sys::is_interrupted() {
            Err(INTERRUPTED_REASON.to_owned())
        } else {
            turns.warm_up(0)
        } {
            Ok(()) => {
                places.push(place);
                plans.push(plan);
                sides.extend(side);
            }
            Err(reason) => {
                let with = place.shards.map(|shards| format!(" with millrace.shards={shards}"));
                fail(format!("not run{}", with.unwrap_or_default()), reason);
            }
        }
    }
    let mut runs = vec![Vec::new(); sides.len()];
    if !sides.is_empty()
        && let Err(reason) =
            (Turns { title: &title, plans: &plans, sides: &mut sides }).measure(&mut runs)
    {
        fail("runs are missing".to_owned(), reason);
    }
    let pairs = runs.iter().map(Vec::len).min().unwrap_or(0);
    for shards in counts.into_iter().filter(|_| pairs > 0) {
        let of_target = |target| {
            let is_at =
                |it: &Place| it.target == target && it.shards.is_none_or(|own| own == shards);
            Some(runs[places.iter().position(is_at)?][..pairs].to_vec())
        };
        if let Some(runs) = (0..sweep.targets.len()).map(of_target).collect::<Option<Vec<_>>>() {
            print_rows(&title_with_shards(&title, shards), &sweep.targets, &runs);
            sweep_figures::add(&mut workload, shards, &sweep.targets, &runs);
        }
    }
    sweep.workloads.push(workload);
    Ok(())
}

/// Compares the first target with each of the others.
fn print_rows(title: &str, targets: &[String], runs: &[Vec<RunResult>]) {
    for (name, other) in targets.iter().zip(runs).skip(1) {
        let pair = RowResults { runs: [runs[0].clone(), other.clone()], ..RowResults::default() };
        terminal::print_output(&scenario_table::format_row(title, name, &Ok(pair)));
    }
}
