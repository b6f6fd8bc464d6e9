//! `millrace-bench compare --all-scenarios`: a table with one comparison for each scenario.

mod row;
mod side;
pub mod sweep;
mod turns;

use std::ffi::OsString;
use std::process::ExitCode;

use super::compare::{CompareArgs, INTERRUPTED_REASON};
use crate::command_error::CommandError;
use crate::exit_status::EXIT_INCOMPLETE;
use crate::report::scenario_table::{self, RowResults};
use crate::target::start_error::StartError;
use crate::{sys, terminal};
use row::{Row, SidePlan};
use side::Side;
use turns::Turns;

/// `flags` is the command line that `args` was parsed from, without the program and the command.
pub fn execute(
    args: &CompareArgs,
    flags: &[OsString],
    cli: &clap::Command,
) -> Result<ExitCode, CommandError> {
    let targets = args.target_pair()?;
    turns::check_targets(&targets)?;
    if args.out.is_some() {
        let text =
            "--scenario prints a table, and cannot be used with --out unless --shards is given";
        return Err(CommandError::usage(text));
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
        let reference = row.variant_title.clone().unwrap_or_else(|| targets[1].name());
        is_complete &= measured.is_ok();
        terminal::print_output(&scenario_table::format_row(&row.title, &reference, &measured));
    }
    terminal::print_output("");
    terminal::print_output(&scenario_table::legend(&targets[0].name()));
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::from(EXIT_INCOMPLETE) })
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
    let mut turns = Turns { title, plans, sides };
    (0..plans.len()).try_for_each(|index| turns.warm_up(index))?;
    let mut results = RowResults {
        is_latency_only: plans[0].section.latency_only,
        is_footprint_only: plans[0].section.footprint_only,
        has_variant: variant_title.is_some(),
        shows_overhead: plans[0].section.overhead,
        ..RowResults::default()
    };
    turns.measure(&mut results.runs)?;
    for (index, plan) in plans.iter().enumerate() {
        let Some(partitions) = plan.section.restarts else { break };
        turns.step(index, "restarting", |side| {
            results.restarts.push(side.measure_restarts(plan, partitions.get().into())?);
            Ok(())
        })?;
    }
    Ok(results)
}
