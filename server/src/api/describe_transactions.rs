//! DescribeTransactions, version 0.
//!
//! Describes the transactional ids that this broker coordinates (KIP-664). While markers are being sent again, the partitions are those
//! that still need one.

use std::collections::BTreeSet;

use millrace_coordinators::transaction::call::DescribeTransaction;
use millrace_formats::codec::Str;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::fanout::try_call_transaction;
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_transactions::{
    DescribeTransactionsResponseTopic, DescribeTransactionsResponseTransaction,
};
use crate::protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::new();
    // An id that is named again is described once, so that a small request cannot cause a huge response.
    let mut seen = BTreeSet::new();
    for id in request.transactional_ids.iter().filter(|id| seen.insert(id.as_str())) {
        let described = describe(broker, context, id).await;
        transaction_states.push(described.unwrap_or_else(|error| {
            DescribeTransactionsResponseTransaction {
                error_code: error.code(),
                transactional_id: id.clone(),
                ..DescribeTransactionsResponseTransaction::default()
            }
        }));
    }
    DescribeTransactionsResponse { transaction_states, ..DescribeTransactionsResponse::default() }
}

async fn describe(
    broker: &Broker,
    context: &RequestContext,
    id: &Str,
) -> Result<DescribeTransactionsResponseTransaction, ErrorCode> {
    broker.authorize(context, Operation::Describe, Resource::TransactionalId(id))?;
    let call = DescribeTransaction(id.as_str().into());
    let transaction = try_call_transaction(&broker.client, id, call).await?;
    let visible = transaction.partitions.into_iter().filter(|(topic, _)| {
        broker.is_authorized(context, Operation::Describe, Resource::Topic(topic))
    });
    let topics = visible.map(|(topic, partitions)| DescribeTransactionsResponseTopic {
        topic: topic.to_string().into(),
        partitions: partitions.into_iter().collect(),
    });
    Ok(DescribeTransactionsResponseTransaction {
        error_code: ErrorCode::None.code(),
        transactional_id: id.clone(),
        transaction_state: Str::from_static(transaction.state.name()),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: transaction.start_ms,
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        topics: topics.collect(),
    })
}
