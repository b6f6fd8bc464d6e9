//! InitProducerId, versions 0 to 5.
//!
//! Assigns a producer id to an idempotent producer (KIP-98). The controller allocates producer ids in blocks of
//! 1,000. Ids that are left when the broker stops are never assigned.
//!
//! A producer with a transactional id gets its producer id and epoch from the coordinator of that id.

use std::rc::Rc;

use millrace_base::typed_call::TypedCall;
use millrace_coordinators::coordinator::ProducerIdAndEpoch;
use millrace_coordinators::transaction::call::InitProducer;
use millrace_coordinators::transaction::{TransactionCall, TransactionError};
use millrace_engine::shard::call::AdmitProducer;
use millrace_formats::types::ProducerId;
use millrace_metadata::controller::call::{AllocateProducerIds, ProducerIdBlock};
use millrace_metadata::features::TRANSACTION_VERSION;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext, on_shard};
use crate::cluster::forwarding::Controllers;
use crate::error_mapping::{ToErrorCode, fenced_before};
use crate::fanout::{CONTROLLER_SHARD, call_transaction};
use crate::protocol::ErrorCode;
use crate::protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

const NO_PRODUCER_ID: i64 = -1;
const NO_PRODUCER_EPOCH: i16 = -1;

/// The producer ids that the broker can assign. Only shard 0 has some.
#[derive(Debug, Default)]
pub struct ProducerIds {
    next: ProducerId,
    remaining: i32,
}

impl ProducerIds {
    fn take(&mut self) -> Option<ProducerId> {
        if self.remaining <= 0 {
            return None;
        }
        let id = self.next;
        self.next += 1;
        self.remaining -= 1;
        Some(id)
    }

    /// Replaces the block. If two requests allocate blocks at the same time, the rest of the first one is lost.
    fn refill(&mut self, block: ProducerIdBlock) {
        *self = Self { next: block.first, remaining: block.len };
    }
}

pub(super) async fn handle(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    match init(broker, context, &request).await {
        Ok(ProducerIdAndEpoch { id: producer_id, epoch: producer_epoch }) => {
            InitProducerIdResponse {
                producer_id,
                producer_epoch,
                ..InitProducerIdResponse::default()
            }
        }
        Err(error) => InitProducerIdResponse {
            error_code: fenced_before(4, context.version(), error).code(),
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            ..InitProducerIdResponse::default()
        },
    }
}

async fn init(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: &InitProducerIdRequest,
) -> Result<ProducerIdAndEpoch, ErrorCode> {
    match &request.transactional_id {
        Some(id) => broker.authorize(context, Operation::Write, Resource::TransactionalId(id)),
        // The permission to write to any topic is sufficient (KIP-679), but the error names the cluster.
        None if broker.is_authorized(context, Operation::Write, Resource::AnyTopic) => Ok(()),
        None => broker.authorize(context, Operation::IdempotentWrite, Resource::Cluster),
    }?;
    let expected = match (request.producer_id, request.producer_epoch) {
        (NO_PRODUCER_ID, NO_PRODUCER_EPOCH) => None,
        (NO_PRODUCER_ID, _) | (_, NO_PRODUCER_EPOCH) => return Err(ErrorCode::InvalidRequest),
        (id, epoch) => Some(ProducerIdAndEpoch { id, epoch }),
    };
    let Some(id) = request.transactional_id.as_deref() else {
        if expected.is_none() && !broker.client.call(broker.client.shard(), AdmitProducer).await {
            // All clients retry this, because Kafka answers so while it has no ids.
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        // Like in Kafka, a producer without a transactional id gets a new producer id even if it already has one.
        return Ok(ProducerIdAndEpoch { id: next_producer_id(broker).await?, epoch: 0 });
    };
    super::update_features::store_if_implied(broker, TRANSACTION_VERSION).await;
    let call = |new_producer_id| InitProducer {
        transactional_id: id.into(),
        timeout_ms: request.transaction_timeout_ms,
        expected,
        new_producer_id,
    };
    call_with_producer_id(broker, id, call).await
}

/// Calls the coordinator of a transactional id, and once more with an unused producer id if it asks for one.
pub(super) async fn call_with_producer_id<C>(
    broker: &Rc<Broker>,
    transactional_id: &str,
    call: impl Fn(Option<ProducerId>) -> C,
) -> Result<ProducerIdAndEpoch, ErrorCode>
where
    C: TypedCall<TransactionCall, Reply = Result<ProducerIdAndEpoch, TransactionError>>,
{
    let mut reply = call_transaction(&broker.client, transactional_id, call(None)).await?;
    if reply == Err(TransactionError::NeedsProducerId) {
        let call = call(Some(next_producer_id(broker).await?));
        reply = call_transaction(&broker.client, transactional_id, call).await?;
    }
    reply.map_err(|error| error.error_code())
}

/// All shards use one block, because each allocation changes the metadata and needs the controllers.
async fn next_producer_id(broker: &Rc<Broker>) -> Result<ProducerId, ErrorCode> {
    on_shard(broker, CONTROLLER_SHARD, |first| async move { take_or_allocate(&first).await }).await
}

async fn take_or_allocate(broker: &Broker) -> Result<ProducerId, ErrorCode> {
    if let Some(id) = broker.producer_ids.borrow_mut().take() {
        return Ok(id);
    }
    let block = match broker.metadata_owner.forwards_to() {
        Some(controllers) => allocate_in_cluster(broker, controllers).await?,
        None => allocate(broker).await?,
    };
    let mut ids = broker.producer_ids.borrow_mut();
    ids.refill(block);
    ids.take().ok_or(ErrorCode::UnknownServerError)
}

async fn allocate_in_cluster(
    broker: &Broker,
    controllers: &Controllers,
) -> Result<ProducerIdBlock, ErrorCode> {
    match controllers.allocate_producer_ids(broker.client.broker_epoch()).await {
        Ok((first, len)) => Ok(ProducerIdBlock { first, len }),
        Err(error) => {
            tracing::error!(%error, "cannot allocate producer ids");
            // Clients retry after this error.
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
    }
}

async fn allocate(broker: &Broker) -> Result<ProducerIdBlock, ErrorCode> {
    let broker_id = broker.node_id();
    let image = broker.image();
    let registration = image.cluster.broker(broker_id).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let call = AllocateProducerIds { broker_id, broker_epoch: registration.epoch };
    match broker.client.call_controller(call).await {
        Ok(Ok(block)) => Ok(block),
        Ok(Err(error)) => {
            tracing::error!(%error, "cannot allocate producer ids");
            // Clients retry after this error.
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
        Err(error) => Err(error.error_code()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_producer_id_is_assigned_once() {
        let mut ids = ProducerIds::default();
        assert_eq!(ids.take(), None);
        ids.refill(ProducerIdBlock { first: 7, len: 2 });
        assert_eq!([ids.take(), ids.take(), ids.take()], [Some(7), Some(8), None]);
    }
}
