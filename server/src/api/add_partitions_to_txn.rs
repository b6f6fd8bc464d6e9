//! AddPartitionsToTxn, versions 0 to 5.
//!
//! Producers of the classic protocol send versions 0 to 3. From version 4 on, the leaders of partitions send it for several producers
//! at once: to add a partition on its first write, or only to verify that the producer has added it (KIP-890).

use std::sync::Arc;

use millrace_coordinators::coordinator::ProducerIdAndEpoch;
use millrace_coordinators::transaction::call::{AddPartitions, VerifyPartitions};
use millrace_io::join_all::join_all;
use millrace_metadata::controller::topic_name::is_internal;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::fenced_before;
use crate::fanout::try_call_transaction;
use crate::limits::CONCURRENT_TRANSACTION_CALLS_MAX;
use crate::protocol::ErrorCode;
use crate::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnRequestTransaction, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResponsePartition, AddPartitionsToTxnResponseTopic,
    AddPartitionsToTxnResponseTransaction,
};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if context.version() < 4 {
        response.results_by_topic_v3_and_below = add_for_client(broker, context, request).await;
        return response;
    }
    if let Err(error) = broker.authorize(context, Operation::ClusterAction, Resource::Cluster) {
        response.error_code = error.code();
        return response;
    }
    for transactions in request.transactions.chunks(CONCURRENT_TRANSACTION_CALLS_MAX) {
        let results = transactions.iter().map(|transaction| add_partitions(broker, transaction));
        response.results_by_transaction.extend(join_all(results).await);
    }
    response
}

/// Adds or verifies partitions for their leader, which has authorized the producer.
pub(super) async fn add_partitions(
    broker: &Broker,
    transaction: &AddPartitionsToTxnRequestTransaction,
) -> AddPartitionsToTxnResponseTransaction {
    let errors = add_or_verify(broker, transaction, 2, |_| Ok(())).await;
    AddPartitionsToTxnResponseTransaction {
        transactional_id: transaction.transactional_id.clone(),
        topic_results: by_topic(transaction, errors),
    }
}

async fn add_for_client(
    broker: &Broker,
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> Vec<AddPartitionsToTxnResponseTopic> {
    let transaction = AddPartitionsToTxnRequestTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    };
    let id = Resource::TransactionalId(&transaction.transactional_id);
    if let Err(error) = broker.authorize(context, Operation::Write, id) {
        return by_topic(&transaction, std::iter::repeat(error));
    }
    let authorize = |topic: &str| match is_internal(topic) {
        true => Err(ErrorCode::TopicAuthorizationFailed),
        false => broker.authorize(context, Operation::Write, Resource::Topic(topic)),
    };
    let errors = add_or_verify(broker, &transaction, 0, authorize).await;
    by_topic(
        &transaction,
        errors.into_iter().map(|error| fenced_before(2, context.version(), error)),
    )
}

/// Returns the result of each partition, in the order of the request. If one is refused, none is added.
async fn add_or_verify(
    broker: &Broker,
    transaction: &AddPartitionsToTxnRequestTransaction,
    transaction_version: i16,
    authorize: impl Fn(&str) -> Result<(), ErrorCode>,
) -> Vec<ErrorCode> {
    let image = broker.image();
    let (mut partitions, mut errors) = (Vec::new(), Vec::new());
    for topic in &transaction.topics {
        let known = authorize(&topic.name).map(|()| image.topics.by_name(&topic.name));
        for &index in &topic.partitions {
            errors.push(match known {
                Ok(Some(known)) if known.partition(index).is_some() => {
                    partitions.push((Arc::clone(&known.name), index));
                    ErrorCode::OperationNotAttempted
                }
                Ok(_) => ErrorCode::UnknownTopicOrPartition,
                Err(error) => error,
            });
        }
    }
    if partitions.len() < errors.len() {
        return errors;
    }
    let id = &*transaction.transactional_id;
    let transactional_id = Arc::from(id);
    let producer =
        ProducerIdAndEpoch { id: transaction.producer_id, epoch: transaction.producer_epoch };
    let result = if transaction.verify_only {
        let call = VerifyPartitions { transactional_id, producer, partitions };
        try_call_transaction(&broker.client, id, call).await
    } else {
        let call = AddPartitions { transactional_id, producer, partitions, transaction_version };
        try_call_transaction(&broker.client, id, call).await.map(|()| vec![true; errors.len()])
    };
    let code = |is_added| if is_added { ErrorCode::None } else { ErrorCode::TransactionAbortable };
    match result {
        Ok(added) => added.into_iter().map(code).collect(),
        Err(error) => vec![error; errors.len()],
    }
}

fn by_topic(
    transaction: &AddPartitionsToTxnRequestTransaction,
    errors: impl IntoIterator<Item = ErrorCode>,
) -> Vec<AddPartitionsToTxnResponseTopic> {
    let mut errors = errors.into_iter();
    let result = |(&partition_index, error): (_, ErrorCode)| AddPartitionsToTxnResponsePartition {
        partition_index,
        partition_error_code: error.code(),
    };
    let topics = transaction.topics.iter().map(|topic| AddPartitionsToTxnResponseTopic {
        name: topic.name.clone(),
        results_by_partition: topic.partitions.iter().zip(&mut errors).map(result).collect(),
    });
    topics.collect()
}
