//! AddOffsetsToTxn, versions 0 to 4.
//!
//! Adds the partition of `__consumer_offsets` that stores a group to a transaction of the classic protocol.

use millrace_coordinators::coordinator::ProducerIdAndEpoch;
use millrace_coordinators::transaction::call::AddPartitions;
use millrace_metadata::controller::topic_name::CONSUMER_OFFSETS;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext, auto_create};
use crate::error_mapping::fenced_before;
use crate::fanout::{coordinator_partition, try_call_transaction};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let error = add(broker, context, &request).await.err().unwrap_or(ErrorCode::None);
    let error_code = fenced_before(2, context.version(), error).code();
    AddOffsetsToTxnResponse { error_code, ..AddOffsetsToTxnResponse::default() }
}

async fn add(
    broker: &Broker,
    context: &RequestContext,
    request: &AddOffsetsToTxnRequest,
) -> Result<(), ErrorCode> {
    let id = &*request.transactional_id;
    broker.authorize(context, Operation::Write, Resource::TransactionalId(id))?;
    broker.authorize(context, Operation::Read, Resource::Group(&request.group_id))?;
    // Producers look for the coordinator of the group only afterwards.
    auto_create::create_if_missing(broker, context, CONSUMER_OFFSETS).await;
    let partition = coordinator_partition(&broker.client, &request.group_id)
        .ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let call = AddPartitions {
        transactional_id: id.into(),
        producer: ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch },
        partitions: vec![(CONSUMER_OFFSETS.into(), partition)],
        transaction_version: 0,
    };
    try_call_transaction(&broker.client, id, call).await
}
