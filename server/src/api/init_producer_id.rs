//! InitProducerId, versions 0 to 5.
//!
//! Assigns a producer id to an idempotent producer (KIP-98). The controller allocates producer ids in blocks of
//! 1,000. Each shard has its own block; ids left in it when the broker stops are never assigned.
//!
//! Not supported: transactions. Requests with a transactional id fail with `UNSUPPORTED_VERSION`.

use millrace_engine::io::Env;
use millrace_engine::metadata::controller::call::{AllocateProducerIds, ProducerIdBlock};
use millrace_engine::types::ProducerId;

use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::cluster::forwarding::Controllers;
use crate::protocol::ErrorCode;
use crate::protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};

const NO_PRODUCER_ID: i64 = -1;
const NO_PRODUCER_EPOCH: i16 = -1;

/// The producer ids that a shard can assign.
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

pub(super) async fn handle<E: Env>(
    broker: &Broker<E>,
    context: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    match init(broker, context, &request).await {
        Ok(producer_id) => {
            InitProducerIdResponse { producer_id, ..InitProducerIdResponse::default() }
        }
        Err(error) => InitProducerIdResponse {
            error_code: error.code(),
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            ..InitProducerIdResponse::default()
        },
    }
}

async fn init<E: Env>(
    broker: &Broker<E>,
    context: &RequestContext,
    request: &InitProducerIdRequest,
) -> Result<ProducerId, ErrorCode> {
    let has_id = request.producer_id != NO_PRODUCER_ID;
    let has_epoch = request.producer_epoch != NO_PRODUCER_EPOCH;
    if has_id != has_epoch {
        return Err(ErrorCode::InvalidRequest);
    }
    match &request.transactional_id {
        Some(id) if id.is_empty() => return Err(ErrorCode::InvalidRequest),
        Some(_) => return Err(ErrorCode::UnsupportedVersion),
        None => {}
    }
    // The permission to write to any topic is sufficient (KIP-679), but the error names the cluster.
    broker.authorize(context, Operation::IdempotentWrite, Resource::Cluster).or_else(|error| {
        broker.authorize(context, Operation::Write, Resource::AnyTopic).map_err(|_| error)
    })?;
    // Like in Kafka, a producer without a transactional id gets a new producer id even if it already has one.
    next_producer_id(broker).await
}

async fn next_producer_id<E: Env>(broker: &Broker<E>) -> Result<ProducerId, ErrorCode> {
    if let Some(id) = broker.producer_ids.borrow_mut().take() {
        return Ok(id);
    }
    let block = match &broker.controllers {
        Some(controllers) => allocate_in_cluster(broker, controllers).await?,
        None => allocate(broker).await?,
    };
    let mut ids = broker.producer_ids.borrow_mut();
    ids.refill(block);
    ids.take().ok_or(ErrorCode::UnknownServerError)
}

async fn allocate_in_cluster<E: Env>(
    broker: &Broker<E>,
    controllers: &Controllers<E>,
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

async fn allocate<E: Env>(broker: &Broker<E>) -> Result<ProducerIdBlock, ErrorCode> {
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
        Err(error) => Err(ErrorCode::from(&error)),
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
