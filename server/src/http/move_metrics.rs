//! Metrics of the active shards, and of the partitions that move between them.

use millrace_engine::shard::stats::{MoveReason, MoveStats};

use super::prometheus::{Exposition, MetricType};
use super::queue::ShardReport;

pub(super) fn put_moves(out: &mut Exposition, reports: &[ShardReport]) {
    let active = reports.iter().filter(|it| it.stats.partitions() > 0).count();
    out.family(MetricType::Gauge, "millrace_shards_active", "Shards that have partitions.")
        .put(&[], active);
    let help = "Partitions that have moved to another shard.";
    let mut family = out.family(MetricType::Counter, "millrace_shard_moves_total", help);
    for reason in MoveReason::ALL {
        let count: u64 = reports.iter().map(|it| it.stats.moves.departures[reason as usize]).sum();
        family.put(&[("reason", &reason.name())], count);
    }
    let all = || reports.iter().map(|it| it.stats.moves);
    let mut put = |kind, name, help: &str, value: f64| out.family(kind, name, help).put(&[], value);
    let sum = |read: fn(MoveStats) -> u64| all().map(read).sum::<u64>() as f64;
    let help = "Pauses of partitions that were to move to another shard.";
    put(MetricType::Counter, "millrace_shard_move_pauses_total", help, sum(|it| it.pauses));
    let (help, seconds) = ("The sum of these pauses.", sum(|it| it.pause_ns) / 1e9);
    put(MetricType::Counter, "millrace_shard_move_pause_seconds_total", help, seconds);
    let seconds = all().map(|it| it.pause_ns_max).max().unwrap_or(0) as f64 / 1e9;
    put(
        MetricType::Gauge,
        "millrace_shard_move_pause_max_seconds",
        "The longest of these pauses.",
        seconds,
    );
    let help = "The part of a core that the shard has used in the last quarter of a second.";
    let mut family = out.family(MetricType::Gauge, "millrace_shard_load", help);
    for report in reports {
        family.put(&[("shard", &report.shard)], report.stats.moves.load());
    }
}
