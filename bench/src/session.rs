//! One measured run against one target, from creating the topic to computing the result.

use std::io;
use std::path::{Path, PathBuf};

use crate::cli::load::LoadArgs;
use crate::client::client_kind::ClientKind;
use crate::client::driver::Driver;
use crate::client::outcome::RunOutcome;
use crate::client::prepared_run::PreparedRun;
use crate::client::read_position::start_positions;
use crate::client::run_error::RunError;
use crate::client::setup::{self, SetupError, Target, TopicSpec};
use crate::console_viewer::{ConsoleViewer, OpenPages};
use crate::greedy_client::{GreedyClient, GreedyClientError};
use crate::measure::broker_process;
use crate::measure::complete_writes::{CompleteWrites, await_postponed_writes};
use crate::measure::other_writers;
use crate::measure::process::ProcessSample;
use crate::measure::second_stats::SecondStats;
use crate::result::{DiskLimitSummary, RunContext, RunResult, TargetSummary};
use crate::stages::poller::StagePoller;
use crate::sys;
use crate::target::{congestion_control, durability};
use crate::terminal;
use crate::wire;
use crate::wire::cluster_offsets::ClusterOffsets;
use crate::workload::{Prefilled, ReadFrom, Workload};

#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    #[error("{0}")]
    Usage(String),
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    GreedyClient(#[from] GreedyClientError),
    #[error("--console: {0}")]
    Console(String),
    #[error("prefilling the topic ended early: {0}")]
    Prefill(String),
    #[error("--baseline {path}: {source}")]
    Baseline { path: PathBuf, source: io::Error },
    #[error("cannot write {path}: {source}")]
    Write { path: PathBuf, source: io::Error },
}

pub struct Session<'s> {
    pub bootstrap: &'s str,
    pub load: &'s LoadArgs,
    /// `None` finds the processes by the ports that they listen on.
    pub broker_pid: Option<u32>,
    /// Whether other clients may use the target, because this program has not started it.
    pub is_shared: bool,
    /// Limit of what the broker writes.
    pub disk_limit: Option<DiskLimitSummary>,
    /// The first of the cores that the load generator is pinned to.
    pub core: Option<usize>,
    /// Where the libraries of the Java clients are kept. `None` is the cache directory of the user.
    pub kafka_cache: Option<&'s Path>,
}

pub struct Measurement {
    pub result: RunResult,
    pub outcome: RunOutcome,
    pub context: RunContext,
}

fn prefill(workload: &Workload, target: &Target) -> Result<Prefilled, SessionError> {
    let positions = start_positions(workload, target)?;
    let offsets = positions.into_iter().map(|(id, position)| (id, position.offset)).collect();
    let outcome = Driver::new(workload, target, &[])?.run(|_| ());
    if let Some(reason) = outcome.abort_reason {
        return Err(SessionError::Prefill(reason));
    }
    // The counters miss the records that were in flight when the limit was reached.
    let records = outcome.recorder.seconds.iter().map(|second| second.produced_records).sum();
    terminal::print_line(&format!("prefilled {records} records"));
    Ok(Prefilled { offsets, records })
}

