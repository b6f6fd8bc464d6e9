//! `millrace-bench perf-tools`: compares two targets with Kafka's own perf tools.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use millrace_formats::deprecated::json::{Document, WithDeprecated};

use super::target::{
    RunningTarget, StartArgs, TargetSpec, parse_flush_policy, switch_to, target_pair,
};
use crate::client::setup::{self, TopicSpec};
use crate::command_error::CommandError;
use crate::compare::comparison::MetricValues;
use crate::compare::metric::Metric;
use crate::compare::paired;
use crate::exit_status::EXIT_INCOMPLETE;
use crate::measure::broker_process;
use crate::measure::process::ProcessSample;
use crate::perf_tools::{PerfTestConfig, PerfTools};
use crate::report;
use crate::result::notes::disk_limit_note;
use crate::target::durability;
use crate::target::kafka::{self, FlushPolicy};
use crate::target::memory_warmer::MemoryWarmerProcess;
use crate::units::parse;
use crate::{sys, terminal};

const EXAMPLES: &str = "Examples:
  Run kafka-producer-perf-test and kafka-consumer-perf-test against millrace and Apache Kafka:
    millrace-bench perf-tools --millrace --kafka
  Compare with a Kafka that flushes every append, with fewer records because it is slow:
    millrace-bench perf-tools --millrace --kafka flush --records 500k
Exit status: 0 success, 1 failure, 2 wrong usage, 4 interrupted.";

/// Flags of `perf-tools`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct PerfToolsArgs {
    /// Two targets: HOST:PORT, millrace, millrace:PROGRAM, kafka or kafka:flush. --millrace and --kafka count as targets.
    #[arg(value_name = "TARGET")]
    targets: Vec<TargetSpec>,
    /// Start a millrace broker as a target.
    #[arg(long)]
    millrace: bool,
    /// Start Apache Kafka 4.4.0 as a target, downloaded from Maven Central. `flush` flushes every append to the disk.
    #[arg(long, value_name = "default|flush", num_args = 0..=1, default_missing_value = "default", value_parser = parse_flush_policy)]
    kafka: Option<FlushPolicy>,
    /// Number of pairs of runs, in the order A B, B A, A B, ...
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(2..))]
    pairs: u16,
    /// Records per run. One run per target before the first pair is not measured, because a JVM has to compile its
    /// code.
    #[arg(long, default_value = "2M", value_parser = parse::count)]
    records: u64,
    /// Size of record values.
    #[arg(long, default_value = "1KiB", value_parser = parse::bytes)]
    record_size: u64,
    /// Number of partitions of the topic.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Producer configuration. Can be repeated [default: acks=all batch.size=131072 linger.ms=5].
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::key_value)]
    producer_property: Vec<(String, String)>,
    /// Consumer configuration. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::key_value)]
    consumer_property: Vec<(String, String)>,
    /// Pin the tools to this core.
    #[arg(long, value_name = "CORE")]
    client_core: Option<usize>,
    /// Do not run the memory warmer (see `memory-warmer --help`).
    #[arg(long)]
    no_memory_warmer: bool,
    #[command(flatten)]
    start: StartArgs,
    /// Output directory for result.json and pairs.csv.
    #[arg(long)]
    out: Option<PathBuf>,
}

const fn metric(name: &'static str, unit: &'static str, more_is_better: bool) -> Metric {
    Metric { name, unit, more_is_better }
}

/// The latencies are those of the tool. They start when a record is passed to the producer, so at maximum throughput
/// they consist mostly of the time in its buffer.
const METRICS: [Metric; 13] = [
    metric("produce.records_per_s", "records/s", true),
    metric("produce.bytes_per_s", "bytes/s", true),
    metric("produce.latency_ms.mean", "ms", false),
    metric("produce.latency_ms.p50", "ms", false),
    metric("produce.latency_ms.p99", "ms", false),
    metric("produce.latency_ms.p999", "ms", false),
    metric("produce.latency_ms.max", "ms", false),
    metric("produce.broker.cpu_s_per_gb", "s/GB", false),
    metric("produce.client.cpu_s_per_gb", "s/GB", false),
    metric("consume.bytes_per_s", "bytes/s", true),
    metric("consume.broker.cpu_s_per_gb", "s/GB", false),
    metric("consume.client.cpu_s_per_gb", "s/GB", false),
    metric(RSS_METRIC, "bytes", false),
];
/// Resident memory of the broker after a run.
const RSS_METRIC: &str = "broker.rss_bytes";
const ACKS_ALL: i16 = -1;

