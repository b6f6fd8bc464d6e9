//! The producers of one transactional id: one after the other, except for zombies.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_protocol::ErrorCode;

use super::{TransactionWorkload, WorkloadError, encode_value};
use crate::history::{Completion, Operation, PartitionNumber, Step, Value};
use crate::offsets::Offsets;
use crate::request_error::RequestError;
use crate::transactions::producer::{TransactionalProducer, Values};
use crate::transactions::reads::FetchRange;
use crate::transactions::router::Router;
use crate::transactions::transport::Transport;

/// Shares of the transactions.
const ABORT_PERCENT: u64 = 20;
const ZOMBIE_PERCENT: u64 = 8;
/// How often a copy loop reads its offsets again although it knows them.
const RELOAD_PERCENT: u64 = 15;
const STEPS_MAX: u64 = 4;
const RECORDS_PER_SEND_MAX: u64 = 5;
const POLL_BYTES_MAX: u64 = 16 << 10;
const COPY_WAIT_MS: i32 = 50;
/// The longest pause of a transaction before it ends, so that others overlap with it. Milliseconds.
const PAUSE_MS_MAX: u64 = 8;

/// Returns a random number below its argument.
pub type RandomBelow<'a> = Box<dyn FnMut(u64) -> u64 + 'a>;

/// How a transaction has ended without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionEnd {
    /// It has written records and was committed.
    Committed,
    /// It was aborted, or its producer has become a zombie.
    Abandoned,
    /// It has only read.
    Empty,
}

/// An instance of the producer, with its current transaction.
struct Instance {
    producer: TransactionalProducer,
    operation: Operation,
}

/// Runs transactions and records them.
pub struct TransactionWorker<'a, T> {
    workload: &'a TransactionWorkload,
    number: usize,
    router: Router<T>,
    random: RandomBelow<'a>,
    current: Option<Instance>,
    /// An instance that has stopped before its commit, and continues while its successor has an open transaction.
    zombie: Option<Instance>,
    /// The next offset to read in each partition.
    positions: Vec<i64>,
    /// Whether the positions of a copy loop are the offsets of its group.
    has_group_offsets: bool,
    operations: Vec<Operation>,
}

impl<'a, T: Transport> TransactionWorker<'a, T> {
    /// `number` is below the number of workers.
    pub fn new(
        workload: &'a TransactionWorkload,
        number: usize,
        router: Router<T>,
        random: RandomBelow<'a>,
    ) -> Self {
        Self {
            workload,
            number,
            router,
            random,
            current: None,
            zombie: None,
            positions: vec![0; workload.partitions.len()],
            has_group_offsets: false,
            operations: Vec::new(),
        }
    }

    /// Returns the operations. The transaction of a zombie stays open.
    pub fn finish(mut self) -> Vec<Operation> {
        self.operations.extend(self.zombie.map(|zombie| zombie.operation));
        self.operations
    }

    /// Runs one transaction. After an error, the next one starts a new producer.
    pub async fn run_transaction(&mut self) -> Result<TransactionEnd, WorkloadError> {
        self.run(ZOMBIE_PERCENT).await
    }

    /// Begins a last transaction and leaves it to its timeout. Returns the operations.
    pub async fn abandon(mut self) -> Vec<Operation> {
        // An error leaves it open, too.
        self.run(100).await.ok();
        self.finish()
    }

    async fn run(&mut self, zombie_percent: u64) -> Result<TransactionEnd, WorkloadError> {
        let mut instance = match self.current.take() {
            Some(instance) => instance,
            None => self.start_instance().await?,
        };
        let mut result = match instance.operation.group.clone() {
            Some(group) => self.copy(&mut instance, &group).await,
            None => self.send_and_poll(&mut instance).await,
        };
        self.resume_zombie().await;
        if result.is_ok() {
            let pause = Duration::from_millis((self.random)(PAUSE_MS_MAX));
            self.router.transport.sleep(pause).await;
            if self.chance(zombie_percent) && instance.operation.has_sent() {
                self.zombie = Some(instance);
                return Ok(TransactionEnd::Abandoned);
            }
            let ended = match self.chance(ABORT_PERCENT) {
                true => instance.producer.end(&mut self.router, false).await,
                false => self.commit(&mut instance).await,
            };
            result = ended.map_err(Into::into);
        }
        let next = Operation::new(instance.operation.process, instance.operation.group.clone());
        let operation = std::mem::replace(&mut instance.operation, next);
        let is_committed = operation.completion == Completion::Succeeded;
        self.has_group_offsets &= is_committed;
        let end = match operation.has_sent() {
            true if is_committed => TransactionEnd::Committed,
            true => TransactionEnd::Abandoned,
            false => TransactionEnd::Empty,
        };
        self.operations.extend((!operation.steps.is_empty()).then_some(operation));
        self.current = result.is_ok().then_some(instance);
        result.map(|()| end)
    }

    fn chance(&mut self, percent: u64) -> bool {
        (self.random)(100) < percent
    }

    async fn start_instance(&mut self) -> Result<Instance, RequestError> {
        let producer = self.workload.start_producer(&mut self.router, self.number).await?;
        let operation = Operation::new(self.workload.tick(), self.workload.group(self.number));
        self.has_group_offsets = false;
        if operation.group.is_none() {
            let positions = self.positions.iter().copied().enumerate();
            let seeks = positions.map(|(partition, offset)| Step::Seek { partition, offset });
            self.operations.push(Operation { steps: seeks.collect(), ..operation.clone() });
        }
        Ok(Instance { producer, operation })
    }

