//! `millrace-bench compare --all-scenarios`: a table with one comparison for each scenario.

mod headline;
mod row;
mod side;
mod steady_state;
pub mod sweep;
mod turns;

use std::ffi::OsString;
use std::process::ExitCode;

use super::compare::{CompareArgs, INTERRUPTED_REASON};
use crate::command_error::CommandError;
use crate::exit_status::EXIT_INCOMPLETE;
use crate::report::ratio_chart::RatioChart;
use crate::report::save;
use crate::report::scenario_table::{self, RowResults};
use crate::target::start_error::{StartError, io_error};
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
    if args.out.is_some() && !args.headline {
        let text = "--scenario prints a table, and cannot be used with --out unless --shards or --headline is given";
        return Err(CommandError::usage(text));
    }
    let rows = if args.headline {
        headline::rows(args, &targets, flags, cli)
    } else {
        row::read_all(&args.scenario, &targets, flags, cli)
    };
    let rows = rows.map_err(StartError::Usage)?;
    if args.shards.is_some() {
        let cores = sys::thread_affinity().map_err(io_error("cannot read the CPU affinity"))?;
        sweep::leave_cores_to_client(cores, args)?;
    }
    let mut sides = [Side::new("a")?, Side::new("b")?];
    terminal::reserve_output();
    args.out.as_deref().map_or(Ok(()), save::prepare_directory)?;
    let mut notes = Vec::new();
    let _memory_warmer = args.warm_memory(&mut notes)?;
    notes.iter().for_each(|note| terminal::print_line(&format!("note: {note}")));
    let (mut table, mut chart) = (String::new(), RatioChart::default());
    let mut print = |line: &str| {
        terminal::print_output(line);
        table.extend([line, "\n"]);
    };
    scenario_table::header().iter().for_each(|line| print(line));
    let mut is_complete = true;
    for row in &rows {
        let measured = if sys::is_interrupted() {
            Err(INTERRUPTED_REASON.to_owned())
        } else {
            measure(row, &mut sides)
        };
        is_complete &= measured.is_ok();
        print(&scenario_table::format_row(&row.title, &row.reference, &measured));
        chart.add(&row.title, &row.reference, measured.as_ref().ok());
    }
    print("");
    print(&scenario_table::legend(&targets[0].name()));
    if let Some(directory) = &args.out {
        for (name, text) in
            [("headline.md", table), ("headline.svg", chart.render(&targets[0].name()))]
        {
            let path = directory.join(name);
            save::write_file(&path, text.as_bytes())?;
            terminal::print_line(&format!("wrote {}", path.display()));
        }
    }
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
    Row { title, has_variant, .. }: &Row,
    plans: &[SidePlan; 2],
    sides: &mut [Side; 2],
) -> Result<RowResults, String> {
    let mut turns = Turns { title, plans, sides };
    (0..plans.len()).try_for_each(|index| turns.warm_up(index))?;
    let mut results = RowResults {
        is_latency_only: plans[0].section.latency_only,
        is_footprint_only: plans[0].section.footprint_only,
        has_variant: *has_variant,
        is_headline: plans[0].args.headline,
        shows_overhead: plans[0].section.overhead,
        ..RowResults::default()
    };
    if results.is_headline {
        turns.measure_until_steady(&mut results.runs)?;
        for (side, plan) in turns.sides.iter().zip(plans) {
            results.departures.extend(side.departures.describe(&plan.target.name()));
        }
        match headline::machine_limit(&plans[0].args, &results.runs[0][0]) {
            Ok(limit) => results.limit = limit.filter(|_| !sys::is_interrupted()),
            Err(error) => terminal::print_error(&format!(
                "warning: cannot measure the limit of the machine: {error}"
            )),
        }
    } else {
        turns.measure(&mut results.runs)?;
    }
    for (index, plan) in plans.iter().enumerate() {
        let Some(partitions) = plan.section.restarts else { break };
        turns.step(index, "restarting", |side| {
            results.restarts.push(side.measure_restarts(plan, partitions.get().into())?);
            Ok(())
        })?;
    }
    Ok(results)
}