impl PerfToolsArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        if self.start.security.is_given() {
            let text = "perf-tools supports neither TLS nor SASL (use compare)";
            return Err(CommandError::usage(text));
        }
        let [a, b] = target_pair("perf-tools", &self.targets, self.millrace, self.kafka)?;
        if let Some(path) = &self.out {
            report::save::prepare_directory(path)?;
        }
        let libraries = kafka::install(self.start.cache(), &terminal::print_line)?;
        let mut targets = [self.start.open(&a, "a")?, self.start.open(&b, "b")?];
        let mut notes = vec![format!(
            "{} records of {} bytes per run, {} partitions, producer: {}",
            self.records,
            self.record_size,
            self.partitions,
            self.test_config()
                .producer_config
                .iter()
                .map(|(k, v)| format!("{k}={v}"))
                .collect::<Vec<_>>()
                .join(" ")
        )];
        let _memory_warmer =
            MemoryWarmerProcess::start_unless_disabled(self.no_memory_warmer, None, &mut notes)?;
        let mut durabilities = [String::new(), String::new()];
        for side in 0..2 {
            terminal::print_line(&format!("warming up {}", targets[side].label));
            switch_to(&mut targets, side, true)?;
            durabilities[side] = self.run_tools(&targets[side], &libraries)?.1;
        }
        let mut pairs: Vec<(MetricValues, MetricValues)> = Vec::new();
        for pair in 0..usize::from(self.pairs) {
            let mut metrics = [MetricValues::new(), MetricValues::new()];
            for side in if pair % 2 == 0 { [0, 1] } else { [1, 0] } {
                if sys::is_interrupted() {
                    break;
                }
                let label = &targets[side].label;
                terminal::print_line(&format!("pair {} of {}: {label}", pair + 1, self.pairs));
                switch_to(&mut targets, side, true)?;
                metrics[side] = self.run_tools(&targets[side], &libraries)?.0;
                terminal::print_line(&format_metrics(&metrics[side]));
            }
            if sys::is_interrupted() {
                notes.push("interrupted: incomplete pairs were discarded".into());
                break;
            }
            let [a, b] = metrics;
            pairs.push((a, b));
        }
        let labels = (targets[0].label.as_str(), targets[1].label.as_str());
        let [a, b] = durabilities;
        notes.extend(targets[0].disk_limit().map(|limit| disk_limit_note(&limit, &["page-cache"])));
        let comparison = paired::compare_metrics(labels, (a, b), &METRICS, &pairs, notes);
        for line in comparison.lines() {
            terminal::print_line(&line);
        }
        if let Some(path) = &self.out {
            report::save::remove_old_results(path)?;
            report::save::write_json(
                &path.join("result.json"),
                &WithDeprecated(Document::Result, &comparison),
            )?;
            report::save::write_file(&path.join("pairs.csv"), comparison.csv().as_bytes())?;
            terminal::print_line(&format!("wrote {}", path.join("result.json").display()));
        }
        Ok(if sys::is_interrupted() { ExitCode::from(EXIT_INCOMPLETE) } else { ExitCode::SUCCESS })
    }

    fn test_config(&self) -> PerfTestConfig {
        let defaults = [("acks", "all"), ("batch.size", "131072"), ("linger.ms", "5")];
        let mut producer_config = self.producer_property.clone();
        for (name, value) in defaults {
            if !producer_config.iter().any(|(set, _)| set == name) {
                producer_config.push((name.into(), value.into()));
            }
        }
        let consumer_config = self.consumer_property.clone();
        PerfTestConfig {
            records: self.records,
            record_bytes: self.record_size,
            producer_config,
            consumer_config,
        }
    }

    /// Produces to a new topic, consumes it, and deletes it. Returns the metrics and the durability guarantee.
    fn run_tools(
        &self,
        target: &RunningTarget,
        libraries: &PathBuf,
    ) -> Result<(MetricValues, String), CommandError> {
        let topic = format!("perf-tools-{}", std::process::id());
        let spec = TopicSpec {
            name: topic.clone(),
            partitions: Some(self.partitions),
            default_partitions: self.partitions,
            create_if_missing: true,
            replication_factor: 1,
            configs: Vec::new(),
        };
        let prepared = setup::prepare(&target.address, &spec, setup::REQUEST_TIMEOUT)?;
        let broker_pids = broker_process::listening_pids(&prepared.nodes, &prepared.bootstrap);
        let (bootstrap, core) = (target.address.as_str(), self.client_core);
        let tools = PerfTools { libraries, bootstrap, broker_pids, core };
        let config = self.test_config();
        let tool_error = |source| CommandError::Tool { label: target.label.clone(), source };
        let mut metrics = tools.produce(&topic, &config).map_err(tool_error)?;
        metrics.extend(tools.consume(&topic, &config).map_err(tool_error)?);
        if let Some(sample) = ProcessSample::read_all(&tools.broker_pids) {
            metrics.insert(RSS_METRIC.into(), sample.rss_bytes as f64);
        }
        prepared.connect()?.delete_topic(&topic)?;
        Ok((metrics, durability::read(&prepared, ACKS_ALL, &tools.broker_pids).description))
    }
}

fn format_metrics(metrics: &MetricValues) -> String {
    let value = |name: &str| metrics.get(name).copied().unwrap_or(f64::NAN);
    format!(
        "  produced {:.1} MB/s (broker {:.2} s/GB), consumed {:.1} MB/s (broker {:.2} s/GB)",
        value("produce.bytes_per_s") / 1e6,
        value("produce.broker.cpu_s_per_gb"),
        value("consume.bytes_per_s") / 1e6,
        value("consume.broker.cpu_s_per_gb")
    )
}
