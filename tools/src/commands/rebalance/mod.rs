//! `rebalance` and `decommission` (docs/reference/partition-commands.md).

mod args;
mod report;

use std::io::{self, Write};
use std::process::ExitCode;

use millrace_admin::admin::Admin;
use millrace_admin::error::AdminError;
use millrace_admin::reassignment::snapshot::Snapshot;
use millrace_admin::rebalance::{DEFAULT_RATE, Event, Task, next_steps};
use millrace_admin::text::{plural, show_bytes};
use serde_json::json;

use self::args::MoveArgs;
pub(super) use self::args::{DecommissionArgs, RebalanceArgs};
use super::error::{CommandError, invalid};
use crate::output::Output;

fn run(task: &Task, args: &MoveArgs, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
    let admin = &mut args.connection.admin()?;
    if args.cancel {
        let count = task.cancel(admin)?;
        out.event(json!({"event": "cancelled", "moves": count}))?;
        writeln!(
            out,
            "Cancelled {count} move{} and removed the throttle. Completed moves stay.",
            plural(count)
        )?;
        return Ok(ExitCode::SUCCESS);
    }
    let plan = task.prepare(admin)?;
    report::print_plan(&plan.layout, &plan.moves, plan.adopted, out)?;
    if !task.execute {
        if plan.is_empty {
            return print_next_steps(task, admin, &plan.snapshot, out);
        }
        out.line("Nothing was changed. To carry out the plan, add --execute.")?;
        return Ok(ExitCode::SUCCESS);
    }
    let result = task.carry_out(admin, plan, &mut |event| {
        print_event(task, event, out).map_err(|error| AdminError::Invalid(error.to_string()))
    });
    match result {
        Ok(snapshot) => print_next_steps(task, admin, &snapshot, out),
        // Also for a closed pipe, which is no failure of other commands.
        Err(error) => invalid(format!(
            "{error}; run the same command again to continue, or with --cancel instead of --execute to clean up"
        )),
    }
}

fn print_event(task: &Task, event: Event<'_>, out: &mut Output<'_>) -> io::Result<()> {
    match event {
        Event::Started => print_limits(task, out),
        Event::Replanned => {
            out.line("The cluster has changed meanwhile, so more partitions have to move.")
        }
        Event::Polling => Ok(()),
        Event::Progress(progress) => report::print_progress(progress, out),
        Event::Elected(elected) => {
            out.event(json!({"event": "elected", "partitions": elected}))?;
            if elected > 0 {
                writeln!(
                    out,
                    "Moved the leadership of {elected} partition{} to the preferred replica.",
                    plural(elected)
                )?;
            }
            Ok(())
        }
    }
}

fn print_limits(task: &Task, out: &mut Output<'_>) -> io::Result<()> {
    let speed = match task.throttle {
        _ if task.no_throttle => "without a throttle".to_owned(),
        Some(rate) => format!("at {}/s for each broker", show_bytes(rate)),
        None => format!(
            "at the throttled rate of the brokers, or else {}/s for each",
            show_bytes(DEFAULT_RATE)
        ),
    };
    let count = usize::from(task.max_moves);
    writeln!(out, "Moving up to {count} partition{} at a time, {speed}.", plural(count))?;
    out.line("After an interruption, the same command continues.")?;
    out.flush()
}

fn print_next_steps(
    task: &Task,
    admin: &mut Admin,
    snapshot: &Snapshot,
    out: &mut Output<'_>,
) -> Result<ExitCode, CommandError> {
    let steps = task.leaving.map(|id| next_steps(id, admin, snapshot)).unwrap_or_default();
    out.event(json!({"event": "done", "next_steps": steps}))?;
    match task.leaving {
        Some(id) => writeln!(
            out,
            "Broker {id} has no replicas.{}",
            if steps.is_empty() { "" } else { " Next:" }
        )?,
        None if task.execute => out.line("Done.")?,
        None => {}
    }
    (1..).zip(&steps).try_for_each(|(number, step)| out.line(format!("  {number}. {step}")))?;
    Ok(ExitCode::SUCCESS)
}
