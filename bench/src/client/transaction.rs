//! The transactions of one producer: which batches belong to the open one, and the requests to its coordinator.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::error_code;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_client::transaction_requests::{TransactionProtocol, TransactionalProducerId};
use millrace_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnRequest;
use millrace_protocol::messages::end_txn::EndTxnRequest;
use millrace_protocol::{ApiKey, ErrorCode};

use super::accumulator::{Drained, ProducerBatch, RecordAccumulator};
use super::connection::Connection;
use super::run_error::RunError;
use super::schedule::Schedule;
use super::setup::{REQUEST_TIMEOUT, Target, retry};
use crate::measure::recorder::Recorder;
use crate::sys::Poll;
use crate::wire;
use crate::workload::{TransactionSpec, Workload};

/// The default of Kafka's producers.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Much less than the 20 ms of the Java producer, so that the rate is that of the broker and not that of the backoff.
const RETRY_BACKOFF_NS: u64 = 1_000_000;

/// The protocol that the producers of a run use: the `wanted` one, or else the newest one of the target.
pub fn negotiate(
    wanted: Option<TransactionProtocol>,
    target: &Target,
) -> Result<TransactionProtocol, RunError> {
    match (wanted, target.connect()?.transaction_protocol()?) {
        (Some(TransactionProtocol::V2), TransactionProtocol::V1) => Err(RunError::Incompatible(
            "--transaction-version 2 needs a target with the feature transaction.version=2".into(),
        )),
        (wanted, newest) => Ok(wanted.unwrap_or(newest)),
    }
}

/// A request to the coordinator that has not succeeded yet.
struct PendingRequest {
    /// The indexes of the partitions to add. `None` commits.
    partitions: Option<Vec<usize>>,
    first_sent_ns: u64,
    /// `None` while the request is in flight.
    send_at_ns: Option<u64>,
}

#[derive(Default)]
struct OpenTransaction {
    /// When its first batch was ready. `None` while it is empty.
    began_ns: Option<u64>,
    /// Requests that wait for their turn, with the time at which each was ready.
    ready: VecDeque<(Vec<ProducerBatch>, u64)>,
    /// Indexes of the partitions of all its batches.
    partitions: BTreeSet<usize>,
    /// Those that still have to be added with a request.
    unadded: Vec<usize>,
    /// No more batches will follow those in `ready`.
    is_complete: bool,
    /// When a request first failed with an error that may pass.
    failing_since_ns: Option<u64>,
}

pub struct Transactions {
    pub id: TransactionalProducerId,
    protocol: TransactionProtocol,
    add_version: i16,
    end_version: i16,
    records: u64,
    timeout_ns: u64,
    topic: String,
    partitions: Rc<[i32]>,
    coordinator: Connection,
    open: OpenTransaction,
    pending: Option<PendingRequest>,
}

impl Transactions {
    /// Initializes a transactional id. The connection to its coordinator has the epoll token of the producer.
    pub fn connect(
        (workload, target, poll): (&Workload, &Target, &Poll),
        TransactionSpec { records, protocol }: TransactionSpec,
        (run_id, producer_index): (u32, usize),
        token: usize,
        partitions: Rc<[i32]>,
    ) -> Result<Self, RunError> {
        let transactional_id = format!("{}-{run_id:08x}-{producer_index}", wire::CLIENT_ID);
        let (id, mut client) = retry(|| init(&transactional_id, target))?;
        let add_version =
            client.transaction_request_version(ApiKey::AddPartitionsToTxn, protocol)?;
        let end_version = client.transaction_request_version(ApiKey::EndTxn, protocol)?;
        let what = "cannot register a connection with epoll";
        let coordinator = Connection::new(client, token as u64, poll)
            .map_err(|source| RunError::Io { what, source })?;
        Ok(Self {
            id,
            protocol,
            add_version,
            end_version,
            records,
            timeout_ns: workload.timeout_ns,
            topic: workload.topic.clone(),
            partitions,
            coordinator,
            open: OpenTransaction::default(),
            pending: None,
        })
    }

    pub fn is_open(&self) -> bool {
        self.open.began_ns.is_some()
    }

    /// When the request that the coordinator has not answered was first sent.
    pub fn oldest_sent_ns(&self) -> Option<u64> {
        let in_flight = self.pending.as_ref().filter(|pending| pending.send_at_ns.is_none());
        in_flight.map(|pending| pending.first_sent_ns)
    }

    /// Takes all batches that are ready and fit into the open transaction, so that one request adds their partitions.
    /// Returns when more will be ready.
    pub fn fill(
        &mut self,
        accumulator: &mut RecordAccumulator,
        schedule: Option<&Schedule>,
        now_ns: u64,
    ) -> u64 {
        if !self.is_open() {
            accumulator.limit_to(self.records);
        }
        while !self.open.is_complete {
            match accumulator.drain(now_ns, schedule) {
                Drained::Send(batches, ready_ns) => {
                    self.open.began_ns.get_or_insert(now_ns);
                    for index in batches.iter().map(|batch| batch.partition_index) {
                        let is_new = self.open.partitions.insert(index);
                        if is_new && self.protocol == TransactionProtocol::V1 {
                            self.open.unadded.push(index);
                        }
                    }
                    self.open.ready.push_back((batches, ready_ns));
                    self.open.is_complete = accumulator.is_at_limit();
                }
                Drained::WaitUntil(at_ns) => {
                    if at_ns == u64::MAX {
                        self.complete();
                    }
                    return at_ns;
                }
            }
        }
        u64::MAX
    }

