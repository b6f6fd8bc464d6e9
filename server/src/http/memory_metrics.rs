//! The metrics of memory: what it is used for, and the limits of groups and producers.

use millrace_config::BrokerConfig;
use millrace_config::resource_limits::ChargedMemory;

use super::prometheus::{Exposition, MetricType};
use super::queue::ShardReport;
use crate::api::memory_use::by_use;

pub(super) fn put_memory(out: &mut Exposition, config: &BrokerConfig, reports: &[ShardReport]) {
    put_uses(out, config, reports);
    let mut gauge = |name, help, bytes| out.family(MetricType::Gauge, name, help).put(&[], bytes);
    let used = reports.iter().map(|report| report.stats.memory.groups).max();
    let help = "Estimated memory of the groups, offsets and share partitions that this broker coordinates.";
    gauge("millrace_group_memory_bytes", help, used.unwrap_or(0));
    let help = "Memory of groups above which new ones are refused.";
    gauge("millrace_group_memory_limit_bytes", help, config.group_memory_bytes());
    let help = "Memory of producers above which new ones are refused.";
    gauge("millrace_producer_memory_limit_bytes", help, config.producer_memory_bytes());
}

fn put_uses(out: &mut Exposition, config: &BrokerConfig, reports: &[ShardReport]) {
    let shards: Vec<_> = reports.iter().map(|report| report.memory).collect();
    let help = "Memory by its use. The uses add up to the resident memory and the sockets.";
    let mut family = out.family(MetricType::Gauge, "millrace_memory_bytes", help);
    for (name, bytes) in by_use(config, &shards, ChargedMemory::current()) {
        family.put(&[("use", &name)], bytes);
    }
}
