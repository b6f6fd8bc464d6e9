//! `GET /v1/shards`: how many shards are active, and how busy. It wakes none of them, so a benchmark can ask often.

use std::collections::BTreeMap;

use millrace_engine::boot::ShardLoads;
use millrace_engine::shard::stats::{MoveReason, MoveStats};
use millrace_formats::types::Nanos;
use serde::Serialize;

/// `docs/reference/metrics.md` describes the fields.
#[derive(Serialize)]
pub(super) struct ShardUse {
    active: usize,
    loads: Vec<f64>,
    moved_partitions: BTreeMap<&'static str, u64>,
}

impl ShardUse {
    pub(super) fn new(loads: &ShardLoads, now: Nanos) -> Self {
        let all = Vec::from_iter(loads.all_stats(now));
        let moved = |reason: MoveReason| {
            (reason.name(), all.iter().map(|it| it.departures[reason as usize]).sum())
        };
        Self {
            active: loads.active_shards(),
            loads: all.iter().map(MoveStats::load).collect(),
            moved_partitions: MoveReason::ALL.map(moved).into(),
        }
    }
}
