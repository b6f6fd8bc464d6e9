//! Clients that run random transactions and record a [`History`] of them, against real or simulated brokers.
//!
//! [Workers](worker::TransactionWorker) write to an input topic and poll, or copy that topic to an output topic and commit their offsets.
//! Some transactions are aborted, and some producers become zombies. Finally, [everything is read](TransactionWorkload::read_all).

mod final_read;
pub mod worker;

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;

use crate::consumer::{ConsumerError, FetchedRecords};
use crate::history::{History, Operation, PartitionNumber, Step, Tick, Value};
use crate::partition::NamedPartition;
use crate::request_error::RequestError;
use crate::transaction_requests::TransactionProtocol;
use crate::transactions::producer::TransactionalProducer;
use crate::transactions::reads::FetchRange;
use crate::transactions::router::Router;
use crate::transactions::transport::Transport;

/// Why an operation has ended early.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    /// A request has failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// A broker has returned corrupt records.
    #[error(transparent)]
    Records(#[from] ConsumerError),
}

/// What the workers of a run share.
#[derive(Debug)]
pub struct TransactionWorkload {
    /// Those of the input topic, and then as many of the output topic.
    partitions: Vec<NamedPartition>,
    workers: usize,
    protocol: TransactionProtocol,
    transaction_timeout: Duration,
    clock: AtomicU64,
}

/// The result of a poll.
struct Polled {
    records: Vec<(i64, Value)>,
    /// The next offset to fetch.
    position: i64,
    last_stable_offset: i64,
    high_watermark: i64,
}

impl TransactionWorkload {
    /// The input and the output topic must be empty, and have `partitions` each. Every third worker is a copy loop.
    pub fn new(
        (topics, partitions): ([&str; 2], i32),
        workers: usize,
        protocol: TransactionProtocol,
        transaction_timeout: Duration,
    ) -> Self {
        let of_topic = |topic| (0..partitions).map(move |index| NamedPartition::new(topic, index));
        let partitions = topics.into_iter().flat_map(of_topic).collect();
        Self { partitions, workers, protocol, transaction_timeout, clock: AtomicU64::new(1) }
    }

    /// An upper bound of the number of records and polls so far.
    pub fn ticks(&self) -> Tick {
        self.clock.load(Ordering::SeqCst)
    }

    /// Returns a number that is greater than all earlier ones. Values and processes are such numbers, too.
    fn tick(&self) -> Tick {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    fn inputs(&self) -> &[NamedPartition] {
        &self.partitions[..self.partitions.len() / 2]
    }

    fn transactional_id(&self, worker: usize) -> String {
        format!("{}-worker-{worker}", self.partitions[0].topic)
    }

    /// The group of a worker, if it is a copy loop.
    pub fn group(&self, worker: usize) -> Option<String> {
        (worker % 3 == 2).then(|| self.transactional_id(worker))
    }

    /// The groups of the copy loops.
    pub fn groups(&self) -> impl Iterator<Item = String> {
        (0..self.workers).filter_map(|worker| self.group(worker))
    }

    async fn start_producer<T: Transport>(
        &self,
        router: &mut Router<T>,
        worker: usize,
    ) -> Result<TransactionalProducer, RequestError> {
        let id = self.transactional_id(worker);
        TransactionalProducer::start(router, &id, self.protocol, self.transaction_timeout).await
    }

    /// Ends the transactions that the workers have left open. Fails if a coordinator cannot complete one.
    pub async fn fence_workers<T: Transport>(
        &self,
        router: &mut Router<T>,
    ) -> Result<(), RequestError> {
        for worker in 0..self.workers {
            self.start_producer(router, worker).await?;
        }
        Ok(())
    }

    /// The stable offset of a group in each input partition.
    async fn group_offsets<T: Transport>(
        &self,
        router: &mut Router<T>,
        group: &str,
    ) -> Result<Vec<i64>, RequestError> {
        let token = (&self.partitions[self.inputs().len()], self.tick() as i64);
        let offsets = router.stable_offsets(group, self.inputs(), token).await?;
        Ok(self.inputs().iter().map(|input| offsets.get(input).copied().unwrap_or(0)).collect())
    }

    /// Fetches committed records, and adds the step to `operation`.
    async fn poll<T: Transport>(
        &self,
        router: &mut Router<T>,
        (partition, range): (PartitionNumber, FetchRange),
        operation: &mut Operation,
    ) -> Result<Polled, WorkloadError> {
        let name = &self.partitions[partition];
        let part = router.fetch_committed(name, range).await?;
        let (last_stable_offset, high_watermark) = (part.last_stable_offset, part.high_watermark);
        let mut fetched = FetchedRecords {
            partition: name.clone(),
            position: range.offset,
            bytes: part.records.unwrap_or_default().into_bytes(),
            aborted: part.aborted_transactions.unwrap_or_default(),
        };
        let mut records = Vec::new();
        fetched.read(|record| {
            records.push((record.offset, decode_value(record.content.value.unwrap_or_default())));
            ControlFlow::Continue(())
        })?;
        if !records.is_empty() {
            operation.steps.push(Step::Poll {
                partition,
                records: records.clone(),
                at: self.tick(),
            });
        }
        Ok(Polled { records, position: fetched.position, last_stable_offset, high_watermark })
    }

    /// The history of these operations.
    pub fn history(&self, operations: Vec<Operation>) -> History {
        History { partitions: self.partitions.clone(), operations }
    }
}

/// The value in decimal, repeated to get records of different sizes.
fn encode_value(value: Value) -> Bytes {
    format!("{value} ").repeat(1 + (value % 16) as usize).into()
}

/// Returns 0, which is never sent, for anything that [`encode_value`] does not produce.
fn decode_value(bytes: &[u8]) -> Value {
    let first = str::from_utf8(bytes).ok().and_then(|text| text.split(' ').next()?.parse().ok());
    first.filter(|value| encode_value(*value) == bytes).unwrap_or(0)
}
