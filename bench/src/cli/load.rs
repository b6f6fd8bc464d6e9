//! The flags that define the workload, shared by all commands that generate load.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use millrace_client::transaction_requests::TransactionProtocol;

use super::share::ShareArgs;
use crate::batch::compression::CompressionType;
use crate::batch::key::KeyDistribution;
use crate::batch::payload::Payload;
use crate::batch::size::SizeDistribution;
use crate::batch::stamp::STAMP_BYTES;
use crate::client::client_kind::ClientKind;
use crate::client::group_protocol::GroupProtocol;
use crate::client::run_error::RunError;
use crate::client::schedule::{RateStep, with_warmup};
use crate::client::setup::{Target, TopicSpec};
use crate::client::transaction;
use crate::clock::Clock;
use crate::console_viewer::OpenPages;
use crate::sys;
use crate::units::parse::{self, Rate};
use crate::wire::TOPIC_PREFIX;
use crate::workload::{
    FetchFrom, LoadModel, ReadFrom, ShareSpec, TransactionSpec, Workload, WorkloadSummary,
};

const RAMP_STEPS: u32 = 20;
const THREADS_MAX: usize = 1024;

/// The `acks` setting of producers.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Acks {
    /// All in-sync replicas
    #[value(alias = "-1")]
    All,
    /// The leader only
    #[value(name = "1")]
    Leader,
    /// No acknowledgement
    #[value(name = "0")]
    None,
}

