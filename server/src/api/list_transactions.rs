//! ListTransactions, versions 0 to 2.
//!
//! Lists the transactional ids that this broker coordinates and that the client may describe (KIP-664).

use std::sync::Arc;

use millrace_coordinators::transaction::TransactionState;
use millrace_coordinators::transaction::call::ListTransactions;
use millrace_engine::shard::call::CoordinatorError;
use millrace_formats::codec::Str;
use millrace_formats::types::TopicPartition;
use millrace_metadata::controller::topic_name::TRANSACTION_STATE;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::patterns;
use crate::protocol::ErrorCode;
use crate::protocol::messages::list_transactions::ListTransactionsResponseTransaction;
use crate::protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};

/// States that a client can ask for, although no transactional id is ever seen in them.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

fn state_named(name: &str) -> Option<TransactionState> {
    TransactionState::ALL.into_iter().find(|state| state.name() == name)
}

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let mut response = ListTransactionsResponse::default();
    match list(broker, context, &request).await {
        Ok(listed) => {
            let is_unknown =
                |name: &Str| state_named(name).is_none() && !TRANSIENT_STATES.contains(&&**name);
            response.transaction_states = listed;
            response.unknown_state_filters =
                request.state_filters.into_iter().filter(is_unknown).collect();
        }
        Err(error) => response.error_code = error.code(),
    }
    response
}

async fn list(
    broker: &Broker,
    context: &RequestContext,
    request: &ListTransactionsRequest,
) -> Result<Vec<ListTransactionsResponseTransaction>, ErrorCode> {
    let env = broker.client.env();
    // The client tries again if the helper thread cannot run.
    let try_again = |_| ErrorCode::CoordinatorLoadInProgress;
    let pattern = match request.transactional_id_pattern.as_deref() {
        None | Some("") => None,
        Some(expression) => {
            let compiled = patterns::compile(env, expression.to_owned()).await;
            Some(compiled.map_err(try_again)?.map_err(|_| ErrorCode::InvalidRegularExpression)?)
        }
    };
    let (states, producer_ids) = (&request.state_filters, &request.producer_id_filters);
    let filter = ListTransactions {
        states: (!states.is_empty())
            .then(|| states.iter().filter_map(|it| state_named(it)).collect()),
        producer_ids: (!producer_ids.is_empty())
            .then(|| Arc::new(producer_ids.iter().copied().collect())),
        older_than_ms: Some(request.duration_filter).filter(|age_ms| *age_ms >= 0),
    };
    let image = broker.image();
    let Some(topic) = image.topics.by_name(TRANSACTION_STATE) else { return Ok(Vec::new()) };
    let mut listed = Vec::new();
    for (partition, _) in (0..).zip(0..topic.partitions.len()) {
        let partition = TopicPartition { topic_id: topic.id, partition };
        let found = match broker.client.call_transaction(partition, filter.clone()).await {
            Err(CoordinatorError::NotCoordinator) => continue,
            found => found.map_err(|error| error.error_code())?,
        };
        listed.extend(found.into_iter().filter(|it| {
            let id = Resource::TransactionalId(&it.transactional_id);
            broker.is_authorized(context, Operation::Describe, id)
        }));
    }
    if let Some(pattern) = pattern {
        let ids = listed.iter().map(|it| &*it.transactional_id);
        let matching = patterns::matching(env, &pattern, ids).await.map_err(try_again)?;
        listed.retain(|it| matching.contains(&*it.transactional_id));
    }
    let entries = listed.into_iter().map(|it| ListTransactionsResponseTransaction {
        transactional_id: it.transactional_id.to_string().into(),
        producer_id: it.producer_id,
        transaction_state: Str::from_static(it.state.name()),
    });
    Ok(entries.collect())
}
