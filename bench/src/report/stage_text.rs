//! Describes the stage times of a broker in words, for the terminal and the HTML page.

use crate::result::RunResult;
use crate::stages::fetch_breakdown::FetchBreakdown;
use crate::stages::percentiles::LatencyPercentiles;
use crate::stages::produce_breakdown::{ProduceBreakdown, REPORTED_SHARE_MIN, SlowRequest};
use crate::units::format;

/// The broker names a stage after the event that ends it. Reports say what happens during it.
pub const STAGE_LABELS: [(&str, &str); 7] = [
    ("queued", "waiting to be processed"),
    ("admitted", "validating and appending"),
    ("wal_write_started", "waiting for the previous write"),
    ("flushed", "writing to the disk"),
    ("read_tail", "reading from memory"),
    ("read_cold", "reading from the disk"),
    ("responded", "responding"),
];

const BAR_WIDTH: f64 = 20.0;

/// A stage of a newer broker keeps its name.
fn label(stage: &str) -> &str {
    STAGE_LABELS.iter().find(|(name, _)| *name == stage).map_or(stage, |(_, label)| label)
}

fn times(name: &str, us: &LatencyPercentiles) -> String {
    let [p50, p99, p999, mean] = [us.p50, us.p99, us.p999, us.mean].map(format::micros);
    format!("  {name:<30} p50 {p50:<9} p99 {p99:<9} p99.9 {p999:<9} mean {mean:<9}")
}

/// The times of a stage, and a bar for its share of the total time.
fn stage_line(stage: &str, us: &LatencyPercentiles, share: f64) -> String {
    let share = if share.is_finite() { share.clamp(0.0, 1.0) } else { 0.0 };
    let bar = "#".repeat((share * BAR_WIDTH).round() as usize);
    format!("{} {:>3.0} % {bar}", times(label(stage), us), share * 100.0)
}

/// The stages with a noticeable share, the largest first.
fn shares<'s>(shares: impl Iterator<Item = (&'s String, f64)>) -> String {
    let mut shares: Vec<_> = shares.filter(|(_, share)| *share >= REPORTED_SHARE_MIN).collect();
    shares.sort_by(|a, b| b.1.total_cmp(&a.1));
    let part = |(stage, share): (&String, f64)| format!("{:.0} % {}", share * 100.0, label(stage));
    shares.into_iter().map(part).collect::<Vec<_>>().join(", ")
}

/// When the broker responded, on the time axis of `seconds`. Unknown in a saved comparison without `series_at_s`.
pub fn series_time(result: &RunResult, slow: &SlowRequest) -> Option<f64> {
    slow.series_at_s.or((!result.is_merged()).then_some(result.workload.warmup_s + slow.at_s))
}

pub fn produce_lines(result: &RunResult, stages: &ProduceBreakdown) -> Vec<String> {
    let mut lines = vec![format!("broker time of {} produce requests by stage:", stages.requests)];
    for stage in &stages.by_stage {
        lines.push(stage_line(&stage.stage, &stage.us, stage.us.mean / stages.total_us.mean));
    }
    lines.push(times("total", &stages.total_us));
    let tail = shares(stages.p999_attribution.shares.iter().map(|(stage, share)| (stage, *share)));
    if !tail.is_empty() {
        let p999 = format::micros(stages.total_us.p999);
        lines.push(format!("  broker p99.9 ({p999}) by stage: {tail}"));
    }
    if let Some(mean) = stages.replication {
        lines.push(format!(
            "  mean time from an append: sent to all followers {}, flushed by the leader {}, by all replicas {}",
            format::micros(mean.sent_us),
            format::micros(mean.leader_flushed_us),
            format::micros(mean.acknowledged_us),
        ));
    }
    if let Some(each) = stages.overhead_per_request {
        lines.push(format!(
            "  per request: {} wake-ups, {} system calls, {} messages between shards",
            each.wake_ups, each.system_calls, each.cross_shard_messages
        ));
    }
    if let Some(slow) = stages.slowest.first() {
        let at = series_time(result, slow).map(|at_s| format!(" at {at_s:.1} s"));
        lines.push(format!(
            "  slowest request ({}{}): {} (client {}, {} bytes, {})",
            format::micros(slow.total_us),
            at.unwrap_or_default(),
            shares(slow.by_stage_us.iter().map(|(stage, us)| (stage, us / slow.total_us))),
            slow.client_id,
            slow.bytes,
            format::count(slow.partitions, "partition"),
        ));
    }
    lines
}

pub fn fetch_lines(stages: &FetchBreakdown) -> Vec<String> {
    let of_requests = |requests: u64| requests as f64 / stages.requests.max(1) as f64;
    let mut lines = vec![format!("broker time of {} fetch requests by stage:", stages.requests)];
    for stage in &stages.by_stage {
        let share = stage.us.mean * of_requests(stage.requests) / stages.total_us.mean;
        lines.push(stage_line(&stage.stage, &stage.us, share));
    }
    lines.push(times("total", &stages.total_us));
    if let Some(waited) = &stages.waited {
        lines.push(format!(
            "{} ({:.0} % of the requests; not in the total)",
            times("waiting for new records", &waited.us),
            100.0 * of_requests(waited.requests)
        ));
    }
    lines
}