#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// Rate of all producers together: records per second (50k, 1M), bytes per second (100MiB/s), or max for a closed
    /// loop.
    #[arg(long, value_name = "N|max", default_value = "10k", value_parser = parse::rate)]
    pub rate: Rate,
    /// Use this rate for a time, such as 100k:10s. Can be repeated, and replaces --rate and --duration.
    #[arg(long, value_name = "RATE:TIME", value_parser = parse::step)]
    pub step: Vec<(Rate, Duration)>,
    /// Increase the rate over --duration in twenty steps, such as 10k..100k.
    #[arg(long, value_name = "FROM..TO", value_parser = parse::ramp, conflicts_with = "step")]
    pub ramp: Option<(f64, f64)>,
    /// Length of the measured window.
    #[arg(long, default_value = "20s", value_parser = parse::duration)]
    pub duration: Duration,
    /// Load before the measured window.
    #[arg(long, default_value = "2s", value_parser = parse::duration)]
    pub warmup: Duration,
    /// Size of record values: 1KiB, a range 100..2KiB, or weighted sizes 100:70,1KiB:25,64KiB:5.
    #[arg(long, default_value = "1KiB")]
    pub record_size: SizeDistribution,
    /// Topic, created if it does not exist [default: a new topic that is deleted after the run].
    #[arg(long)]
    pub topic: Option<String>,
    /// Number of partitions of the topic.
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: Option<i32>,
    /// Replication factor, if the topic is created.
    #[arg(long, default_value_t = 1)]
    pub replication_factor: i16,
    /// Topic configuration, if the topic is created. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse::key_value)]
    pub topic_config: Vec<(String, String)>,
    /// Client that generates the load.
    #[arg(long, value_enum, default_value = "builtin")]
    pub client: ClientKind,
    /// Threads of the built-in client, which divide the producers and consumers among themselves, or auto for a quarter of the cores.
    /// With --client-core, they get that core and the following ones.
    #[arg(long, value_name = "N|auto", default_value = "1", value_parser = parse_threads)]
    pub threads: usize,
    /// Number of producers, each with one connection.
    #[arg(long, visible_alias = "connections", default_value_t = 1)]
    pub producers: usize,
    /// Maximum number of requests in flight per producer.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pub in_flight: u16,
    /// Maximum size of a batch. A larger record gets a batch of its own.
    #[arg(long, default_value = "16KiB", value_parser = parse::bytes)]
    pub batch_size: u64,
    /// Maximum number of records per batch.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub batch_records: u32,
    /// Maximum number of partitions (and batches) per Produce request.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub request_partitions: u32,
    /// Let each producer and each consumer group use only this many partitions, so that thousands of them can share a large
    /// topic.
    #[arg(long, value_name = "N", conflicts_with = "keys", value_parser = clap::value_parser!(u32).range(1..))]
    pub client_partitions: Option<u32>,
    /// Record keys: none, uniform:COUNT, zipf:COUNT or zipf:COUNT:EXPONENT. Keys determine the partition as in Kafka's
    /// default partitioner.
    #[arg(long, default_value = "none")]
    pub keys: KeyDistribution,
    /// Compression type. The built-in client compresses each batch once and sends it many times.
    #[arg(long, value_enum, default_value = "none")]
    pub compression: CompressionType,
    /// Write this many bytes of record values before the run, at maximum rate.
    #[arg(long, value_parser = parse::bytes)]
    pub prefill: Option<u64>,
    /// Maximum time that a batch waits for more records.
    #[arg(long, default_value = "0s", value_parser = parse::duration)]
    pub linger: Duration,
    /// Replicas that must have a record before it is acknowledged.
    #[arg(long, value_enum, default_value = "all")]
    pub acks: Acks,
    /// Use idempotent producers.
    #[arg(long)]
    pub idempotent: bool,
    /// Write in transactions of this many records, spread over the partitions. Consumers then read only committed records.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub transaction_records: Option<u32>,
    /// Version of the transaction protocol: 1 (classic) or 2 (KIP-890) [default: the newest that the target has enabled].
    #[arg(long, value_name = "1|2", value_parser = clap::value_parser!(u8).range(1..=2))]
    pub transaction_version: Option<u8>,
    /// Content of record values.
    #[arg(long, value_enum, default_value = "json")]
    pub payload: Payload,
    /// Number of consumers, which divide the partitions among themselves.
    #[arg(long, default_value_t = 1)]
    pub consumers: usize,
    /// Number of consumer groups (with heartbeats and offset commits). Each has --consumers members
    /// and reads all records. 0 means consumers without a group.
    #[arg(long, default_value_t = 0)]
    pub groups: usize,
    /// Protocol of the groups.
    #[arg(long, value_enum, default_value = "classic")]
    pub group_protocol: GroupProtocol,
    #[command(flatten)]
    pub share: ShareArgs,
    /// Maximum rate of each consumer (10MiB/s), to simulate slow consumers.
    #[arg(long, value_parser = parse::byte_rate)]
    pub consume_rate: Option<f64>,
    /// Where consumers start: latest, earliest, window:SIZE to read the last SIZE bytes repeatedly, or prefill to read the
    /// records of --prefill once, which ends the run.
    #[arg(long, default_value = "latest", value_parser = parse_read_from)]
    pub read_from: ReadFrom,
    /// The replica that consumers fetch from (KIP-392).
    #[arg(long, value_enum, default_value = "leader")]
    pub fetch_from: FetchFrom,
    /// Maximum size of a Fetch response, and of each partition in it.
    #[arg(long, default_value = "1MiB", value_parser = parse::bytes_i32)]
    pub fetch_size: i32,
    /// Minimum size of a Fetch response.
    #[arg(long, default_value = "1B", value_parser = parse::bytes_i32)]
    pub fetch_min_bytes: i32,
    /// Maximum time that the broker waits for the minimum size.
    #[arg(long, default_value = "500ms", value_parser = parse::duration)]
    pub fetch_max_wait: Duration,
    /// Reconnect and retry after broken connections, instead of ending the run. This can duplicate records without
    /// --idempotent.
    #[arg(long)]
    pub reconnect: bool,
    /// End the run if a response takes longer. A new topic has this long to become ready, but at least 30 s.
    #[arg(long, default_value = "30s", value_parser = parse::duration)]
    pub timeout: Duration,
    /// Poll without sleeping. Uses a whole core for each thread and removes wake-up delays from the latencies.
    #[arg(long)]
    pub busy_poll: bool,
    /// Wait after each run until the broker has written what it postponed, so that the write amplification is exact.
    /// Takes about 12 s with millrace, and no time with Kafka.
    #[arg(long)]
    pub await_writes: bool,
    /// Run another client that produces as fast as it can, with this producer_byte_rate quota (10MB/s), or none. It is not
    /// part of the results, except for the CPU time and the writes of the broker.
    #[arg(long, value_name = "QUOTA|none", default_value = "none", value_parser = parse_quota)]
    pub greedy_client: Quota,
    /// Poll these pages of the web console as a browser does. With all, print how long each one takes.
    #[arg(long, value_enum, value_name = "PAGES", default_value = "none")]
    pub console: OpenPages,
    /// Seed for the sizes, keys and payloads.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Read flags from a TOML file (with the names of these flags) or a scenario file, or from a workload of the OpenMessaging Benchmark
    /// (.yaml). Flags on the command line take precedence.
    #[arg(long, value_name = "FILE")]
    pub workload: Option<PathBuf>,
}

