//! The medians of several runs, as a row of a table.

use serde::Serialize;

use crate::compare::stats::median;
use crate::result::RunResult;

/// The medians of all runs of one workload with one target.
#[derive(Debug, Serialize)]
pub struct WorkloadRow {
    pub workload: String,
    pub target: String,
    /// A median. All other values of a workload are medians as well.
    pub bytes_per_s: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    /// Of all brokers together.
    pub cpu_s_per_gb: Option<f64>,
    pub cpu_us_per_request: Option<f64>,
    /// Of all brokers together, per produced byte.
    pub write_amplification: Option<f64>,
}

impl WorkloadRow {
    /// `None` without complete runs.
    pub fn new(workload: &str, target: &str, runs: &[RunResult]) -> Option<Self> {
        let median_of = |read: &dyn Fn(&RunResult) -> Option<f64>| {
            median(&runs.iter().filter_map(read).collect::<Vec<_>>())
        };
        let produce = |read: fn(&crate::result::ProduceStats) -> f64| {
            median_of(&|run: &RunResult| run.produce.as_ref().map(read))
        };
        Some(Self {
            workload: workload.into(),
            target: target.into(),
            bytes_per_s: produce(|produce| produce.traffic.bytes_per_s)?,
            p50_us: produce(|produce| produce.latency_us.p50)?,
            p99_us: produce(|produce| produce.latency_us.p99)?,
            cpu_s_per_gb: median_of(&|run| run.broker.cpu_s_per_gb),
            cpu_us_per_request: median_of(&|run| run.broker.cpu_us_per_request),
            write_amplification: median_of(&|run| run.broker.write_amplification),
        })
    }
}
