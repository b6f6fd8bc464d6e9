//! `millrace-bench verify`: verifies that a broker keeps what it acknowledges.

mod share;
mod transactions;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use millrace_client::admin::OffsetSpec;
use millrace_client::blocking_client::BlockingClient;
use millrace_formats::deprecated::json::{Document, WithDeprecated};

use self::share::{VerifiedGroup, WithShareGroup};
use super::share::ShareArgs;
use super::target::{RunningTarget, TargetArgs};
use crate::batch::compression::CompressionType;
use crate::batch::payload::Prng;
use crate::batch::size::SizeDistribution;
use crate::client::setup::{self, TopicSpec};
use crate::clock::Clock;
use crate::command_error::CommandError;
use crate::exit_status::{EXIT_INCOMPLETE, EXIT_VIOLATIONS_FOUND};
use crate::session::SessionError;
use crate::units::parse;
use crate::verify;
use crate::verify::cluster::ClusterClient;
use crate::verify::expected_state::ExpectedState;
use crate::verify::produce::WriteStats;
use crate::verify::report::VerifyReport;
use crate::verify::share_history::ShareReport;
use crate::verify::share_members::ShareMembers;
use crate::verify::verify_error::VerifyError;
use crate::verify::write_plan::WritePlan;
use crate::wire;
use crate::{sys, terminal};

const EXAMPLES: &str = "Examples:
  Write for ten seconds, then read everything back:
    millrace-bench verify --bootstrap localhost:9092 --duration 10s
  Restart the broker while this runs, then verify the records again after another restart:
    millrace-bench verify --bootstrap localhost:9092 --duration 60s --state-file state.json
    millrace-bench verify --bootstrap localhost:9092 --state-file state.json --check
  Verify transactions while the broker is killed every five seconds:
    millrace-bench verify --millrace --transactions --kill-every 5s --duration 30s
  Verify a share group in the same way:
    millrace-bench verify --millrace --group-protocol share --rate 20k --kill-every 5s --duration 30s
Exit status: 0 no violations, 5 violations found, 1 failure, 2 wrong usage, 4 interrupted or ended early, without
violations in the records written until then.";

/// The value of `--transactions`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum ProtocolChoice {
    /// Version 2 if the cluster has `transaction.version=2`, like Kafka's Java client.
    Auto,
    /// Version 1, in which the producer adds its partitions and keeps its epoch.
    V1,
}

