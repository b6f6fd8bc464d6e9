//! Measures the sides of a row in turn.

use super::row::SidePlan;
use super::side::Side;
use super::steady_state::{ATTEMPTS_MAX, Departures};
use crate::cli::compare::INTERRUPTED_REASON;
use crate::cli::target::TargetSpec;
use crate::command_error::CommandError;
use crate::report::scenario_table;
use crate::result::RunResult;
use crate::target::start_error::StartError;
use crate::{sys, terminal};

pub fn check_targets(targets: &[TargetSpec]) -> Result<(), StartError> {
    if targets.iter().any(|target| matches!(target, TargetSpec::Address(_))) {
        let text = "a table of scenarios starts its targets (use millrace, kafka or kafka:flush)";
        return Err(StartError::Usage(text.into()));
    }
    Ok(())
}

/// Its methods fail with a reason for the table.
pub struct Turns<'t> {
    pub title: &'t str,
    /// One for each side.
    pub plans: &'t [SidePlan],
    pub sides: &'t mut [Side],
}

impl Turns<'_> {
    pub fn warm_up(&mut self, index: usize) -> Result<(), String> {
        let plan = &self.plans[index];
        self.step(index, "warming up", |side| side.begin_row(plan))
    }

    /// Appends to the `runs` of each side. The order alternates, so that a drift of the machine affects all sides.
    pub fn measure(&mut self, runs: &mut [Vec<RunResult>]) -> Result<(), String> {
        let mut order = Vec::from_iter(0..self.plans.len());
        for pair in 1..=self.plans[0].args.pairs {
            for index in &order {
                runs[*index].push(self.run(*index, pair)?);
            }
            order.reverse();
        }
        Ok(())
    }

    /// Measures both sides again while the second one is unsteady. Doing that for the first one would select its best runs.
    pub fn measure_until_steady(&mut self, runs: &mut [Vec<RunResult>; 2]) -> Result<(), String> {
        for attempt in 1..=ATTEMPTS_MAX {
            self.measure(runs)?;
            let unsteadiness = self.sides[1].judge(&runs[1]).filter(|_| attempt < ATTEMPTS_MAX);
            let Some(unsteadiness) = unsteadiness else { break };
            let reason = unsteadiness.describe(&self.plans[1].name);
            terminal::print_line(&format!("{}: {reason}, so the row is repeated", self.title));
            *runs = Default::default();
            for side in &mut *self.sides {
                let unsteadiness = side.departures.unsteadiness;
                side.departures = Departures { unsteadiness, ..Departures::default() };
            }
        }
        Ok(())
    }

    pub fn run(&mut self, index: usize, pair: u16) -> Result<RunResult, String> {
        let plan = &self.plans[index];
        let result = self.step(index, &format!("pair {pair}"), |side| side.run(plan))?;
        terminal::print_line(&scenario_table::format_run(&result));
        Ok(result)
    }

    pub fn step<T>(
        &mut self,
        index: usize,
        what: &str,
        action: impl FnOnce(&mut Side) -> Result<T, CommandError>,
    ) -> Result<T, String> {
        let (name, side) = (&self.plans[index].name, &mut self.sides[index]);
        terminal::print_line(&format!("{}: {what}, {name}", self.title));
        action(side).map_err(|error| {
            // Its state is unknown, and it may still have the topic.
            side.discard();
            // An interrupt shortens every timeout, so the error would blame the broker.
            if sys::is_interrupted() {
                return INTERRUPTED_REASON.to_owned();
            }
            terminal::print_error(&format!("error: {error}"));
            format!("{name}: {}", summarize(&error))
        })
    }
}

/// One line. A broker that does not start explains why at the end of its log.
fn summarize(error: &CommandError) -> String {
    match error {
        CommandError::Start(StartError::NotReady { problem, tail, .. }) => {
            let lines = || tail.lines().rev().filter(|line| !line.trim().is_empty());
            let cause = lines().find(|line| line.to_lowercase().contains("error"));
            format!("{problem}: {}", cause.or_else(|| lines().next()).unwrap_or("no output"))
        }
        other => other.to_string().lines().next().unwrap_or_default().to_owned(),
    }
}
