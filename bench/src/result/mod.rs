//! The result of a run, `result.json`. The schema is described in `docs/reference/bench/result.md`.
//!
//! Unknown values are null, never zero. GB are 10^9 bytes.

mod build;
mod client_limit;
pub mod notes;
pub mod rates;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::baseline::Baseline;
use crate::measure::latency::LatencySummary;
use crate::measure::second_stats::SecondStats;
use crate::stages::fetch_breakdown::FetchBreakdown;
use crate::stages::produce_breakdown::ProduceBreakdown;
use crate::stages::shard_use::ShardSample;
use crate::target::disk_limit::DiskLimit;
use crate::target::durability::Durability;
use crate::workload::WorkloadSummary;

/// Incremented when a field is removed or changes its meaning.
pub const SCHEMA: u32 = 1;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RunResult {
    pub schema: u32,
    /// Always `run`, which distinguishes this file from a comparison.
    pub kind: String,
    pub tool: String,
    pub command: Vec<String>,
    pub started_unix_ms: u64,
    /// Why the run ended early. Null for a complete run.
    pub incomplete_reason: Option<String>,
    pub workload: WorkloadSummary,
    pub target: TargetSummary,
    pub measured_s: f64,
    pub produce: Option<ProduceStats>,
    /// Null without transactions.
    pub transactions: Option<TransactionStats>,
    pub end_to_end: EndToEndStats,
    pub consume: Option<TrafficStats>,
    pub client: ClientStats,
    pub broker: BrokerStats,
    pub disk: DiskStats,
    /// The load generator was the bottleneck, so the target may be able to do more.
    pub client_limited: bool,
    pub errors: u64,
    pub errors_by_name: BTreeMap<String, u64>,
    pub late_sends: u64,
    pub late_sends_by_client: u64,
    /// Scheduled records that were never sent.
    pub unsent: u64,
    /// Records that were sent but not acknowledged.
    pub unacknowledged: u64,
    pub reconnects: u64,
    /// Records that other clients wrote to the target during the load. Null if they were not counted.
    pub other_clients_records: Option<u64>,
    /// Caveats about the measurement.
    pub notes: Vec<String>,
    /// Empty for a constant rate.
    pub phases: Vec<PhaseSummary>,
    /// Null if the broker does not report stage times.
    pub produce_stages: Option<ProduceBreakdown>,
    pub fetch_stages: Option<FetchBreakdown>,
    /// Of the same broker.
    #[serde(default)]
    pub shards: Vec<ShardSample>,
    pub baseline: Option<Baseline>,
    pub latency_quantiles: LatencyQuantiles,
    pub seconds: Vec<SecondStats>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PhaseSummary {
    pub from_s: f64,
    pub to_s: f64,
    pub acked_records: u64,
    pub latency_us: LatencySummary,
}

/// Percentile distributions as `[quantile, microseconds]`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LatencyQuantiles {
    pub produce: Vec<[f64; 2]>,
    pub service_time: Vec<[f64; 2]>,
    pub end_to_end: Vec<[f64; 2]>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TargetSummary {
    pub bootstrap: String,
    pub cluster_id: Option<String>,
    /// `millrace`, `kafka`, or null if unknown.
    pub kind: Option<String>,
    pub command: Option<String>,
    pub brokers: usize,
    pub produce_version: i16,
    pub fetch_version: i16,
    pub durability: Durability,
    /// Of TCP, on the side of the broker.
    pub congestion_control: Option<String>,
    /// Null if the disk was not limited.
    pub disk_limit: Option<DiskLimitSummary>,
}

/// What the broker could write to its disk (`--disk-limit`).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DiskLimitSummary {
    #[serde(flatten)]
    pub limit: DiskLimit,
    /// Whether the kernel was limited too when it wrote records that had been acknowledged from the page cache.
    pub includes_page_cache: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProduceStats {
    /// From the scheduled send time to the acknowledgement.
    pub latency_us: LatencySummary,
    /// From the actual send time to the acknowledgement.
    pub service_time_us: LatencySummary,
    #[serde(flatten)]
    pub traffic: TrafficStats,
}

/// The transactions that were committed in the measured window.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TransactionStats {
    pub committed: u64,
    pub committed_per_s: f64,
    /// From the request to commit to its response.
    pub commit_latency_us: LatencySummary,
    /// From the first batch to the same response.
    pub duration_us: LatencySummary,
    /// Requests that were repeated because the previous transaction was not complete.
    pub retries: u64,
}