/// Flags of `verify`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_override_self = true)]
pub struct VerifyArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Kill (SIGKILL) and restart the broker at this interval. Needs --millrace or --kafka.
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    kill_every: Option<Duration>,
    /// Verify transactions instead, with random producers, copy loops and zombies in two new topics.
    #[arg(
        long,
        value_enum,
        value_name = "PROTOCOL",
        num_args = 0..=1,
        default_missing_value = "auto",
        conflicts_with_all = [
            "topic", "records", "rate", "record_size", "batch_size", "in_flight", "compression", "no_idempotence",
            "state_file", "check",
        ]
    )]
    transactions: Option<ProtocolChoice>,
    /// Also consume the records in a group, and verify that it skips none and gets none again that it has accepted.
    #[arg(long, value_enum, conflicts_with_all = ["transactions", "check"])]
    group_protocol: Option<VerifiedGroup>,
    #[command(flatten)]
    share: ShareArgs,
    /// Topic that no other client writes to, created if it does not exist [default: a new topic].
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions, if the topic is created.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Replication factor, if the topic is created.
    #[arg(long, default_value_t = 1)]
    replication_factor: i16,
    /// Stop writing after this many records.
    #[arg(long)]
    records: Option<u64>,
    /// Stop writing after this time.
    #[arg(long, default_value = "10s", value_parser = parse::duration)]
    duration: Duration,
    /// Maximum rate, records per second (50k, 1M, max).
    #[arg(long, value_name = "N|max", default_value = "max", value_parser = parse::rate)]
    rate: parse::Rate,
    /// Size of record values: 1KiB, a range 100..2KiB, or weighted sizes 100:70,1KiB:25,64KiB:5. The minimum is 28
    /// bytes.
    #[arg(long, default_value = "100..2KiB")]
    record_size: SizeDistribution,
    /// Maximum size of a batch.
    #[arg(long, default_value = "16KiB", value_parser = parse::bytes)]
    batch_size: u64,
    /// Maximum number of batches in flight per partition.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=5))]
    in_flight: u16,
    /// Compression type.
    #[arg(long, value_enum, default_value = "none")]
    compression: CompressionType,
    /// Do not use idempotent producers. Batches without a response are then not retried, and may exist or not.
    #[arg(long)]
    no_idempotence: bool,
    /// File for the expected state of the topic, updated while writing. The topic is then not deleted.
    #[arg(long, value_name = "FILE")]
    state_file: Option<PathBuf>,
    /// Write nothing, and verify the topic against an existing --state-file.
    #[arg(long, requires = "state_file")]
    check: bool,
    /// Fail if the broker is unreachable for this long. If it rejects all batches for this long, stop writing and
    /// verify what it has acknowledged.
    #[arg(long, default_value = "60s", value_parser = parse::duration)]
    retry_timeout: Duration,
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Seed for the record sizes, or for the steps of transactions.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl VerifyArgs {
    pub fn execute(&self) -> Result<ExitCode, CommandError> {
        self.share.check(self.group_protocol.is_some()).map_err(CommandError::usage)?;
        let mut target = match self.kill_every {
            Some(_) => self.target.with_short_sessions().open()?,
            None => self.target.open()?,
        };
        if self.kill_every.is_some() && target.broker.is_none() {
            let text = "--kill-every needs --millrace or --kafka, because it restarts the broker";
            return Err(CommandError::usage(text));
        }
        if let Some(protocol) = self.transactions {
            return self.verify_transactions(&mut target, protocol);
        }
        let (mut expected, mut cluster) = if self.check {
            self.load_expected_state(&target.address)?
        } else {
            self.prepare_topic(&target)?
        };
        let mut members = None;
        if self.group_protocol.is_some() {
            let settings = wire::cluster_settings(&target.address, setup::REQUEST_TIMEOUT)?;
            members = Some(ShareMembers::start(&settings, &self.share.to_spec(), &expected)?);
        }
        let stats = if self.check {
            WriteStats::default()
        } else {
            self.write_records(&mut target, &mut cluster, &mut expected)?
        };
        terminal::print_line(&format!(
            "reading back {} acknowledged records",
            expected.acknowledged_records()
        ));
        let report = verify::read_back(&mut cluster, &mut expected)?;
        if let Some(path) = &self.state_file {
            let save_error = |source| VerifyError::StateFile { path: path.clone(), source };
            expected.save(path).map_err(save_error)?;
        }
        print_report(&expected, &cluster, &report, &stats);
        let group = members.map(|it| it.finish(&expected, self.retry_timeout)).transpose()?;
        group.iter().for_each(share::print_report);
        let is_clean = report.is_clean() && group.as_ref().is_none_or(ShareReport::is_clean);
        print_verdict(is_clean);
        let records = WithDeprecated(Document::VerifyReport, &report);
        self.write_json(&WithShareGroup { records, share_group: group.as_ref() })?;
        if self.topic.is_none() && self.state_file.is_none() && is_clean {
            BlockingClient::connect_any(&target.address, &wire::settings(setup::REQUEST_TIMEOUT))?
                .delete_topic(&expected.topic)?;
        }
        Ok(exit_code(is_clean, stats.stop_reason.is_some()))
    }

    fn write_json(&self, report: &impl serde::Serialize) -> Result<(), SessionError> {
        let Some(path) = &self.json else { return Ok(()) };
        let write_error = |source| SessionError::Write { path: path.clone(), source };
        let text = serde_json::to_vec_pretty(report)
            .map_err(|error| write_error(std::io::Error::other(error)))?;
        std::fs::write(path, text).map_err(write_error)
    }

    fn topic_spec(&self, name: &str) -> TopicSpec {
        TopicSpec {
            name: name.to_owned(),
            partitions: self.topic.is_none().then_some(self.partitions),
            default_partitions: self.partitions,
            create_if_missing: true,
            replication_factor: self.replication_factor,
            // Retention must not delete the records.
            configs: vec![
                ("retention.ms".into(), "-1".into()),
                ("retention.bytes".into(), "-1".into()),
            ],
        }
    }

    /// Runs `write`, which continuously calls its argument with the nanoseconds since its start. That applies `--kill-every`.
    fn with_kills<T>(
        &self,
        target: &mut RunningTarget,
        write: impl FnOnce(&mut dyn FnMut(u64)) -> T,
    ) -> T {
        let every_ns = self.kill_every.map(|every| every.as_nanos() as u64);
        let mut kill_ns = every_ns.unwrap_or(u64::MAX);
        let mut kills = 0;
        let mut on_iteration = |now_ns: u64| {
            if now_ns >= kill_ns
                && let Some(broker) = &mut target.broker
            {
                kill_ns = now_ns + every_ns.unwrap_or(u64::MAX);
                kills += 1;
                if let Err(error) = broker.kill_and_restart() {
                    terminal::print_error(&format!("warning: {error}"));
                }
            }
        };
        let result = write(&mut on_iteration);
        if kills > 0 {
            terminal::print_line(&format!("killed the broker {kills} times"));
        }
        result
    }

    fn load_expected_state(
        &self,
        bootstrap: &str,
    ) -> Result<(ExpectedState, ClusterClient), CommandError> {
        let path = self.state_file.clone().unwrap_or_default();
        let expected =
            ExpectedState::load(&path).map_err(|source| VerifyError::StateFile { path, source })?;
        let mut cluster = ClusterClient::new(bootstrap, &expected.topic, self.retry_timeout);
        cluster.retry(ClusterClient::refresh_metadata)?;
        Ok((expected, cluster))
    }

    fn prepare_topic(
        &self,
        target: &RunningTarget,
    ) -> Result<(ExpectedState, ClusterClient), CommandError> {
        let now_ns = Clock::start().start_unix_ns();
        let name = self.topic.clone().unwrap_or_else(new_topic_name);
        let spec = self.topic_spec(&name);
        let prepared = setup::prepare(&target.address, &spec, setup::REQUEST_TIMEOUT)?;
        let mut cluster = ClusterClient::new(&target.address, &name, self.retry_timeout);
        cluster.retry(ClusterClient::refresh_metadata)?;
        let mut starts = std::collections::BTreeMap::new();
        for (address, partitions) in &prepared.partitions_by_leader {
            let client = cluster.connection(address)?;
            starts.extend(client.list_offsets(&name, partitions, OffsetSpec::Latest)?);
        }
        let expected = ExpectedState::new(Prng::new(now_ns ^ self.seed).next_u64(), &name, &starts);
        Ok((expected, cluster))
    }

    fn write_records(
        &self,
        target: &mut RunningTarget,
        cluster: &mut ClusterClient,
        expected: &mut ExpectedState,
    ) -> Result<WriteStats, VerifyError> {
        let plan = WritePlan {
            sizes: self.record_size.clone(),
            batch_bytes: self.batch_size as usize,
            in_flight_max: usize::from(self.in_flight),
            compression: self.compression,
            idempotent: !self.no_idempotence,
            records: self.records,
            duration: self.duration,
            rate: match self.rate {
                parse::Rate::Max => None,
                parse::Rate::Records(rate) => Some(rate),
                parse::Rate::Bytes(rate) => Some(rate / self.record_size.mean().max(1.0)),
            },
            seed: self.seed,
            state_file: self.state_file.clone(),
        };
        self.with_kills(target, |kill| {
            verify::write(cluster, &plan, expected, (kill, terminal::print_line))
        })
    }
}

