//! `millrace-bench restarts`: how long brokers with many partitions take to stop and to start.

use std::process::ExitCode;

use clap::Args;

use super::side_by_side::SideBySideArgs;
use super::target::{TargetSpec, switch_to};
use crate::command_error::CommandError;
use crate::{restart, terminal};

/// Measures how long each broker takes to create many partitions, to serve them after SIGKILL, to stop, and to start again. Each
/// partition gets one record before the kill and one before the stop.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct RestartsArgs {
    /// Brokers to start: millrace, millrace:PROGRAM, kafka or kafka:flush.
    #[arg(value_name = "TARGET", default_values = ["millrace", "kafka"])]
    targets: Vec<TargetSpec>,
    /// Number of partitions.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    partitions: i32,
    #[command(flatten)]
    common: SideBySideArgs,
}

impl RestartsArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        let mut targets = self.common.start.for_restarts().start_all(&self.targets, "restarts")?;
        let (mut notes, mut rows) = (Vec::new(), Vec::new());
        let _memory_warmer = self.common.warm_memory(&mut notes)?;
        self.common.pin_client()?;
        let measured = (0..targets.len()).try_for_each(|side| {
            switch_to(&mut targets, side, true)?;
            terminal::print_line(&format!("restarts: {}", targets[side].label));
            rows.push(restart::measure(&mut targets[side], self.partitions)?);
            Ok(())
        });
        self.common.finish(measured, &restart::lines(&rows), &notes, &rows)
    }
}
