//! The balance of the brokers, and the moves that change it.

mod change;
mod status;

use millrace_admin::reassignment::planner::Move;
use serde::Serialize;

use super::Route;

pub(super) const ROUTES: &[Route] = &[
    Route::get("rebalance", status::balance),
    Route::get("rebalance/moves", status::moves),
    Route::search("rebalance/plan", change::plan),
    Route::post("rebalance/start", change::start),
    Route::post("rebalance/cancel", change::cancel),
];

/// The number of moves in a response.
const MOVES_MAX: usize = 500;

#[derive(Serialize)]
struct MoveRow {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
    /// What all new replicas have to copy.
    bytes: u64,
    copied_bytes: u64,
    /// The brokers of new replicas that do not respond.
    waits_for: Vec<i32>,
}

impl MoveRow {
    fn new(planned: &Move) -> Self {
        Self {
            topic: planned.partition.topic.clone(),
            partition: planned.partition.index,
            from: planned.from.clone(),
            to: planned.to.clone(),
            bytes: planned.bytes_to_copy(),
            copied_bytes: 0,
            waits_for: Vec::new(),
        }
    }
}
