//! The flags of `rebalance` and `decommission`.

use std::process::ExitCode;

use clap::{ArgGroup, Args, value_parser};
use millrace_engine::types::NodeId;

use super::Task;
use crate::commands::connection::ConnectionArgs;
use crate::commands::error::CommandError;
use crate::commands::reassignment::Overrides;
use crate::commands::reassignment::planner::Goal;
use crate::output::Output;

#[derive(Args)]
pub(super) struct MoveArgs {
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// Carry out the plan, or continue an interrupted run. Without this, nothing is changed.
    #[arg(long)]
    pub execute: bool,
    /// Cancel the moves in progress, and remove the throttle.
    #[arg(long, conflicts_with = "execute")]
    pub cancel: bool,
    /// The bytes per second that each broker may send and receive for moves, such as 200M (default: 50M). A broker that has a
    /// throttled rate of its own keeps it.
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    pub throttle: Option<u64>,
    /// Move as fast as possible.
    #[arg(long, conflicts_with = "throttle")]
    pub no_throttle: bool,
    /// How many partitions may be copied at a time.
    // The list of the throttled replicas of a topic has to fit into 32 KiB.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u16).range(1..=500))]
    pub max_moves: u16,
    #[command(flatten)]
    pub overrides: Overrides,
}

fn parse_rate(text: &str) -> Result<u64, &'static str> {
    let (number, unit) =
        text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let units = [("", 0), ("K", 10), ("M", 20), ("G", 30)];
    let shift = units.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit));
    let rate = number
        .parse::<i64>()
        .ok()
        .zip(shift)
        .and_then(|(it, (_, shift))| it.checked_mul(1 << shift));
    rate.filter(|rate| *rate >= 1024).map(i64::unsigned_abs).ok_or(
        "expected at least 1024 bytes per second, as a whole number with an optional K, M or G",
    )
}

#[derive(Args)]
#[command(group = ArgGroup::new("topics").args(["topic", "all_topics"]))]
pub(in crate::commands) struct RebalanceArgs {
    #[command(flatten)]
    moves: MoveArgs,
    /// Spread only these topics evenly. Can be repeated.
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    topic: Vec<String>,
    /// All topics, including internal ones. Without --replication-factor, this is the default.
    #[arg(long)]
    all_topics: bool,
    /// Only add or remove replicas, until each partition of the topics has this many.
    #[arg(long, value_name = "N", requires = "topics", value_parser = value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
}

impl RebalanceArgs {
    pub(in crate::commands) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let goal = Goal {
            replication_factor: self.replication_factor.map(usize::from),
            balances: self.replication_factor.is_none(),
            overrides: self.moves.overrides,
        };
        Task { args: &self.moves, topics: &self.topic, leaving: None, goal }.run(out)
    }
}

#[derive(Args)]
pub(in crate::commands) struct DecommissionArgs {
    /// The broker, which may be running or dead.
    #[arg(value_name = "ID")]
    id: NodeId,
    #[command(flatten)]
    moves: MoveArgs,
}

impl DecommissionArgs {
    pub(in crate::commands) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let goal = Goal { overrides: self.moves.overrides, ..Goal::default() };
        Task { args: &self.moves, topics: &[], leaving: Some(self.id), goal }.run(out)
    }
}
