//! The workload of a run, and its description in the result.

use std::collections::BTreeMap;

use millrace_client::share::ShareFetchLimits;
use millrace_client::transaction_requests::TransactionProtocol;
use millrace_protocol::ApiKey;
use serde::{Deserialize, Serialize};

use crate::batch::compression::CompressionType;
use crate::batch::key::KeyDistribution;
use crate::batch::payload::Payload;
use crate::batch::size::SizeDistribution;
use crate::client::client_kind::ClientKind;
use crate::client::group_protocol::GroupProtocol;
use crate::client::schedule::RateStep;

/// Where consumers start reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// At the end of the log.
    Latest,
    Earliest,
    /// The last `n` bytes of record values, repeatedly.
    Window(u64),
    /// The records of the prefill, once. The run ends with the last of them.
    Prefill,
}

impl ReadFrom {
    pub fn name(self) -> &'static str {
        match self {
            Self::Latest => "latest",
            Self::Earliest => "earliest",
            Self::Window(_) => "window",
            Self::Prefill => "prefill",
        }
    }
}

/// The replica that consumers fetch from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FetchFrom {
    #[default]
    Leader,
    Follower,
}

/// The records that were written before a run.
#[derive(Clone, Debug)]
pub struct Prefilled {
    /// The offset of the first one in each partition.
    pub offsets: BTreeMap<i32, i64>,
    pub records: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub enum LoadModel {
    /// Producers send the next request as soon as a response arrives.
    Closed,
    /// Producers send at scheduled times, whatever the broker does. The first step includes the warm-up.
    Open(Vec<RateStep>),
}

#[derive(Clone, Copy, Debug)]
pub struct TransactionSpec {
    /// Records per transaction.
    pub records: u64,
    pub protocol: TransactionProtocol,
}

/// `share.acquire.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum AcquireMode {
    /// The broker rounds up to the end of a batch
    BatchOptimized,
    /// The limit is exact, and several members may get the same batch
    RecordLimit,
}

/// How the members of share groups consume.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShareSpec {
    pub max_records: i32,
    pub acquire_mode: AcquireMode,
    /// Simulated work for each record.
    pub work_ns: u64,
    pub group_configs: BTreeMap<String, String>,
}

impl ShareSpec {
    pub fn limits(&self, wait_ms: i32, bytes_min: i32, bytes_max: i32) -> ShareFetchLimits {
        let is_record_limit = self.acquire_mode == AcquireMode::RecordLimit;
        ShareFetchLimits {
            wait_ms,
            bytes_min,
            bytes_max,
            records_max: self.max_records,
            is_record_limit,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Workload {
    pub topic: String,
    pub producers: usize,
    pub in_flight: usize,
    pub load_model: LoadModel,
    pub sizes: SizeDistribution,
    pub payload: Payload,
    pub keys: KeyDistribution,
    pub compression: CompressionType,
    pub request_partitions: usize,
    /// How many partitions each producer and each group uses. `None` means all.
    pub client_partitions: Option<usize>,
    /// Most bytes per batch.
    pub batch_bytes: usize,
    pub batch_records: usize,
    pub linger_ns: u64,
    /// -1 (all), 0 or 1.
    pub acks: i16,
    pub idempotent: bool,
    pub transactions: Option<TransactionSpec>,
    pub consumers: usize,
    /// Number of consumer groups. With 0, consumers divide the partitions without the group protocol.
    pub groups: usize,
    pub group_protocol: GroupProtocol,
    /// Set with [`GroupProtocol::Share`].
    pub share: Option<ShareSpec>,
    /// Maximum rate of each consumer, bytes per second.
    pub consume_rate: Option<f64>,
    pub read_from: ReadFrom,
    /// Set once the records for [`ReadFrom::Prefill`] have been written.
    pub prefilled: Option<Prefilled>,
    pub fetch_from: FetchFrom,
    pub fetch_bytes: i32,
    pub fetch_min_bytes: i32,
    pub fetch_wait_ms: i32,
    pub warmup_ns: u64,
    pub duration_ns: u64,
    /// Ends the load when this many bytes of record values have been acknowledged.
    pub limit_bytes: Option<u64>,
    /// Reconnect and retry after broken connections and retriable errors, instead of ending the run.
    pub reconnect: bool,
    /// Of each request.
    pub timeout_ns: u64,
    /// Poll without sleeping.
    pub busy_poll: bool,
    pub threads_max: usize,
    /// The core of the first thread. The others get the next ones.
    pub first_core: Option<usize>,
    pub seed: u64,
}

impl Workload {
    pub fn total_consumers(&self) -> usize {
        self.consumers * self.groups.max(1)
    }

    /// A thread needs a producer or a consumer.
    pub fn used_threads(&self) -> usize {
        self.threads_max.min(self.producers + self.total_consumers()).max(1)
    }

    /// The partitions of producer or group `index`. Successive clients get successive ranges.
    pub fn client_share(&self, partitions: &[i32], index: usize) -> Vec<i32> {
        let count = self.client_partitions.unwrap_or(usize::MAX).min(partitions.len());
        let first = index * count % partitions.len().max(1);
        partitions.iter().cycle().skip(first).take(count).copied().collect()
    }

    /// The version of Produce requests, if the target supports those up to `newest`.
    pub fn produce_version(&self, newest: i16) -> i16 {
        self.transactions
            .map_or(newest, |spec| spec.protocol.version_max(ApiKey::Produce).min(newest))
    }
}

/// The workload as described in the result file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkloadSummary {
    pub topic: String,
    pub partitions: usize,
    pub producers: usize,
    pub in_flight: usize,
    #[serde(default)]
    pub client: ClientKind,
    /// `open` or `closed`.
    pub load_model: String,
    /// Target rate, records per second. Null in a closed loop.
    pub rate: Option<f64>,
    pub record_size: String,
    pub keys: String,
    pub compression: CompressionType,
    pub request_partitions: usize,
    pub batch_bytes: usize,
    pub batch_records: usize,
    pub linger_us: f64,
    pub acks: i16,
    pub idempotent: bool,
    /// Records per transaction. Null without transactions.
    pub transaction_records: Option<u64>,
    /// The version of the transaction protocol, 1 or 2. Null without transactions.
    pub transaction_version: Option<u8>,
    pub consumers: usize,
    pub groups: usize,
    #[serde(default)]
    pub group_protocol: GroupProtocol,
    /// Null without share groups.
    pub share: Option<ShareSpec>,
    pub consume_rate: Option<f64>,
    /// `latest`, `earliest`, `window` or `prefill`. Null in results that do not state it.
    pub read_from: Option<String>,
    #[serde(default)]
    pub fetch_from: FetchFrom,
    pub fetch_bytes: i32,
    #[serde(default)]
    pub busy_poll: bool,
    /// Null in results that do not state it.
    pub threads: Option<usize>,
    pub warmup_s: f64,
    pub duration_s: f64,
    pub seed: u64,
}
