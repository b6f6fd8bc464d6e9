//! `millrace-bench growth`: what ten times as many of something cost a broker.

use std::process::ExitCode;

use clap::{Args, ValueEnum};

use super::side_by_side::SideBySideArgs;
use super::target::TargetSpec;
use crate::command_error::CommandError;
use crate::growth::{self, Kind};
use crate::{sys, terminal};

/// Starts a new broker for each kind of thing and each of two numbers, and measures each step.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct GrowthArgs {
    /// The broker to start: millrace or millrace:PROGRAM.
    #[arg(value_name = "TARGET", default_value = "millrace")]
    target: TargetSpec,
    /// Measure only these.
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    only: Vec<Kind>,
    /// Use this percentage of the usual numbers.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=200))]
    percent: u16,
    #[command(flatten)]
    common: SideBySideArgs,
}

impl GrowthArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        let (mut notes, mut rows) = (Vec::new(), Vec::new());
        let _memory_warmer = self.common.warm_memory(&mut notes)?;
        let kinds = if self.only.is_empty() { Kind::value_variants() } else { &self.only };
        let measured = kinds.iter().take_while(|_| !sys::is_interrupted()).try_for_each(|kind| {
            let count = (kind.usual_count() * usize::from(self.percent) / 100).max(1);
            let measure = |count| {
                terminal::print_line(&format!("growth: {count} {}", kind.name()));
                let start = self.common.start.with_defaults(kind.settings());
                let mut targets = start.start_all(std::slice::from_ref(&self.target), "growth")?;
                growth::measure(&mut targets[0], *kind, count)
            };
            rows.extend(growth::compare(*kind, count, measure(count)?, measure(10 * count)?));
            Ok(())
        });
        self.common.finish(measured, &growth::lines(&rows), &notes, &rows)
    }
}
