//! Plans, starts and cancels a rebalance, or the drain of a broker.

use std::time::Duration;

use millrace_admin::error::AdminError;
use millrace_admin::reassignment::planner::{Goal, Move, Overrides};
use millrace_admin::reassignment::requests;
use millrace_admin::rebalance::{
    DEFAULT_MAX_MOVES, Load, MAX_MOVES_LIMIT, Plan, RATE_MIN, Task, loads,
};
use millrace_client::clock::sleep;
use millrace_client::request_error::RequestError;
use serde::{Deserialize, Serialize};

use super::{MOVES_MAX, MoveRow};
use crate::call::{Call, Reply};
use crate::change::{Change, Command};
use crate::error::ApiError;
use crate::host::{Operation, Resource};

/// A run on another node ends only when one of its moves is cancelled. If it was between two moves, it starts the next within this time.
const NEXT_MOVE_WAIT: Duration = Duration::from_millis(1_200);
const CANCEL_ROUNDS_MAX: usize = 5;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Options {
    drain: Option<i32>,
    throttle: Option<u64>,
    max_moves: Option<u16>,
    allow_single_rack: bool,
    allow_full_disk: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoOptions {}

#[derive(Serialize)]
struct Outline {
    brokers: Vec<BrokerChange>,
    moves: Vec<MoveRow>,
    moves_total: usize,
    bytes: u64,
    in_progress: usize,
}

#[derive(Serialize)]
struct BrokerChange {
    id: i32,
    before: Load,
    after: Load,
}

pub(super) fn plan(call: &Call<'_>) -> Result<Reply, ApiError> {
    let task = task(call)?;
    let plan = task.prepare(&mut call.admin())?;
    Change::new(command(call, &task)).reply_with(&outline(&plan))
}

pub(super) fn start(call: &Call<'_>) -> Result<Reply, ApiError> {
    let task = Task { execute: true, ..task(call)? };
    let plan = task.prepare(&mut call.admin())?;
    let mut change = Change::new(command(call, &task).flag("--execute"));
    if let Some(id) = task.leaving {
        let loss = format!(
            "Broker {id} loses all its replicas, each after another broker has copied it. No records are lost."
        );
        change = change.loses(loss, &id.to_string());
    }
    let reply = change.reply_with(&outline(&plan));
    if change.is_approved(call)? {
        call.console.rebalancer.start(call, task, plan)?;
    }
    reply
}

pub(super) fn cancel(call: &Call<'_>) -> Result<Reply, ApiError> {
    let NoOptions {} = call.body()?;
    // No Kafka request guards the thread of this node.
    if !call.may(Operation::Alter, Resource::Cluster, "")? {
        return Err(ApiError::forbidden(
            "Cancelling moves needs the permission Alter on the cluster.",
        ));
    }
    let change = Change::new(Command::new(call, "rebalance").flag("--cancel"));
    if !change.is_approved(call)? {
        return change.reply();
    }
    call.console.rebalancer.stop()?;
    let admin = &mut call.admin();
    for _ in 0..CANCEL_ROUNDS_MAX {
        Task::default().cancel(admin).map_err(without_names)?;
        sleep(NEXT_MOVE_WAIT);
        if requests::list(admin)?.is_empty() {
            return change.reply();
        }
    }
    Err(ApiError::conflict("Another node or program keeps starting moves.")
        .remedy("Stop it there, and cancel again."))
}

/// The moves to cancel include those of topics that the user may not describe.
fn without_names(error: AdminError) -> ApiError {
    match error {
        AdminError::Request(RequestError::ErrorResponse { code, .. }) => {
            RequestError::ErrorResponse {
                what: "cancelling".to_owned(),
                code,
                detail: String::new(),
            }
            .into()
        }
        AdminError::Forbidden { permission, .. } => ApiError::forbidden(format!(
            "Cancelling needs the permission {permission} on the cluster and on the topics that are moving."
        )),
        other => other.into(),
    }
}

fn task(call: &Call<'_>) -> Result<Task, ApiError> {
    let Options { drain, throttle, max_moves, allow_single_rack, allow_full_disk } = call.body()?;
    if throttle.is_some_and(|it| !(RATE_MIN..1 << 63).contains(&it)) {
        return Err(ApiError::invalid(format!(
            "The throttle must be at least {RATE_MIN} bytes per second, and less than 2^63."
        )));
    }
    let max_moves = max_moves.unwrap_or(DEFAULT_MAX_MOVES);
    if !(1..=MAX_MOVES_LIMIT).contains(&max_moves) {
        return Err(ApiError::invalid(format!(
            "From 1 to {MAX_MOVES_LIMIT} partitions can move at a time."
        )));
    }
    let overrides = Overrides { allow_single_rack, allow_full_disk };
    let goal = Goal { replication_factor: None, balances: drain.is_none(), overrides };
    Ok(Task { leaving: drain, goal, throttle, max_moves, ..Task::default() })
}

fn command(call: &Call<'_>, task: &Task) -> Command {
    let mut command = match task.leaving {
        Some(id) => Command::new(call, &format!("decommission {id}")),
        None => Command::new(call, "rebalance"),
    };
    if let Some(rate) = task.throttle {
        let text = if rate.is_multiple_of(1 << 20) {
            format!("{}M", rate >> 20)
        } else {
            rate.to_string()
        };
        command = command.option("--throttle", &text);
    }
    if task.max_moves != DEFAULT_MAX_MOVES {
        command = command.option("--max-moves", &task.max_moves.to_string());
    }
    if task.goal.overrides.allow_single_rack {
        command = command.flag("--allow-single-rack");
    }
    if task.goal.overrides.allow_full_disk {
        command = command.flag("--allow-full-disk");
    }
    command
}

fn outline(Plan { layout, moves, adopted, .. }: &Plan) -> Outline {
    let brokers = loads(layout, &[]).into_iter().zip(loads(layout, moves).into_values());
    Outline {
        brokers: brokers.map(|((id, before), after)| BrokerChange { id, before, after }).collect(),
        moves: moves.iter().take(MOVES_MAX).map(MoveRow::new).collect(),
        moves_total: moves.len(),
        bytes: moves.iter().map(Move::bytes_to_copy).fold(0, u64::saturating_add),
        in_progress: *adopted,
    }
}
