//! The throughput and the CPU time of a run, as tables count them.

use super::{RunResult, TrafficStats};

/// Batches count as they are sent and stored, so compression does not inflate the figures.
pub fn batch_bytes_per_s(traffic: &TrafficStats) -> f64 {
    traffic.batch_bytes_per_s.unwrap_or(traffic.bytes_per_s)
}

pub fn has_constant_rate(run: &RunResult) -> bool {
    run.produce.is_some() && run.workload.rate.is_some()
}

/// At a constant rate only records count, because a target that answers sooner gets them in more batches, each with a header.
pub fn counted_bytes_per_s(run: &RunResult, traffic: &TrafficStats) -> f64 {
    if has_constant_rate(run) { traffic.bytes_per_s } else { batch_bytes_per_s(traffic) }
}

/// The rate of a queue is that of its consumers.
pub fn throughput(run: &RunResult) -> Option<f64> {
    let produced = run.produce.as_ref().map(|produce| &produce.traffic);
    let produced = produced.filter(|_| run.workload.share.is_none());
    produced.or(run.consume.as_ref()).map(|traffic| counted_bytes_per_s(run, traffic))
}

pub fn cpu_s_per_gb(run: &RunResult) -> Option<f64> {
    let produced = run.produce.iter().map(|produce| &produce.traffic);
    let counted = |traffic| counted_bytes_per_s(run, traffic);
    let bytes_per_s: f64 = produced.chain(&run.consume).map(counted).sum();
    Some(run.broker.cores? / (bytes_per_s / 1e9))
}
