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
    /// Each number of shards, with a plan for each target.
    steps: Vec<(u16, Vec<SidePlan>)>,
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
    for (number, plan) in plans.iter().enumerate() {
        leave_cores_to_client(all_cores, &plan.steps[0].1[0].args)?;
        let sides = (0..targets.len()).map(|index| Side::new(&format!("{number}-{index}-")));
        measure(plan, &mut sides.collect::<Result<Vec<_>, _>>()?, &mut sweep);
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
    let mut steps = Vec::new();
    for shards in counts {
        let last = [shards_flag(*shards)];
        let sides =
            targets.iter().enumerate().map(|(side, target)| scenario.plan(side, target, &last));
        steps.push((*shards, sides.collect::<Result<_, _>>()?));
    }
    Ok(ScenarioPlan { title: scenario.title.clone(), steps })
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

fn measure(plan: &ScenarioPlan, sides: &mut [Side], sweep: &mut Sweep) {
    let mut workload = SweptWorkload { title: plan.title.clone(), ..SweptWorkload::default() };
    for (shards, plans) in &plan.steps {
        let title = title_with_shards(&plan.title, *shards);
        let measured = measure_step(Turns { title: &title, plans, sides });
        for (side, _) in sides.iter_mut().zip(plans).filter(|(_, plan)| is_millrace(&plan.target)) {
            side.discard();
        }
        for (other, name) in sweep.targets.iter().enumerate().skip(1) {
            let pair = measured.clone().map(|mut runs| RowResults {
                runs: [0, other].map(|side| std::mem::take(&mut runs[side])),
                ..RowResults::default()
            });
            terminal::print_output(&scenario_table::format_row(&title, name, &pair));
        }
        match measured {
            Ok(runs) => sweep_figures::add(&mut workload, *shards, &sweep.targets, &runs),
            Err(reason) => {
                workload.notes.push(format!("not run with millrace.shards={shards}: {reason}"));
                sweep.incomplete_reason.get_or_insert(reason);
            }
        }
    }
    sweep.workloads.push(workload);
}

/// Returns the runs of each target. Kafka has no shards, so it keeps its broker and its warm-up from the previous step.
fn measure_step(mut turns: Turns<'_>) -> Result<Vec<Vec<RunResult>>, String> {
    if sys::is_interrupted() {
        return Err(INTERRUPTED_REASON.to_owned());
    }
    for index in 0..turns.sides.len() {
        if !turns.sides[index].has_broker() {
            turns.warm_up(index)?;
        }
    }
    let mut runs = vec![Vec::new(); turns.sides.len()];
    turns.measure(&mut runs).map(|()| runs)
}
