//! The flags of `rebalance` and `decommission`.

use std::process::ExitCode;

use clap::{ArgGroup, Args, value_parser};
use millrace_admin::reassignment::planner::Goal;
use millrace_admin::rebalance::{DEFAULT_MAX_MOVES, MAX_MOVES_LIMIT, RATE_MIN, Task};
use millrace_formats::types::NodeId;

use super::run;
use crate::commands::connection::ConnectionArgs;
use crate::commands::error::CommandError;
use crate::commands::overrides::OverrideArgs;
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
    #[arg(long, value_name = "N", default_value_t = DEFAULT_MAX_MOVES, value_parser = value_parser!(u16).range(1..=i64::from(MAX_MOVES_LIMIT)))]
    pub max_moves: u16,
    #[command(flatten)]
    pub overrides: OverrideArgs,
}

impl MoveArgs {
    fn task(&self, goal: Goal) -> Task {
        let Self { execute, throttle, no_throttle, max_moves, .. } = *self;
        Task { goal, execute, throttle, no_throttle, max_moves, ..Task::default() }
    }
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
    rate.map(i64::unsigned_abs).filter(|rate| *rate >= RATE_MIN).ok_or(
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
            overrides: self.moves.overrides.into(),
        };
        run(&Task { topics: self.topic.clone(), ..self.moves.task(goal) }, &self.moves, out)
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
        let goal = Goal { overrides: self.moves.overrides.into(), ..Goal::default() };
        run(&Task { leaving: Some(self.id), ..self.moves.task(goal) }, &self.moves, out)
    }
}
