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
    /// For each broker, in the order of the targets.
    plans: Vec<SidePlan>,
    /// The number of shards of each broker. Kafka has no shards, so its runs are used at every point.
    shards: Vec<Option<u16>>,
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
        leave_cores_to_client(all_cores, &plan.plans[0].args)?;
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
    let (mut plans, mut shards) = (Vec::new(), Vec::new());
    for (side, target) in targets.iter().enumerate() {
        if !is_millrace(target) {
            plans.push(scenario.plan(side, target, &[])?);
            shards.push(None);
            continue;
        }
        for count in counts {
            let plan = scenario.plan(side, target, &[shards_flag(*count)])?;
            plans.push(SidePlan { name: title_with_shards(&plan.name, *count), ..plan });
            shards.push(Some(*count));
        }
    }
    Ok(ScenarioPlan { title: scenario.title.clone(), counts: counts.to_vec(), plans, shards })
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

/// All brokers take turns, so that a drift of the machine affects all numbers of shards. If one fails, the others continue.
fn measure(plan: ScenarioPlan, number: usize, sweep: &mut Sweep) -> Result<(), StartError> {
    let ScenarioPlan { title, counts, plans, shards: shards_of } = plan;
    let mut workload = SweptWorkload { title: title.clone(), ..SweptWorkload::default() };
    let sides = (0..plans.len()).map(|index| Side::new(&format!("{number}-{index}-")));
    let mut sides: Vec<_> = sides.collect::<Result<_, _>>()?;
    let mut turns = Turns { title: &title, plans: &plans, sides: &mut sides };
    let (mut order, mut runs) = (Vec::from_iter(0..plans.len()), vec![Vec::new(); plans.len()]);
    for pair in 0..=plans[0].args.pairs {
        order.retain(|&index| {
            let result = match pair {
                _ if sys::is_interrupted() => Err(INTERRUPTED_REASON.to_owned()),
                0 => turns.warm_up(index),
                _ => turns.run(index, pair).map(|run| runs[index].push(run)),
            };
            let Err(reason) = result else { return true };
            let what = if runs[index].is_empty() { "not run" } else { "runs are missing" };
            let with = shards_of[index].map(|shards| format!(" with millrace.shards={shards}"));
            workload.notes.push(format!("{what}{}: {reason}", with.unwrap_or_default()));
            sweep.incomplete_reason.get_or_insert(reason);
            false
        });
        order.reverse();
    }
    for shards in counts {
        let is_at = |own: &Option<u16>| own.is_none_or(|own| own == shards);
        let all = shards_of.iter().zip(&runs).filter(|(own, _)| is_at(own)).map(|(_, runs)| runs);
        if let Some(pairs @ 1..) = all.clone().map(Vec::len).min() {
            let runs = Vec::from_iter(all.map(|runs| runs[..pairs].to_vec()));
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