    /// Commits the open transaction with the batches that it has now.
    pub fn complete(&mut self) {
        self.open.is_complete = self.is_open();
    }

    /// The batches of the next Produce request and the time at which they were ready.
    pub fn next_batches(&mut self) -> Option<(Vec<ProducerBatch>, u64)> {
        let is_blocked = self.pending.is_some() || !self.open.unadded.is_empty();
        if is_blocked { None } else { self.open.ready.pop_front() }
    }

    /// Sends the request that is due. `is_acknowledged` tells that no batch is in flight. Returns when to call this again.
    pub fn send_due(&mut self, is_acknowledged: bool, now_ns: u64, poll: &Poll) -> io::Result<u64> {
        if self.pending.is_none() {
            let partitions = Some(std::mem::take(&mut self.open.unadded)).filter(|p| !p.is_empty());
            let can_commit = self.open.is_complete && self.open.ready.is_empty() && is_acknowledged;
            self.pending = (partitions.is_some() || can_commit).then_some(PendingRequest {
                partitions,
                first_sent_ns: now_ns,
                send_at_ns: Some(now_ns),
            });
        }
        let Some(pending) = &mut self.pending else { return Ok(u64::MAX) };
        if pending.send_at_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
            // Only one request is in flight, so responses need no correlation id.
            if let Some(indexes) = &pending.partitions {
                let named = |at: &usize| NamedPartition::new(&self.topic, self.partitions[*at]);
                let partitions: Vec<_> = indexes.iter().map(named).collect();
                let request = self.id.add_partitions_request(&partitions);
                self.coordinator.enqueue_message(&request, self.add_version, 0)?;
            } else {
                self.coordinator.enqueue_message(
                    &self.id.end_request(true),
                    self.end_version,
                    0,
                )?;
            }
        }
        self.coordinator.flush(poll)?;
        Ok(pending.send_at_ns.unwrap_or(u64::MAX))
    }

    /// Handles the coordinator's response if it has arrived. Returns `false` if the coordinator closed the connection.
    pub fn receive(&mut self, now_ns: u64, recorder: &mut Recorder) -> io::Result<bool> {
        if !self.coordinator.read()? {
            return Ok(false);
        }
        let Some(frame) = self.coordinator.next_frame()? else { return Ok(true) };
        let Some(mut pending) = self.pending.take() else {
            return Err(io::Error::other("received a response without a request"));
        };
        let (what, code) = if pending.partitions.is_some() {
            let response =
                self.coordinator.decode::<AddPartitionsToTxnRequest>(frame, self.add_version)?;
            let topics = response.results_by_topic_v3_and_below.iter();
            let results = topics.flat_map(|topic| &topic.results_by_partition);
            // OPERATION_NOT_ATTEMPTED only means that another partition has an error.
            let codes = results.map(|result| result.partition_error_code).filter(|code| *code != 0);
            let code = codes.min_by_key(|code| *code == ErrorCode::OperationNotAttempted.code());
            ("add partitions", code.unwrap_or(0))
        } else {
            let response = self.coordinator.decode::<EndTxnRequest>(frame, self.end_version)?;
            if response.error_code == 0 {
                if self.protocol == TransactionProtocol::V2 {
                    self.id.producer_id = response.producer_id;
                    self.id.epoch = response.producer_epoch;
                }
                let open = std::mem::take(&mut self.open);
                let began_ns = open.began_ns.unwrap_or(pending.first_sent_ns);
                let times_ns = [began_ns, pending.first_sent_ns, now_ns];
                recorder.transactions.record_commit(
                    times_ns,
                    open.partitions.len(),
                    &recorder.window,
                );
            }
            ("commit", response.error_code)
        };
        if code != 0 {
            pending.send_at_ns = Some(self.retry_at_ns(what, code, now_ns, recorder)?);
            self.pending = Some(pending);
        }
        Ok(true)
    }

    /// Records the error of a request, and returns when to repeat it. Fails if the transaction cannot be committed.
    pub fn retry_at_ns(
        &mut self,
        what: &str,
        code: i16,
        now_ns: u64,
        recorder: &mut Recorder,
    ) -> io::Result<u64> {
        // Batches after a rejected one are out of sequence until that one has been retried.
        let follows_rejected = self.open.failing_since_ns.is_some()
            && code == ErrorCode::OutOfOrderSequenceNumber.code();
        let is_expected = follows_rejected || code == ErrorCode::ConcurrentTransactions.code();
        let since_ns = *self.open.failing_since_ns.get_or_insert(now_ns);
        let name = || format!("{what}: {}", error_code::name(code));
        if !(is_expected || error_code::is_retriable(code)) || now_ns > since_ns + self.timeout_ns {
            return Err(io::Error::other(format!("a transaction failed ({})", name())));
        }
        if !is_expected {
            recorder.record_error(name());
        } else if recorder.window.contains(&now_ns) {
            recorder.transactions.retries += 1;
        }
        Ok(now_ns + RETRY_BACKOFF_NS)
    }
}

fn init(
    transactional_id: &str,
    target: &Target,
) -> Result<(TransactionalProducerId, BlockingClient), RequestError> {
    let address = target.connect()?.find_transaction_coordinator(transactional_id)?.address;
    let mut client = BlockingClient::connect(&address, &wire::settings(REQUEST_TIMEOUT))?;
    Ok((client.init_transactions(transactional_id, TRANSACTION_TIMEOUT)?, client))
}
