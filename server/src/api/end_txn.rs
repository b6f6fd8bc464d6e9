//! EndTxn, versions 0 to 5.
//!
//! The response is sent when the outcome is committed, and the markers are written afterwards. From version 5 on, the end of a
//! transaction is also that of the producer's epoch (KIP-890).

use std::rc::Rc;

use millrace_coordinators::coordinator::ProducerIdAndEpoch;
use millrace_coordinators::transaction::call::EndTransaction;

use super::authorization::{Operation, Resource};
use super::init_producer_id::call_with_producer_id;
use super::{Broker, RequestContext};
use crate::error_mapping::fenced_before;
use crate::protocol::ErrorCode;
use crate::protocol::messages::{EndTxnRequest, EndTxnResponse};

pub(super) async fn handle(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: EndTxnRequest,
) -> EndTxnResponse {
    match end(broker, context, &request).await {
        Ok(next) => EndTxnResponse {
            producer_id: next.id,
            producer_epoch: next.epoch,
            ..Default::default()
        },
        Err(error) => EndTxnResponse {
            error_code: fenced_before(2, context.version(), error).code(),
            ..EndTxnResponse::default()
        },
    }
}

async fn end(
    broker: &Rc<Broker>,
    context: &RequestContext,
    request: &EndTxnRequest,
) -> Result<ProducerIdAndEpoch, ErrorCode> {
    let id = &*request.transactional_id;
    broker.authorize(context, Operation::Write, Resource::TransactionalId(id))?;
    let call = |new_producer_id| EndTransaction {
        transactional_id: id.into(),
        producer: ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch },
        commit: request.committed,
        transaction_version: if context.version() >= 5 { 2 } else { 0 },
        new_producer_id,
    };
    call_with_producer_id(broker, id, call).await
}
