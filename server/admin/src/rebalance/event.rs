//! What a running task tells its caller.

use millrace_formats::types::NodeId;
use serde::Serialize;

use crate::error::AdminError;

/// An error ends the task like an interruption: its moves in progress and its throttle stay.
pub type Observer<'a> = dyn FnMut(Event<'_>) -> Result<(), AdminError> + 'a;

#[derive(Clone, Copy)]
pub enum Event<'a> {
    Started,
    /// The cluster has changed, so that more partitions have to move.
    Replanned,
    /// The task is about to look for moves that can start. It does so about once a second, or more often.
    Polling,
    Progress(&'a Progress),
    /// This many partitions have changed to their preferred leader.
    Elected(usize),
}

#[derive(Clone, Default, Serialize)]
#[serde(tag = "event", rename = "progress")]
pub struct Progress {
    pub moves_done: usize,
    pub moves_active: usize,
    pub moves_total: usize,
    pub bytes_done: u64,
    pub bytes_total: u64,
    /// The reassignments of other commands.
    pub other_moves: usize,
    /// The brokers for which moves wait.
    pub stopped_brokers: Vec<NodeId>,
}