fn parse_read_from(text: &str) -> Result<ReadFrom, String> {
    let text = text.to_ascii_lowercase();
    match text.split_once(':') {
        None if text == "latest" => Ok(ReadFrom::Latest),
        None if text == "earliest" => Ok(ReadFrom::Earliest),
        None if text == "prefill" => Ok(ReadFrom::Prefill),
        Some(("window", size)) => parse::bytes(size).map(ReadFrom::Window),
        _ => Err("expected latest, earliest, prefill or window:SIZE".into()),
    }
}

fn parse_threads(text: &str) -> Result<usize, String> {
    if text == "auto" {
        return Ok((sys::available_cores() / 4).max(1));
    }
    let count = text.parse().ok().filter(|count| (1..=THREADS_MAX).contains(count));
    count.ok_or_else(|| format!("expected auto, or a number from 1 to {THREADS_MAX}"))
}

/// Bytes per second. The alias keeps clap from treating the flag as optional.
type Quota = Option<f64>;

fn parse_quota(text: &str) -> Result<Quota, String> {
    (text != "none").then(|| parse::byte_rate(text)).transpose()
}

fn as_nanos(duration: Duration) -> u64 {
    duration.as_nanos() as u64
}

impl LoadArgs {
    /// Replaces the rate, steps and ramp by a constant rate.
    pub fn set_constant_rate(&mut self, rate: Rate, time: Duration) {
        self.rate = rate;
        self.duration = time;
        self.step.clear();
        self.ramp = None;
    }

    /// Keeps only the initial rate, without a warm-up of its own.
    pub fn set_warmup_only(&mut self, time: Duration) {
        let rate = self.step.first().map_or(self.rate, |step| step.0);
        self.set_constant_rate(rate, time);
        self.warmup = Duration::ZERO;
        if self.producers > 0 {
            self.prefill = None; // Consumers without producers need the prefilled records.
        }
    }

    /// Fails if the client does not support the flags.
    fn check_client(&self) -> Result<(), String> {
        self.client.version()?;
        let builtin_only = [
            (self.busy_poll, "--busy-poll"),
            (self.threads > 1, "--threads"),
            (self.client_partitions.is_some(), "--client-partitions"),
            (self.read_from == ReadFrom::Prefill, "--read-from prefill"),
            (self.fetch_from == FetchFrom::Follower, "--fetch-from follower"),
        ];
        if self.client != ClientKind::Builtin
            && let Some((_, flag)) = builtin_only.iter().find(|(is_given, _)| *is_given)
        {
            return Err(format!("{flag} needs --client builtin"));
        }
        if self.client == ClientKind::Librdkafka && self.compression == CompressionType::Zstd {
            return Err(
                "--client librdkafka does not support zstd (use gzip, snappy or lz4)".into()
            );
        }
        Ok(())
    }

