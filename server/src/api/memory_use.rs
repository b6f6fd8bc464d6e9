//! The broker's memory by its use, for the metrics and for `health`.

use std::rc::Rc;

use millrace_config::BrokerConfig;
use millrace_config::resource_limits::ChargedMemory;
use millrace_engine::boot::shard_buffer_bytes;
use millrace_engine::shard::call::GetStats;
use millrace_engine::shard::stats::{MemoryStats, ShardStats};

use super::{Broker, on_shard};
use crate::fetch_sessions::PARTITION_BYTES;
use crate::memory_budget::{FrameBudgets, MemoryBudget};

/// What an idle connection without TLS takes in the process. Bytes.
const CONNECTION_BYTES: usize = 6 * 1024;

/// What one shard knows. Bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct ShardMemory {
    engine: MemoryStats,
    read_cache: usize,
    /// Of all shards.
    requests: usize,
    /// The same.
    lists: usize,
    connections: usize,
}

impl ShardMemory {
    /// `stats` are those of the broker's shard.
    pub(crate) fn of(broker: &Broker, stats: &ShardStats) -> Self {
        let FrameBudgets { growing, arrived, oversize, names, .. } = &broker.frame_budgets;
        let budgets = [&broker.request_memory, growing, arrived, oversize];
        Self {
            engine: stats.memory,
            read_cache: stats.read_cache_bytes,
            requests: budgets.into_iter().map(MemoryBudget::used).sum::<usize>() + names.used(),
            lists: broker.fetch_sessions.counts()[1] * PARTITION_BYTES
                + broker.list_memory.responses.used()
                + broker.list_memory.fetches.used(),
            connections: connections_of_shard(broker) * CONNECTION_BYTES,
        }
    }
}

fn connections_of_shard(broker: &Broker) -> usize {
    broker.metrics.sockets.counts().listeners.values().map(|it| it.open as usize).sum()
}

/// The connections of all shards.
pub(super) async fn open_connections(broker: &Rc<Broker>) -> usize {
    let mut open = 0;
    for shard in 0..broker.client.shards() {
        open += on_shard(broker, shard, |it| async move { connections_of_shard(&it) }).await;
    }
    open
}

/// The uses add up to the resident memory and the sockets. Only the read cache can be taken back by the kernel.
pub(crate) fn by_use(
    config: &BrokerConfig,
    shards: &[ShardMemory],
    charged: ChargedMemory,
) -> Vec<(&'static str, u64)> {
    let sum = |get: fn(&ShardMemory) -> usize| shards.iter().map(get).sum();
    let shared = |get: fn(&ShardMemory) -> usize| shards.iter().map(get).max().unwrap_or(0);
    let counted = [
        ("requests", shared(|it| it.requests)),
        ("lists", shared(|it| it.lists)),
        ("records", sum(|it| it.engine.records)),
        ("spare", sum(|it| it.engine.spare)),
        ("indexes", sum(|it| it.engine.indexes)),
        ("partitions", sum(|it| it.engine.partitions)),
        ("producers", shared(|it| it.engine.producers)),
        ("groups", shared(|it| it.engine.groups)),
        ("connections", sum(|it| it.connections)),
    ];
    let mut uses = Vec::from(counted.map(|(name, bytes)| (name, bytes as u64)));
    uses.push(("program", charged.program));
    let mut rest = charged.resident.saturating_sub(uses.iter().map(|(_, bytes)| bytes).sum());
    let pool_bytes = usize::try_from(config.pool_bytes()).unwrap_or(usize::MAX);
    // A shard that was never busy has not touched all of its buffers, and the cache notices only later that the kernel has taken its pages.
    for (name, bytes_max) in [
        ("shards", shard_buffer_bytes(shards.len(), pool_bytes)),
        ("read_cache", sum(|it| it.read_cache)),
        ("other", usize::MAX),
    ] {
        let bytes = rest.min(bytes_max as u64);
        rest -= bytes;
        uses.push((name, bytes));
    }
    uses.extend(charged.sockets.map(|bytes| ("sockets", bytes)));
    uses
}

/// A line `use=bytes` for each use, which DescribeConfigs calls `millrace.memory.use`.
pub(super) async fn describe(broker: &Rc<Broker>) -> Option<String> {
    let measure = |it: Rc<Broker>| async move {
        ShardMemory::of(&it, &*it.client.call(it.client.shard(), GetStats).await)
    };
    let mut shards = Vec::new();
    for shard in 0..broker.client.shards() {
        shards.push(on_shard(broker, shard, measure).await);
    }
    let charged = broker.client.env().run_blocking(ChargedMemory::current).await.ok()?;
    let uses = by_use(&broker.config, &shards, charged);
    Some(Vec::from_iter(uses.iter().map(|(name, bytes)| format!("{name}={bytes}"))).join("\n"))
}
