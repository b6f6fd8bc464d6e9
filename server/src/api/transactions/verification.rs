//! Makes sure that the coordinator of a transaction knows a partition before the transaction writes to it (KIP-890).
//!
//! In the classic protocol the producer has added the partition, and the broker only verifies that. In transaction version 2 the broker adds
//! it. Only the first write of a transaction to a partition needs the coordinator, which may be on another broker.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_coordinators::coordinator::{NamedPartition, ProducerIdAndEpoch};
use millrace_engine::partition::producers::TransactionalWrite;
use millrace_engine::shard::call::BeginVerification;
use millrace_formats::types::{TopicPartition, Verification};

use super::by_topic;
use crate::api::Broker;
use crate::api::add_partitions_to_txn::add_partitions;
use crate::cluster::request_queue::BatchedRequest;
use crate::error_mapping::ToErrorCode;
use crate::fanout::{self, Scatter};
use crate::protocol::ErrorCode;
use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequestTopic, AddPartitionsToTxnRequestTransaction,
    AddPartitionsToTxnResponseTopic,
};
use crate::protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

/// What the version of a request says about its producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionProtocol {
    /// It adds partitions itself.
    Classic,
    /// The same, and it knows `TRANSACTION_ABORTABLE`.
    Abortable,
    /// Transaction version 2: writing to a partition adds it.
    AddsPartitions,
}

impl TransactionProtocol {
    /// The protocol of a request whose API has `TRANSACTION_ABORTABLE` from version `abortable`, and adds partitions in later versions.
    pub fn of(version: i16, abortable: i16) -> Self {
        match version.cmp(&abortable) {
            std::cmp::Ordering::Less => Self::Classic,
            std::cmp::Ordering::Equal => Self::Abortable,
            std::cmp::Ordering::Greater => Self::AddsPartitions,
        }
    }
}

/// The transaction that a request writes in.
#[derive(Debug)]
pub struct Transaction {
    pub id: Arc<str>,
    pub producer: ProducerIdAndEpoch,
    pub protocol: TransactionProtocol,
}

impl Transaction {
    fn adds_partitions(&self) -> bool {
        self.protocol == TransactionProtocol::AddsPartitions
    }

    /// Converts an error of the coordinator to one that the producer expects from a partition.
    fn error_for_producer(&self, error: ErrorCode) -> ErrorCode {
        match error {
            ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
            ErrorCode::TransactionAbortable if self.protocol == TransactionProtocol::Classic => {
                ErrorCode::InvalidTxnState
            }
            error => error,
        }
    }
}

/// Verifies writes to partitions that this broker leads, given the first sequence of each. Returns what each write has to present to its
/// partition, in order. `NETWORK_EXCEPTION` means that the coordinator has not answered.
pub async fn verify(
    broker: &Broker,
    transaction: &Transaction,
    writes: &[(TopicPartition, i32)],
) -> Vec<Result<Verification, ErrorCode>> {
    let config = broker.current_config().verification;
    if !config.is_enabled && !transaction.adds_partitions() {
        return vec![Ok(Verification::Disabled); writes.len()];
    }
    let env = broker.client.env();
    let deadline = env.now().plus_ms(config.retry_ms_max);
    loop {
        let results = attempt(broker, transaction, writes).await;
        // The previous transaction is being completed, which takes less time than the backoff of a producer.
        let is_early = results.contains(&Err(ErrorCode::ConcurrentTransactions));
        if !is_early || !transaction.adds_partitions() || env.now() >= deadline {
            return results;
        }
        env.sleep_until(env.now().plus_ms(config.retry_backoff_ms)).await;
    }
}

