//! `millrace-bench compare --all-scenarios`: a table with one comparison for each scenario.

mod row;
mod side;

use std::ffi::OsString;
use std::process::ExitCode;

use super::compare::{CompareArgs, CompareError, INTERRUPTED_REASON};
use super::target::TargetSpec;
use crate::exit_status::EXIT_INCOMPLETE;
use crate::report::scenario_table::{self, RowResults};
use crate::target::start_error::StartError;
use crate::{sys, terminal};
use row::{Row, SidePlan};
use side::Side;

/// `flags` is the command line that `args` was parsed from, without the program and the command.
pub fn execute(
    args: &CompareArgs,
    flags: &[OsString],
    cli: &clap::Command,
) -> Result<ExitCode, CompareError> {
    let targets = args.target_pair()?;
    if targets.iter().any(|target| matches!(target, TargetSpec::Address(_))) {
        let text = "a table of scenarios starts its targets (use millrace, kafka or kafka:flush)";
        return Err(StartError::Usage(text.into()).into());
    }
    let rows = row::read_all(&args.scenario, &targets, flags, cli).map_err(StartError::Usage)?;
    let mut sides = [Side::new("a")?, Side::new("b")?];
    terminal::reserve_output();
    let mut notes = Vec::new();
    let _memory_warmer = args.warm_memory(&mut notes)?;
    notes.iter().for_each(|note| terminal::print_line(&format!("note: {note}")));
    scenario_table::header().iter().for_each(|line| terminal::print_output(line));
    let mut is_complete = true;
    for row in &rows {
        let measured = if sys::is_interrupted() {
            Err(INTERRUPTED_REASON.to_owned())
        } else {
            measure(row, &mut sides)
        };
        let reference = row.variant_title.clone().unwrap_or_else(|| target_name(&targets[1]));
        is_complete &= measured.is_ok();
        terminal::print_output(&scenario_table::format_row(&row.title, &reference, &measured));
    }
    terminal::print_output("");
    terminal::print_output(&scenario_table::legend(&target_name(&targets[0])));
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::from(EXIT_INCOMPLETE) })
}

fn target_name(target: &TargetSpec) -> String {
    match target {
        TargetSpec::Address(address) => address.clone(),
        TargetSpec::Millrace(None) => "millrace".into(),
        TargetSpec::Millrace(Some(program)) => program.display().to_string(),
        TargetSpec::Kafka(flush_policy) => flush_policy.label(),
    }
}

/// Fails with the reason for the table.
fn measure(row: &Row, sides: &mut [Side; 2]) -> Result<RowResults, String> {
    let plans = row.sides.as_ref()?;
    let measured = measure_sides(row, plans, sides);
    for (side, plan) in sides.iter_mut().zip(plans) {
        side.finish_row(plan);
    }
    measured
}

fn measure_sides(
    Row { title, variant_title, .. }: &Row,
    plans: &[SidePlan; 2],
    sides: &mut [Side; 2],
) -> Result<RowResults, String> {
    let mut step = |index: usize, what: &str, action: &mut dyn FnMut(&mut Side) -> _| {
        let name = target_name(&plans[index].target);
        terminal::print_line(&format!("{title}: {what}, {name}"));
        let outcome: Result<(), CompareError> = action(&mut sides[index]);
        outcome.map_err(|error| {
            // Its state is unknown, and it may still have the topic.
            sides[index].discard();
            // An interrupt shortens every timeout, so the error would blame the broker.
            if sys::is_interrupted() {
                return INTERRUPTED_REASON.to_owned();
            }
            terminal::print_error(&format!("error: {error}"));
            format!("{name}: {}", summarize(&error))
        })
    };
    for (index, plan) in plans.iter().enumerate() {
        step(index, "warming up", &mut |side| side.begin_row(plan))?;
    }
    let mut results = RowResults {
        is_latency_only: plans[0].section.latency_only,
        is_footprint_only: plans[0].section.footprint_only,
        has_variant: variant_title.is_some(),
        shows_overhead: plans[0].section.overhead,
        ..RowResults::default()
    };
    for pair in 0..plans[0].args.pairs {
        for index in if pair % 2 == 0 { [0, 1] } else { [1, 0] } {
            step(index, &format!("pair {}", pair + 1), &mut |side| {
                let result = side.run(&plans[index])?;
                terminal::print_line(&scenario_table::format_run(&result));
                results.runs[index].push(result);
                Ok(())
            })?;
        }
    }
    for (index, plan) in plans.iter().enumerate() {
        let Some(partitions) = plan.section.restarts else { break };
        step(index, "restarting", &mut |side| {
            results.restarts.push(side.measure_restarts(plan, partitions.get().into())?);
            Ok(())
        })?;
    }
    Ok(results)
}

/// One line. A broker that does not start explains why at the end of its log.
fn summarize(error: &CompareError) -> String {
    match error {
        CompareError::Start(StartError::NotReady { problem, tail, .. }) => {
            let lines = || tail.lines().rev().filter(|line| !line.trim().is_empty());
            let cause = lines().find(|line| line.to_lowercase().contains("error"));
            format!("{problem}: {}", cause.or_else(|| lines().next()).unwrap_or("no output"))
        }
        other => other.to_string().lines().next().unwrap_or_default().to_owned(),
    }
}
