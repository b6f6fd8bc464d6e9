//! The problems of this broker that no response of Kafka's protocol shows. `health` and the console ask for them with DescribeConfigs.

use std::rc::Rc;

use millrace_engine::shard::call::GetStats;
use millrace_engine::shard::stats::MemoryStats;

use super::{Broker, memory_use, mirrors, trends};

/// The threshold of the alerts `MillraceGroupMemoryAlmostFull` and `MillraceProducerMemoryAlmostFull`.
const LIMIT_PERCENT_MAX: usize = 80;

/// Returns the conditions that only the admin port knows.
pub(crate) type NodeConditions = Box<dyn Fn() -> Option<Vec<String>>>;

/// A line `name=detail` for each problem. `server/admin/src/health/conditions.rs` turns the names into findings.
pub(super) async fn describe(broker: &Rc<Broker>) -> String {
    let client = &broker.client;
    let inventory = client.begin_inventory().await;
    let calls: Vec<_> = (0..client.shards()).map(|shard| client.call(shard, GetStats)).collect();
    let (mut failed, mut corrupt, mut lost, mut partitions) = (0, 0, 0, 0);
    let mut memory = MemoryStats::default();
    for call in calls {
        let stats = call.await;
        failed += stats.partitions_failed as u64;
        corrupt += stats.corrupt_ranges;
        lost += stats.unrecoverable_tails as u64;
        partitions += stats.partitions();
        memory = stats.memory;
    }
    drop(inventory);
    let counts = [("failed-replicas", failed), ("corrupt-ranges", corrupt), ("lost-tails", lost)];
    let counts = counts.into_iter().filter(|(_, count)| *count > 0);
    let mut lines: Vec<_> = counts.map(|(name, count)| format!("{name}={count}")).collect();
    let config = &broker.config;
    let connections = memory_use::open_connections(broker).await;
    let connections_max = broker.current_config().network.connections_max;
    for (name, used, limit) in [
        ("connection-limit", connections, connections_max as usize),
        ("group-memory", memory.groups, config.group_memory_bytes()),
        ("producer-memory", memory.producers, config.producer_memory_bytes()),
        ("partition-limit", partitions, config.replicas_max().unwrap_or(usize::MAX)),
    ] {
        let percent = used * 100 / limit.max(1);
        if percent >= LIMIT_PERCENT_MAX {
            lines.push(format!("{name}={percent} % used"));
        }
    }
    let rejected = broker.config.tls.contexts.iter().filter(|(_, context)| context.has_failed());
    lines.extend(rejected.map(|(name, _)| format!("rejected-certificates=listener {name}")));
    lines.extend(broker.node_conditions.get().and_then(|get| get()).unwrap_or_default());
    lines.extend(trends::conditions(broker).await);
    lines.extend(mirrors::report::conditions(broker).await);
    lines.join("\n")
}