/// What producers sent, or consumers received, in the measured window.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TrafficStats {
    pub records: u64,
    /// Size of the record values. Compressed batches count with their compressed size if they are consumed.
    pub bytes: u64,
    pub requests: u64,
    pub records_per_s: f64,
    pub bytes_per_s: f64,
    /// Null with librdkafka and Java, which do not report the size of batches.
    pub batch_bytes_per_s: Option<f64>,
    pub requests_per_s: f64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EndToEndStats {
    /// From the scheduled send time to the arrival at a consumer.
    pub latency_us: LatencySummary,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClientStats {
    /// Name and version.
    pub name: String,
    pub cpu_s: f64,
    /// Average CPU usage; 1.0 is one core.
    pub cores: f64,
    /// The same for the busiest thread. Null with librdkafka and Java.
    pub busiest_thread_cores: Option<f64>,
    pub cpu_s_per_gb: Option<f64>,
    pub cpu_us_per_request: Option<f64>,
    pub rss_max_bytes: u64,
    pub context_switches: u64,
    /// How late the event loop of the load generator woke up.
    pub wakeup_latency_us: LatencySummary,
}

impl ClientStats {
    /// The CPU usage that cannot exceed one core.
    fn limiting_cores(&self) -> f64 {
        self.busiest_thread_cores.unwrap_or(self.cores)
    }
}

/// All values are null if the broker's process is unknown.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BrokerStats {
    /// The first broker of a cluster. The other values are those of all brokers together.
    pub pid: Option<u32>,
    pub cpu_s: Option<f64>,
    pub cores: Option<f64>,
    pub cpu_s_per_gb: Option<f64>,
    pub cpu_us_per_request: Option<f64>,
    pub rss_bytes: Option<u64>,
    pub rss_max_bytes: Option<u64>,
    pub context_switches: Option<u64>,
    pub threads: Option<u64>,
    /// Bytes written to the disk, counted when a direct write is submitted or a page of the page cache becomes dirty.
    pub written_bytes: Option<u64>,
    /// Bytes read from the disk, without those that the page cache had.
    pub read_bytes: Option<u64>,
    /// Bytes written to the disk per byte of record values.
    pub write_amplification: Option<f64>,
    /// Whether `write_amplification` includes writes after the run (`--await-writes`).
    #[serde(default)]
    pub writes_awaited: bool,
}

/// I/O of all disks of this machine, including that of other processes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DiskStats {
    pub written_bytes: u64,
    pub read_bytes: u64,
    pub written_per_produced_byte: Option<f64>,
    pub writes_per_s: f64,
    pub flushes_per_s: f64,
}

/// What the result states about a run besides its measurements.
#[derive(Clone)]
pub struct RunContext {
    pub command: Vec<String>,
    pub workload: WorkloadSummary,
    pub target: TargetSummary,
    /// Empty if the processes of the brokers are unknown.
    pub broker_pids: Vec<u32>,
}

impl RunResult {
    /// Whether this is one side of a comparison, whose runs follow each other in `seconds`.
    pub fn is_merged(&self) -> bool {
        self.measured_s > 1.5 * self.workload.duration_s + 0.1
    }

    /// Whether producers got errors only.
    pub fn acknowledged_nothing(&self) -> bool {
        self.errors > 0 && self.produce.as_ref().is_some_and(|produce| produce.traffic.records == 0)
    }
}