async fn attempt(
    broker: &Broker,
    transaction: &Transaction,
    writes: &[(TopicPartition, i32)],
) -> Vec<Result<Verification, ErrorCode>> {
    let ProducerIdAndEpoch { id: producer_id, epoch } = transaction.producer;
    let adds_partition = transaction.adds_partitions();
    let queries = writes.iter().map(|&(partition, sequence)| {
        let write = TransactionalWrite { producer_id, epoch, sequence, adds_partition };
        (partition, (partition, write))
    });
    let begun = Scatter::begin(&broker.client, queries, BeginVerification).gather().await;
    let mut results: Vec<_> =
        begun.into_iter().map(|result| result.map_err(|error| error.error_code())).collect();
    let image = broker.image();
    let (mut guarded, mut partitions) = (Vec::new(), Vec::new());
    for (result, (partition, _)) in results.iter_mut().zip(writes) {
        match (*result, image.topics.by_id(partition.topic_id)) {
            (Ok(Verification::Guard { .. }), Some(topic)) => {
                partitions.push((Arc::clone(&topic.name), partition.partition));
                guarded.push(result);
            }
            (Ok(Verification::Guard { .. }), None) => {
                *result = Err(ErrorCode::UnknownTopicOrPartition);
            }
            _ => {}
        }
    }
    if !partitions.is_empty() {
        let (count, started) = (partitions.len(), broker.client.env().now());
        let answer = ask_coordinator(broker, transaction, &partitions).await;
        let errors = answer.unwrap_or_else(|error| vec![error; count]);
        let failures = errors.iter().filter(|error| !error.is_none()).count();
        let elapsed_ns = broker.client.env().now().0.saturating_sub(started.0);
        broker.metrics.count_verification(failures, elapsed_ns);
        for (result, error) in guarded.into_iter().zip(errors) {
            if !error.is_none() {
                *result = Err(transaction.error_for_producer(error));
            }
        }
    }
    results
}

/// Returns an error code for each partition, or one for all.
async fn ask_coordinator(
    broker: &Broker,
    transaction: &Transaction,
    partitions: &[NamedPartition],
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let log = fanout::transaction_partition(&broker.client, &transaction.id);
    let leader = log.and_then(|log| Some(broker.image().topics.partition(log)?.leader));
    let leader = leader.filter(|leader| *leader >= 0).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let topic = |name, partitions| AddPartitionsToTxnRequestTopic { name, partitions };
    let item = AddPartitionsToTxnRequestTransaction {
        transactional_id: (*transaction.id).into(),
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        verify_only: !transaction.adds_partitions(),
        topics: by_topic(partitions, topic),
    };
    let topics = if leader == broker.node_id() {
        add_partitions(broker, &item).await.topic_results
    } else {
        let queues = &broker.transaction_requests.verifications;
        let topics = queues.send(&broker.client, &broker.config, leader, item).await;
        topics.ok_or(ErrorCode::NetworkException)?
    };
    let codes = topics.iter().flat_map(|topic| {
        let results = topic.results_by_partition.iter();
        results.map(|it| ((topic.name.as_str(), it.partition_index), it.partition_error_code))
    });
    let codes: BTreeMap<_, _> = codes.collect();
    let error = |(name, index): &NamedPartition| match codes.get(&(&**name, *index)) {
        None => ErrorCode::NetworkException,
        Some(code) => match ErrorCode::from_code(*code) {
            // The metadata of the coordinator lack another partition of the request, so it has added none.
            Some(ErrorCode::OperationNotAttempted) => ErrorCode::CoordinatorNotAvailable,
            code => code.unwrap_or(ErrorCode::UnknownServerError),
        },
    };
    Ok(partitions.iter().map(error).collect())
}

impl BatchedRequest for AddPartitionsToTxnRequest {
    type Item = AddPartitionsToTxnRequestTransaction;
    type ItemResult = Vec<AddPartitionsToTxnResponseTopic>;
    type Key = String;

    fn key(item: &Self::Item) -> String {
        item.transactional_id.to_string()
    }

    fn with_items(transactions: Vec<Self::Item>) -> Self {
        Self { transactions, ..Self::default() }
    }

    fn results(
        response: AddPartitionsToTxnResponse,
    ) -> Result<Vec<(String, Self::ItemResult)>, String> {
        let error = ErrorCode::from_code(response.error_code);
        if error != Some(ErrorCode::None) {
            return Err(error.unwrap_or(ErrorCode::UnknownServerError).name().to_owned());
        }
        let results = response.results_by_transaction.into_iter();
        Ok(results.map(|it| (it.transactional_id.to_string(), it.topic_results)).collect())
    }
}