    fn check_java(&self) -> Result<(), String> {
        let is_constant = self.rate != Rate::Max && self.step.is_empty() && self.ramp.is_none();
        let needs = [
            (is_constant, "needs a constant --rate"),
            (self.producers == 1, "needs --producers 1"),
            (self.consumers <= 1 && self.groups <= 1, "has at most one consumer"),
            (self.record_size.smallest() >= STAMP_BYTES, "needs records of at least 32 bytes"),
            (self.keys == KeyDistribution::None, "cannot be used with --keys"),
            (self.read_from == ReadFrom::Latest, "cannot be used with --read-from"),
            (self.consume_rate.is_none(), "cannot be used with --consume-rate"),
        ];
        let unmet = needs.iter().find(|(is_met, _)| !is_met && self.client == ClientKind::Java);
        unmet.map_or(Ok(()), |(_, text)| Err(format!("--client java {text}")))
    }

    fn check_share_groups(&self) -> Result<(), String> {
        let is_share = self.group_protocol == GroupProtocol::Share;
        self.share.check(is_share)?;
        let needs = [
            (self.client == ClientKind::Builtin, "needs --client builtin"),
            (self.fetch_from == FetchFrom::Leader, "reads only from leaders"),
            (!matches!(self.read_from, ReadFrom::Window(_)), "cannot read a window repeatedly"),
        ];
        let unmet = needs.iter().find(|(is_met, _)| !is_met && is_share);
        unmet.map_or(Ok(()), |(_, text)| Err(format!("--group-protocol share {text}")))
    }

    fn share_spec(&self) -> Option<ShareSpec> {
        let mut spec = self.share.to_spec();
        if self.transaction_records.is_some() {
            spec.group_configs
                .entry("share.isolation.level".into())
                .or_insert("read_committed".into());
        }
        (self.group_protocol == GroupProtocol::Share).then_some(spec)
    }

    fn check_transactions(&self) -> Result<(), String> {
        if self.transaction_records.is_none() {
            let error = |_| Err("--transaction-version needs --transaction-records".into());
            return self.transaction_version.map_or(Ok(()), error);
        }
        let needs = [
            (self.producers > 0, "needs producers"),
            (matches!(self.acks, Acks::All), "needs --acks all"),
            (self.in_flight <= 5, "needs --in-flight 5 or less"),
            (self.client == ClientKind::Builtin, "needs --client builtin"),
            (!self.reconnect, "cannot be used with --reconnect"),
        ];
        let unmet = needs.iter().find(|(is_met, _)| !is_met);
        unmet.map_or(Ok(()), |(_, text)| Err(format!("--transaction-records {text}")))
    }

    /// The transactions of the workload, in a protocol that the target supports.
    pub fn transactions(&self, target: &Target) -> Result<Option<TransactionSpec>, RunError> {
        let Some(records) = self.transaction_records else { return Ok(None) };
        let wanted = self.transaction_version.map(|version| match version {
            1 => TransactionProtocol::V1,
            _ => TransactionProtocol::V2,
        });
        let protocol = transaction::negotiate(wanted, target)?;
        Ok(Some(TransactionSpec { records: records.into(), protocol }))
    }

