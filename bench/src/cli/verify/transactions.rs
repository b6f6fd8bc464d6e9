//! `millrace-bench verify --transactions`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::history::anomaly::{Anomaly, AnomalyKind};
use millrace_client::history::{Completion, History};
use millrace_client::request_error::RequestError;
use millrace_client::transaction_requests::TransactionProtocol;
use millrace_client::workload::TransactionWorkload;
use millrace_protocol::messages::DeleteGroupsRequest;
use serde::Serialize;

use super::{ProtocolChoice, VerifyArgs, exit_code, new_topic_name};
use crate::cli::target::RunningTarget;
use crate::client::setup;
use crate::command_error::CommandError;
use crate::verify::transactions::{TransactionRun, WORKERS, WorkerResults};
use crate::{terminal, wire};

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The report describes this many anomalies of each kind.
const EXAMPLES_MAX: usize = 3;

/// The content of `--json`.
#[derive(Serialize)]
struct TransactionReport {
    protocol: u8,
    committed: usize,
    aborted: usize,
    unknown: usize,
    zombies: usize,
    anomalies: BTreeMap<&'static str, usize>,
    examples: Vec<String>,
}

impl TransactionReport {
    fn new(protocol: TransactionProtocol, history: &History, anomalies: &[Anomaly]) -> Self {
        let of_kind = |kind: AnomalyKind| anomalies.iter().filter(move |it| it.kind == kind);
        let kinds = AnomalyKind::ALL.iter().copied();
        let examples = kinds.clone().flat_map(|kind| of_kind(kind).take(EXAMPLES_MAX));
        Self {
            protocol: match protocol {
                TransactionProtocol::V1 => 1,
                TransactionProtocol::V2 => 2,
            },
            committed: history.count(Completion::Succeeded),
            aborted: history.count(Completion::Failed),
            unknown: history.count(Completion::Unknown),
            zombies: history.operations.iter().filter(|operation| operation.is_zombie).count(),
            anomalies: kinds.map(|kind| (kind.name(), of_kind(kind).count())).collect(),
            examples: examples.map(|anomaly| history.describe(anomaly)).collect(),
        }
    }

    fn print(&self, results: &WorkerResults) {
        let Self { protocol, committed, aborted, unknown, zombies, .. } = self;
        terminal::print_line(&format!(
            "transactions of version {protocol}: {committed} committed, {aborted} aborted, {unknown} unknown, {zombies} of zombies"
        ));
        if let Some(reason) = &results.stop_reason {
            terminal::print_line(&format!("writing ended early: {reason}"));
        }
        let anomalies = self.anomalies.iter().map(|(name, count)| (*name, *count as u64));
        let errors = results.errors.iter().map(|(name, count)| (name.as_str(), *count));
        for (name, count) in errors.chain(anomalies).filter(|(_, count)| *count > 0) {
            terminal::print_line(&format!("  {count} x {name}"));
        }
        self.examples.iter().flat_map(|example| example.lines()).for_each(terminal::print_line);
        super::print_verdict(self.examples.is_empty());
    }
}

impl VerifyArgs {
    pub(super) fn verify_transactions(
        &self,
        target: &mut RunningTarget,
        choice: ProtocolChoice,
    ) -> Result<ExitCode, CommandError> {
        let input = new_topic_name();
        let topics = [input.as_str(), &format!("{input}-copies")];
        for topic in topics {
            setup::prepare(&target.address, &self.topic_spec(topic), setup::REQUEST_TIMEOUT)?;
        }
        let cluster = wire::cluster_settings(&target.address, setup::REQUEST_TIMEOUT)?;
        let protocol = match choice {
            ProtocolChoice::V1 => TransactionProtocol::V1,
            ProtocolChoice::Auto => Cluster::new(cluster.clone())
                .with_any_broker(BlockingClient::transaction_protocol)?,
        };
        let workload = TransactionWorkload::new(
            (topics, self.partitions),
            WORKERS,
            protocol,
            TRANSACTION_TIMEOUT,
        );
        let Self { duration, retry_timeout, seed, .. } = *self;
        let run = TransactionRun { workload, cluster, duration, retry_timeout, seed };
        let mut results = self.with_kills(target, |kill| run.write((kill, terminal::print_line)));
        terminal::print_line("reading back all records and offsets");
        let history = run.read_back(&mut results)?;
        let anomalies = history.check();
        let report = TransactionReport::new(protocol, &history, &anomalies);
        report.print(&results);
        self.write_json(&report)?;
        if anomalies.is_empty() {
            clean_up(&run, topics)?;
        }
        Ok(exit_code(anomalies.is_empty(), results.stop_reason.is_some()))
    }
}

/// Deletes the groups and topics of a run. Brokers forget transactional ids by themselves.
fn clean_up(run: &TransactionRun, topics: [&str; 2]) -> Result<(), RequestError> {
    let mut cluster = Cluster::new(run.cluster.clone());
    for group in run.workload.groups() {
        let request = DeleteGroupsRequest { groups_names: vec![(&group).into()] };
        // A group that is not deleted expires, since the offsets go with the topics.
        cluster
            .retry(|cluster| cluster.with_coordinator(&group, |client| client.request(&request)))?;
    }
    topics
        .into_iter()
        .try_for_each(|topic| cluster.retry_with_controller(|client| client.delete_topic(topic)))
}
