//! The metrics of memory: what it is used for, and the limits of groups and producers.

use millrace_config::BrokerConfig;
use millrace_config::resource_limits::charged_socket_bytes;
use millrace_engine::boot::shard_buffer_bytes;

use super::process::ProcessStats;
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
    let [uses @ .., (cache_name, cached)] =
        by_use(&shards).map(|(name, bytes)| (name, bytes as u64));
    let process = ProcessStats::current();
    let program = ("program", process.program_bytes.unwrap_or(0));
    let known: u64 = uses.iter().chain([&program]).map(|(_, bytes)| bytes).sum();
    let rest = process.resident_bytes.unwrap_or(0).saturating_sub(known);
    // A shard that was never busy has not touched all of its buffers.
    let pool_bytes = usize::try_from(config.pool_bytes()).unwrap_or(usize::MAX);
    let buffers = rest.min(shard_buffer_bytes(shards.len(), pool_bytes) as u64);
    let rest = rest - buffers;
    // The cache notices only later that the kernel has taken its pages.
    let cached = cached.min(rest);
    let sockets = charged_socket_bytes().map(|bytes| ("sockets", bytes));
    let others = [program, ("shards", buffers), (cache_name, cached), ("other", rest - cached)];
    let help = "Memory by its use. The uses add up to the resident memory and the sockets.";
    let mut family = out.family(MetricType::Gauge, "millrace_memory_bytes", help);
    for (name, bytes) in uses.into_iter().chain(others).chain(sockets) {
        family.put(&[("use", &name)], bytes);
    }
}