    /// Fails if the flags contradict each other.
    pub fn check(&self) -> Result<(), String> {
        let error = |text: &str| Err(text.to_owned());
        if self.producers == 0 && self.consumers == 0 {
            return error("--producers 0 and --consumers 0 leave nothing to do");
        }
        if self.producers == 0 && self.topic.is_none() && self.prefill.is_none() {
            return error("--producers 0 needs --topic with an existing topic, or --prefill");
        }
        if self.read_from == ReadFrom::Prefill && (self.prefill.is_none() || self.producers > 0) {
            return error("--read-from prefill needs --prefill and --producers 0");
        }
        if self.idempotent && !matches!(self.acks, Acks::All) {
            return error("--idempotent needs --acks all");
        }
        if self.idempotent && self.in_flight > 5 {
            return error(
                "--idempotent needs --in-flight 5 or less, because brokers remember only five batches per producer",
            );
        }
        if self.timeout.is_zero() {
            return error("--timeout must be positive");
        }
        if self.replication_factor < 1 {
            return error("--replication-factor must be at least 1");
        }
        if self.measured_duration().is_zero() {
            return error("--duration must be positive");
        }
        if self.groups == 0 && self.group_protocol != GroupProtocol::Classic {
            return error("--group-protocol needs --groups");
        }
        if self.groups > 0 && self.consumers == 0 {
            return error("--groups needs --consumers, the number of members per group");
        }
        let has_consumer_protocol = self.group_protocol != GroupProtocol::Classic;
        if self.client_partitions.is_some()
            && (has_consumer_protocol || self.transaction_records.is_some())
        {
            return error("--client-partitions needs classic groups and no transactions");
        }
        if self.step.iter().any(|(rate, _)| *rate == Rate::Max) {
            return error("--step needs a rate (only --rate can be max)");
        }
        if self.batch_size > 1 << 30 {
            return error("--batch-size must not exceed 1 GiB");
        }
        self.check_transactions()?;
        self.check_share_groups()?;
        self.check_java()?;
        self.check_client()
    }

    /// The most that producers send before they wait for a response, with one batch in each request.
    pub fn bytes_in_flight(&self) -> usize {
        self.producers * usize::from(self.in_flight) * self.batch_size as usize
    }

    /// Length of the run including its warm-up.
    pub fn total_duration(&self) -> Duration {
        self.warmup + self.measured_duration()
    }

    pub fn measured_duration(&self) -> Duration {
        if self.step.is_empty() { self.duration } else { self.step.iter().map(|step| step.1).sum() }
    }

    fn records_per_second(&self, rate: Rate) -> Option<f64> {
        match rate {
            Rate::Max => None,
            Rate::Records(rate) => Some(rate),
            Rate::Bytes(rate) => Some(rate / self.record_size.mean().max(1.0)),
        }
    }

    /// The record values that `--rate` produces. `None` for a closed loop.
    pub fn bytes_per_second(&self) -> Option<f64> {
        Some(self.records_per_second(self.rate)? * self.record_size.mean())
    }

    /// Empty for a closed loop.
    fn rate_steps(&self) -> Vec<RateStep> {
        let step = |rate: Rate, time: Duration| {
            Some(RateStep { rate: self.records_per_second(rate)?, duration_ns: as_nanos(time) })
        };
        if let Some((from, to)) = self.ramp {
            let increment = (to - from) / f64::from(RAMP_STEPS - 1);
            let rate = |index: u32| Rate::Records(from + increment * f64::from(index));
            let time = self.duration / RAMP_STEPS;
            return (0..RAMP_STEPS).filter_map(|index| step(rate(index), time)).collect();
        }
        if self.step.is_empty() {
            return step(self.rate, self.duration).into_iter().collect();
        }
        self.step.iter().filter_map(|(rate, time)| step(*rate, *time)).collect()
    }

    pub fn topic_spec(&self) -> TopicSpec {
        let generated = || format!("{TOPIC_PREFIX}{}", Clock::start().start_unix_ns() / 1_000_000);
        TopicSpec {
            name: self.topic.clone().unwrap_or_else(generated),
            partitions: self.partitions,
            default_partitions: 1,
            create_if_missing: self.producers > 0 || self.prefill.is_some(),
            replication_factor: self.replication_factor,
            configs: self.topic_config.clone(),
        }
    }