    /// Lets the zombie try to finish its transaction. Errors are expected, and the checker judges a success.
    async fn resume_zombie(&mut self) {
        let Some(mut zombie) = self.zombie.take() else { return };
        zombie.operation.is_zombie = true;
        let is_ready = match self.chance(50) {
            true => self.send_random(&mut zombie).await.is_ok(),
            false => true,
        };
        if is_ready {
            self.commit(&mut zombie).await.ok();
        }
        self.operations.push(zombie.operation);
    }

    async fn commit(&mut self, instance: &mut Instance) -> Result<(), RequestError> {
        instance.operation.commit_requested_at = Some(self.workload.tick());
        let uncertain_attempts = self.router.uncertain_attempts;
        let result = instance.producer.end(&mut self.router, true).await;
        let is_certain = self.router.uncertain_attempts == uncertain_attempts;
        instance.operation.completion = match result.as_ref().map_err(RequestError::code) {
            Ok(()) => Completion::Succeeded,
            Err(Some(
                ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidTxnState,
            )) if is_certain => Completion::Failed,
            Err(_) => Completion::Unknown,
        };
        result
    }

    async fn send_and_poll(&mut self, instance: &mut Instance) -> Result<(), WorkloadError> {
        for _ in 0..=(self.random)(STEPS_MAX) {
            if self.chance(60) {
                self.send_random(instance).await?;
            } else {
                let partition = (self.random)(self.positions.len() as u64) as usize;
                self.poll(instance, partition, 0).await?;
            }
        }
        Ok(())
    }

    /// Copies some records of an input partition, each to any output partition, and commits the offset after them.
    async fn copy(&mut self, instance: &mut Instance, group: &str) -> Result<(), WorkloadError> {
        if !self.has_group_offsets || self.chance(RELOAD_PERCENT) {
            let offsets = self.workload.group_offsets(&mut self.router, group).await?;
            let mut operation = Operation::new(instance.operation.process, Some(group.to_owned()));
            for (partition, offset) in offsets.into_iter().enumerate() {
                self.positions[partition] = offset;
                let fetch = Step::FetchOffset { partition, offset, is_final: false };
                operation.steps.extend([fetch, Step::Seek { partition, offset }]);
            }
            self.operations.push(Operation { completion: Completion::Succeeded, ..operation });
            self.has_group_offsets = true;
        }
        let inputs = self.workload.inputs().len();
        let partition = (self.random)(inputs as u64) as usize;
        let originals = self.poll(instance, partition, COPY_WAIT_MS).await?;
        if originals.is_empty() {
            return Ok(());
        }
        let output = |original| (inputs + (self.random)(inputs as u64) as usize, Some(original));
        let copies: Vec<_> = originals.into_iter().map(output).collect();
        self.send(instance, copies).await?;
        let offset = self.positions[partition];
        instance.operation.steps.push(Step::CommitOffset { partition, offset });
        let offsets = Offsets::from([(self.workload.partitions[partition].clone(), offset)]);
        Ok(instance.producer.send_offsets(&mut self.router, group, &offsets).await?)
    }

    async fn poll(
        &mut self,
        instance: &mut Instance,
        partition: PartitionNumber,
        wait_ms: i32,
    ) -> Result<Vec<Value>, WorkloadError> {
        let bytes_max = 1 + (self.random)(POLL_BYTES_MAX) as i32;
        let range = FetchRange { offset: self.positions[partition], bytes_max, wait_ms };
        let polled = self
            .workload
            .poll(&mut self.router, (partition, range), &mut instance.operation)
            .await?;
        self.positions[partition] = polled.position;
        Ok(polled.records.into_iter().map(|(_, value)| value).collect())
    }

    async fn send_random(&mut self, instance: &mut Instance) -> Result<(), RequestError> {
        let inputs = self.workload.inputs().len() as u64;
        let count = 1 + (self.random)(RECORDS_PER_SEND_MAX);
        let records = (0..count).map(|_| ((self.random)(inputs) as usize, None)).collect();
        self.send(instance, records).await
    }

    /// Sends a new value for each partition in `records`, which also has the values that they are copies of.
    async fn send(
        &mut self,
        instance: &mut Instance,
        records: Vec<(PartitionNumber, Option<Value>)>,
    ) -> Result<(), RequestError> {
        let names = &self.workload.partitions;
        let (mut values, mut sent) = (Values::new(), Vec::new());
        for (partition, copy_of) in records {
            let (value, batch) =
                (self.workload.tick(), values.entry(names[partition].clone()).or_default());
            sent.push((partition, value, batch.len() as i64, copy_of));
            batch.push(encode_value(value));
        }
        let mut bases = BTreeMap::new();
        let result = instance.producer.send(&mut self.router, &values, &mut bases).await;
        let steps = sent.into_iter().map(|(partition, value, delta, copy_of)| {
            let offset = bases.get(&names[partition]).map(|base| base.saturating_add(delta));
            Step::Send { partition, value, offset, copy_of }
        });
        instance.operation.steps.extend(steps);
        result
    }
}
