//! Transactional clients. They are those of `millrace-bench verify --transactions`, and the same checker judges their history.
//!
//! * [`transport`]: their connections, which delay and duplicate requests; [`markers`]: duplicates markers.

mod markers;
mod transport;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use millrace_client::history::{Completion, Operation};
use millrace_client::request_error::RequestError;
use millrace_client::transaction_requests::TransactionProtocol;
use millrace_client::transactions::router::Router;
use millrace_client::workload::worker::{TransactionEnd, TransactionWorker};
use millrace_client::workload::{TransactionWorkload, WorkloadError};
use millrace_coordinators::group::partition_for;
use millrace_formats::types::{TopicId, TopicPartition};
use millrace_metadata::controller::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use millrace_metadata::features::TRANSACTION_VERSION;
use millrace_protocol::ErrorCode;
use transport::SimTransport;

use super::admin::OFFSETS_PARTITIONS;
use super::clients::Clients;
use super::coverage::{Coverage, FailureKind};
use super::machine::Machine;
use super::{COORDINATOR_LOG_CONFIGS, Cluster, PARTITIONS_PER_TOPIC, RECOVERY_MS_MAX};

pub const INPUT: &str = "transactions";
const OUTPUT: &str = "copies";
/// Two write and poll, and one copies.
const WORKERS: usize = 3;
const TRANSACTION_TIMEOUT: Duration = Duration::from_millis(1_200);
/// How long workers repeat a request, and how long a transaction may stay open in the end.
const RETRY_TIMEOUT: Duration = Duration::from_secs(2);
const FINAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time between two transactions of a worker. Milliseconds.
const PAUSE_MS_MAX: u64 = 100;
/// The errors with which a transaction may end, since producers are fenced and transactions time out. Any other one is a defect.
const EXPECTED: [ErrorCode; 5] = [
    ErrorCode::ProducerFenced,
    ErrorCode::InvalidProducerEpoch,
    ErrorCode::InvalidProducerIdMapping,
    ErrorCode::InvalidTxnState,
    ErrorCode::TransactionAbortable,
];

/// What the transactional clients share.
pub struct TransactionClients {
    clients: Rc<Clients>,
    coverage: Rc<RefCell<Coverage>>,
    protocol: TransactionProtocol,
    workload: TransactionWorkload,
    /// Those of the workers that have stopped.
    operations: RefCell<Vec<Operation>>,
    /// The first error that is not expected. It is reported after anomalies, which may explain it.
    unexpected_error: RefCell<Option<String>>,
}

impl Cluster {
    /// Creates the topics and starts the workers.
    pub fn start_transactions(&self, offsets: TopicId) -> Rc<TransactionClients> {
        let clients = &self.clients;
        let (level, protocol) = match self.context.rng.below(4) {
            0 => (1, TransactionProtocol::V1),
            1 => (2, TransactionProtocol::V1),
            _ => (2, TransactionProtocol::V2),
        };
        self.context.trace(|| format!("transaction.version={level}, clients use {protocol:?}"));
        self.set_feature(TRANSACTION_VERSION, level);
        self.create_topic(TRANSACTION_STATE, PARTITIONS_PER_TOPIC, &COORDINATOR_LOG_CONFIGS);
        let input = self.create_topic(INPUT, PARTITIONS_PER_TOPIC, &[("min.insync.replicas", "2")]);
        self.create_topic(OUTPUT, PARTITIONS_PER_TOPIC, &[]);
        let topics = ([INPUT, OUTPUT], PARTITIONS_PER_TOPIC);
        let shared = Rc::new(TransactionClients {
            clients: Rc::clone(clients),
            coverage: Rc::clone(&self.coverage),
            protocol,
            workload: TransactionWorkload::new(topics, WORKERS, protocol, TRANSACTION_TIMEOUT),
            operations: RefCell::default(),
            unexpected_error: RefCell::default(),
        });
        for number in 0..WORKERS {
            clients.running_producers.set(clients.running_producers.get() + 1);
            clients.env.spawn(Rc::clone(&shared).work(number));
        }
        if protocol == TransactionProtocol::V2 {
            let logs =
                shared.workload.groups().map(|group| partition_for(&group, OFFSETS_PARTITIONS));
            let logs = logs.map(|partition| (CONSUMER_OFFSETS, offsets, partition));
            for (topic, topic_id, partition) in logs.chain([(INPUT, input, 0)]) {
                let id = TopicPartition { topic_id, partition };
                clients.env.spawn(Rc::clone(&shared).duplicate_markers(topic, id));
            }
        }
        shared
    }