    /// The workload without its [`transactions`](Self::transactions), which depend on the target.
    pub fn to_workload(&self, topic: &TopicSpec) -> Workload {
        let rates = self.rate_steps();
        let load_model = if rates.is_empty() {
            LoadModel::Closed
        } else {
            LoadModel::Open(with_warmup(as_nanos(self.warmup), &rates))
        };
        Workload {
            topic: topic.name.clone(),
            producers: self.producers,
            in_flight: usize::from(self.in_flight),
            load_model,
            sizes: self.record_size.clone(),
            payload: self.payload,
            keys: self.keys,
            compression: self.compression,
            request_partitions: self.request_partitions as usize,
            client_partitions: self.client_partitions.map(|count| count as usize),
            batch_bytes: self.batch_size as usize,
            batch_records: self.batch_records as usize,
            linger_ns: as_nanos(self.linger),
            acks: match self.acks {
                Acks::All => -1,
                Acks::Leader => 1,
                Acks::None => 0,
            },
            idempotent: self.idempotent,
            transactions: None,
            consumers: self.consumers,
            groups: self.groups,
            group_protocol: self.group_protocol,
            share: self.share_spec(),
            consume_rate: self.consume_rate,
            read_from: self.read_from,
            prefilled: None,
            fetch_from: self.fetch_from,
            fetch_bytes: self.fetch_size,
            fetch_min_bytes: self.fetch_min_bytes,
            fetch_wait_ms: self.fetch_max_wait.as_millis() as i32,
            warmup_ns: as_nanos(self.warmup),
            duration_ns: as_nanos(self.measured_duration()),
            limit_bytes: None,
            reconnect: self.reconnect,
            timeout_ns: as_nanos(self.timeout),
            busy_poll: self.busy_poll,
            threads_max: self.threads,
            first_core: None,
            seed: self.seed,
        }
    }

    /// A closed loop with large batches that writes `bytes` of record values.
    pub fn prefill_workload(&self, topic: &TopicSpec, bytes: u64) -> Workload {
        let producers =
            if self.read_from == ReadFrom::Prefill { 4 } else { self.producers.clamp(1, 4) };
        Workload {
            producers: producers.max(self.threads),
            in_flight: 5,
            load_model: LoadModel::Closed,
            batch_bytes: (self.batch_size as usize).max(128 << 10),
            linger_ns: 0,
            acks: -1,
            idempotent: false,
            // A window is meant to be in memory, and millrace caches little of partitions without readers.
            consumers: matches!(self.read_from, ReadFrom::Window(_)).into(),
            read_from: ReadFrom::Latest,
            groups: 0,
            client_partitions: None,
            warmup_ns: 0,
            duration_ns: u64::MAX / 4,
            limit_bytes: Some(bytes),
            reconnect: false,
            busy_poll: false,
            ..self.to_workload(topic)
        }
    }

    pub fn workload_summary(&self, workload: &Workload, target: &Target) -> WorkloadSummary {
        let rates = self.rate_steps();
        let mean = rates.iter().map(|step| step.rate).sum::<f64>() / rates.len().max(1) as f64;
        WorkloadSummary {
            topic: workload.topic.clone(),
            partitions: target.partitions(),
            producers: workload.producers,
            in_flight: workload.in_flight,
            client: self.client,
            load_model: if rates.is_empty() { "closed" } else { "open" }.into(),
            rate: (!rates.is_empty()).then_some(mean),
            record_size: workload.sizes.to_string(),
            keys: workload.keys.to_string(),
            compression: workload.compression,
            request_partitions: workload.request_partitions,
            batch_bytes: workload.batch_bytes,
            batch_records: workload.batch_records,
            linger_us: workload.linger_ns as f64 / 1e3,
            acks: workload.acks,
            idempotent: workload.idempotent || workload.transactions.is_some(),
            transaction_records: workload.transactions.map(|spec| spec.records),
            transaction_version: workload.transactions.map(|spec| match spec.protocol {
                TransactionProtocol::V1 => 1,
                TransactionProtocol::V2 => 2,
            }),
            consumers: workload.consumers,
            groups: workload.groups,
            group_protocol: workload.group_protocol,
            share: workload.share.clone(),
            consume_rate: workload.consume_rate,
            read_from: Some(workload.read_from.name().into()),
            fetch_from: workload.fetch_from,
            fetch_bytes: workload.fetch_bytes,
            busy_poll: workload.busy_poll,
            threads: Some(workload.used_threads()),
            warmup_s: self.warmup.as_secs_f64(),
            duration_s: self.measured_duration().as_secs_f64(),
            seed: workload.seed,
        }
    }
}
