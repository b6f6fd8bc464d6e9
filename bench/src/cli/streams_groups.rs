//! `millrace-bench streams-groups`: what streams groups cost their coordinators.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use super::side_by_side::SideBySideArgs;
use super::target::{RunningTarget, TargetSpec, switch_to};
use crate::clock::Clock;
use crate::command_error::CommandError;
use crate::report::figures::{self, Figures};
use crate::session::SessionError;
use crate::streams_groups::{StreamsGroups, StreamsLoad};
use crate::terminal;
use crate::units::parse;

/// Flags of `streams-groups`.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct StreamsGroupsArgs {
    /// Brokers to measure: HOST:PORT, millrace, millrace:PROGRAM, kafka or kafka:flush.
    #[arg(value_name = "TARGET", default_values = ["millrace", "kafka"])]
    targets: Vec<TargetSpec>,
    /// Number of groups.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=2000))]
    groups: u16,
    /// Number of members of each group.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=500))]
    members: u16,
    /// Number of stateful tasks of each group.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u16).range(1..=1000))]
    tasks: u16,
    /// Number of measured runs on each target.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// How long to repeat the first run, which is not measured. A JVM needs this to compile its code.
    #[arg(long, default_value = "40s", value_parser = parse::duration)]
    initial_warmup: Duration,
    #[command(flatten)]
    common: SideBySideArgs,
}

impl StreamsGroupsArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        let mut targets = Vec::new();
        for (index, target) in self.targets.iter().enumerate() {
            targets.push(self.common.start.open(target, &index.to_string())?);
        }
        let (mut notes, mut results) = (Vec::new(), Vec::new());
        let _memory_warmer = self.common.warm_memory(&mut notes)?;
        self.common.pin_client()?;
        let measured = (0..targets.len()).try_for_each(|side| {
            switch_to(&mut targets, side, true)?;
            terminal::print_line(&format!("streams groups: {}", targets[side].label));
            results.push(self.measure(&targets[side])?);
            Ok(())
        });
        self.common.finish(measured, &figures::lines(&results), &notes, &results)
    }

    fn measure(&self, target: &RunningTarget) -> Result<Figures, SessionError> {
        let (groups, members) = (self.groups.into(), self.members.into());
        let load = StreamsLoad { groups, members, tasks: self.tasks };
        let mut groups = StreamsGroups::prepare(&target.address, load)?;
        let mut figures = Figures { target: target.label.clone(), figures: Vec::new() };
        let clock = Clock::start();
        groups.run(&mut figures)?;
        while Duration::from_nanos(clock.now_ns()) < self.initial_warmup {
            groups.run(&mut figures)?;
        }
        figures.figures.clear();
        (0..self.runs).try_for_each(|_| groups.run(&mut figures))?;
        Ok(figures)
    }
}