fn new_topic_name() -> String {
    format!("millrace-verify-{}-{}", Clock::start().unix_ms(0), std::process::id())
}

fn exit_code(is_clean: bool, has_ended_early: bool) -> ExitCode {
    if !is_clean {
        ExitCode::from(EXIT_VIOLATIONS_FOUND)
    } else if sys::is_interrupted() || has_ended_early {
        terminal::print_line("ended early: only the records written until then were verified");
        ExitCode::from(EXIT_INCOMPLETE)
    } else {
        ExitCode::SUCCESS
    }
}

fn print_verdict(is_clean: bool) {
    terminal::print_line(if is_clean { "no violations" } else { "VIOLATIONS FOUND" });
}

fn print_report(
    expected: &ExpectedState,
    cluster: &ClusterClient,
    report: &VerifyReport,
    stats: &WriteStats,
) {
    terminal::print_line(&format!(
        "topic `{}`, {} partitions: {} records acknowledged, {} read back in {} batches",
        expected.topic,
        expected.partitions.len(),
        expected.acknowledged_records(),
        report.records,
        report.batches
    ));
    if cluster.reconnects > 0 || stats.unknown > 0 || stats.producer_id_resets > 0 {
        terminal::print_line(&format!(
            "while writing: {} reconnects, {} records without a response, {} producer id resets",
            cluster.reconnects, stats.unknown, stats.producer_id_resets
        ));
    }
    if let Some(reason) = &stats.stop_reason {
        terminal::print_line(&format!("writing ended early: {reason}"));
    }
    for (name, count) in &stats.errors {
        terminal::print_line(&format!("  {count} x {name}"));
    }
    if report.deleted > 0 {
        let text = format!(
            "note: {} offsets were deleted by retention before they were read",
            report.deleted
        );
        terminal::print_line(&text);
    }
    let counts: Vec<String> =
        report.violations().iter().map(|(name, count)| format!("{name} {count}")).collect();
    terminal::print_line(&counts.join(", "));
    for example in &report.examples {
        terminal::print_line(&format!("  {example}"));
    }
}