impl Session<'_> {
    /// Creates the topic if necessary, runs the workload, and deletes a topic that was created for this run. Calls
    /// `on_second` at the end of each second.
    pub fn measure(
        &self,
        on_second: impl FnMut(&SecondStats),
    ) -> Result<Measurement, SessionError> {
        if self.load.client == ClientKind::Librdkafka && wire::is_secured() {
            let text = "this build of librdkafka has neither TLS nor SASL (use --client builtin)";
            return Err(SessionError::Usage(text.into()));
        }
        if self.load.client == ClientKind::Java && wire::is_secured() {
            let text = "--client java supports neither TLS nor SASL (use --client builtin)";
            return Err(SessionError::Usage(text.into()));
        }
        if self.load.greedy_client.is_some() && (self.is_shared || wire::is_secured()) {
            let text = "--greedy-client needs a broker that this program starts, without --secure";
            return Err(SessionError::Usage(text.into()));
        }
        if self.load.console != OpenPages::None && (self.is_shared || wire::is_secured()) {
            let text = "--console needs a broker that this program starts, without --secure";
            return Err(SessionError::Usage(text.into()));
        }
        let spec = self.load.topic_spec();
        let target = setup::prepare(self.bootstrap, &spec, self.load.timeout)?;
        let measurement = self.run(&spec, &target, on_second);
        if self.load.topic.is_none() {
            target.delete_created_topic(&spec.name);
        }
        measurement
    }

    fn run(
        &self,
        spec: &TopicSpec,
        target: &Target,
        on_second: impl FnMut(&SecondStats),
    ) -> Result<Measurement, SessionError> {
        let io_error = |what| move |source| RunError::Io { what, source };
        if let Some(core) = self.core {
            sys::pin_to_core(core)
                .map_err(io_error("cannot pin the load generator to the given core"))?;
        }
        sys::minimize_timer_slack().map_err(io_error("cannot set the timer slack"))?;
        let first_core = self.core;
        let prefill = |bytes| {
            prefill(&Workload { first_core, ..self.load.prefill_workload(spec, bytes) }, target)
        };
        let prefilled = self.load.prefill.map(prefill).transpose()?;
        let prefilled = prefilled.filter(|_| self.load.read_from == ReadFrom::Prefill);
        let transactions = self.load.transactions(target)?;
        let workload =
            Workload { transactions, prefilled, first_core, ..self.load.to_workload(spec) };
        if let Some(pid) = self.broker_pid
            && broker_process::command_line(pid).is_none()
        {
            return Err(SessionError::Usage(format!("--broker-pid: process {pid} does not exist")));
        }
        let broker_pids = self.broker_pid.map_or_else(
            || broker_process::listening_pids(&target.nodes, &target.bootstrap),
            |pid| vec![pid],
        );
        let writing_pids: &[u32] = if self.load.await_writes { &broker_pids } else { &[] };
        let written_before = if self.load.prefill.is_some() {
            await_postponed_writes(writing_pids)
        } else {
            ProcessSample::read_all(writing_pids).map(|sample| sample.written_bytes)
        };
        let offsets =
            self.is_shared.then(|| ClusterOffsets::ends(&target.bootstrap).ok()).flatten();
        let start_greedy = |quota| GreedyClient::start(target, quota, self.load.total_duration());
        let greedy_client = self.load.greedy_client.map(start_greedy).transpose()?;
        let run =
            PreparedRun::new(self.load.client, &workload, target, &broker_pids, self.kafka_cache)?;
        let (clock, window_ns) = run.window();
        let stage_poller = StagePoller::start(target, clock, window_ns, workload.warmup_ns);
        let viewer =
            ConsoleViewer::start(target, self.load.console).map_err(SessionError::Console)?;
        let mut outcome = run.run(on_second);
        viewer.map_or(Ok(()), ConsoleViewer::finish).map_err(SessionError::Console)?;
        greedy_client.map_or(Ok(()), GreedyClient::finish)?;
        outcome.stages = stage_poller.and_then(StagePoller::finish);
        outcome.other_clients_records = offsets.and_then(|before| {
            other_writers::count_records(&target.bootstrap, &before, &spec.name, &outcome)
        });
        let written_after = await_postponed_writes(writing_pids);
        outcome.complete_writes =
            written_before.zip(written_after).map(|(before, after)| CompleteWrites {
                written_bytes: after.saturating_sub(before),
                acked_bytes: outcome.recorder.seconds.iter().map(|s| s.produced_bytes).sum(),
            });
        let context = self.context(&workload, target, broker_pids);
        let result = RunResult::new(context.clone(), &outcome);
        Ok(Measurement { result, outcome, context })
    }

    fn context(&self, workload: &Workload, target: &Target, broker_pids: Vec<u32>) -> RunContext {
        let broker_pid = broker_pids.first().copied();
        let truncate = |line: String| line.chars().take(400).collect();
        RunContext {
            command: std::env::args().collect(),
            workload: self.load.workload_summary(workload, target),
            target: TargetSummary {
                bootstrap: target.bootstrap.clone(),
                cluster_id: target.cluster_id.clone(),
                kind: broker_pid.and_then(broker_process::broker_kind).map(str::to_owned),
                command: broker_pid.and_then(broker_process::command_line).map(truncate),
                brokers: target.partitions_by_leader.len(),
                produce_version: workload.produce_version(target.produce_version),
                fetch_version: target.fetch_version,
                durability: durability::read(target, workload.acks, &broker_pids),
                congestion_control: broker_pid.and_then(congestion_control::read),
                disk_limit: self.disk_limit,
            },
            broker_pids,
        }
    }
}
