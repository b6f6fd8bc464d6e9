//! What a shard has, and the moves that it knows of.

use millrace_console::report::{Shard, ShardMove};
use millrace_engine::shard::call::GetStats;
use millrace_engine::shard::stats;

use crate::api::Broker;

pub(super) async fn own(broker: &Broker) -> Shard {
    let (shard, log_dirs) = (broker.client.shard(), &broker.config.log_dirs);
    let stats = broker.client.call(shard, GetStats).await;
    Shard {
        shard: shard.into(),
        log_dir: log_dirs[usize::from(shard) % log_dirs.len()].display().to_string(),
        partitions: stats.partitions() as u64,
        connections: broker.metrics.counters().totals().connections_open,
        load: stats.moves.load(),
    }
}

pub(super) fn moves(broker: &Broker) -> Vec<ShardMove> {
    let row = |it: stats::ShardMove| ShardMove {
        time_ms: it.time_ms,
        from: it.from.into(),
        to: it.to.into(),
        partitions: it.partitions as u64,
        reason: it.reason.name().to_owned(),
        load: it.load,
        pause_us: it.pause_ns / 1_000,
    };
    broker.client.recent_moves().into_iter().map(row).collect()
}