    /// Checks the history after the cluster has recovered. Coordinators have to end the transactions that are still open.
    pub fn check_transactions(&self, shared: &Rc<TransactionClients>) {
        // The machines' wall clocks are minutes apart. As in Kafka, a transaction times out by that of its present coordinator.
        self.set_wall_clocks(self.machines.iter().map(Machine::wall_ms).max().unwrap_or_default());
        let is_done = Rc::new(Cell::new(false));
        let (task, done) = (Rc::clone(shared), Rc::clone(&is_done));
        shared.clients.env.spawn(async move {
            task.clients.context.check(task.check_history().await);
            done.set(true);
        });
        if !self.run_until(3 * RECOVERY_MS_MAX, || is_done.get()) {
            self.context.fail("the final reads of transactions do not end");
        }
    }
}

impl TransactionClients {
    fn note(&self, kind: FailureKind, details: impl FnOnce() -> String) {
        self.coverage.borrow_mut().count(kind);
        self.clients.context.trace(|| format!("{kind:?}: {}", details()));
    }

    /// Runs transactions until one is committed after the last failure, and leaves the next one open.
    async fn work(self: Rc<Self>, number: usize) {
        let (clients, context) = (&self.clients, &self.clients.context);
        let router = Router::new(SimTransport::new(&self), RETRY_TIMEOUT);
        let random = Box::new(|bound| context.rng.below(bound));
        let mut worker = TransactionWorker::new(&self.workload, number, router, random);
        loop {
            let is_ending = clients.is_ending.get();
            let result = worker.run_transaction().await;
            context.trace(|| format!("{:?}: worker {number}: {result:?}", clients.env.now()));
            match result {
                Ok(TransactionEnd::Committed) if is_ending => break,
                // A copy loop has run out of input.
                Ok(TransactionEnd::Empty) if is_ending && self.workload.group(number).is_some() => {
                    break;
                }
                Ok(_) | Err(WorkloadError::Request(RequestError::TimedOut { .. })) => {}
                Err(WorkloadError::Request(error))
                    if error.code().is_some_and(|code| EXPECTED.contains(&code)) => {}
                Err(error) => {
                    let text = format!("transactional worker {number}: {error}");
                    self.unexpected_error.borrow_mut().get_or_insert(text);
                    if is_ending {
                        break;
                    }
                }
            }
            clients.think(PAUSE_MS_MAX).await;
        }
        let operations = worker.abandon().await;
        self.operations.borrow_mut().extend(operations);
        clients.running_producers.set(clients.running_producers.get() - 1);
    }

    async fn check_history(self: &Rc<Self>) -> Result<(), String> {
        let mut router = Router::new(SimTransport::new(self), FINAL_TIMEOUT);
        let mut history = self.workload.history(self.operations.take());
        let read = self.workload.read_all(&mut router, &mut history).await;
        read.map_err(|error| format!("the final reads of transactions fail: {error}"))?;
        let anomalies = history.check();
        if let Some(first) = anomalies.first() {
            return Err(format!(
                "{} anomalies, first {}",
                anomalies.len(),
                history.describe(first)
            ));
        }
        self.unexpected_error.take().map_or(Ok(()), Err)?;
        let zombies = history.operations.iter().filter(|operation| operation.is_zombie);
        zombies.for_each(|_| self.coverage.borrow_mut().count(FailureKind::Zombie));
        self.clients.context.trace(|| {
            let all = [Completion::Succeeded, Completion::Failed, Completion::Unknown];
            format!("transactions: {:?}", all.map(|it| (it, history.count(it))))
        });
        let fenced = self.workload.fence_workers(&mut router).await;
        fenced.map_err(|error| format!("a transaction hangs in its coordinator: {error}"))
    }
}
