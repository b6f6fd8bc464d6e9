//! Allocates blocks of producer ids.

use super::call::{AllocateProducerIds, ProducerIdBlock};
use super::cluster::current_broker;
use super::error::ControllerError;
use super::write_batch::WriteBatch;
use crate::record;

/// The number of ids in a block, as in Kafka.
const BLOCK_LEN: i32 = 1_000;

pub(super) fn allocate(
    batch: &mut WriteBatch,
    &AllocateProducerIds { broker_id, broker_epoch }: &AllocateProducerIds,
) -> Result<ProducerIdBlock, ControllerError> {
    current_broker(batch.image(), broker_id, broker_epoch)?;
    let first = batch.image().next_producer_id;
    let next_producer_id = first.saturating_add(i64::from(BLOCK_LEN));
    batch.push(vec![record::ProducerIds { broker_id, broker_epoch, next_producer_id }.into()])?;
    Ok(ProducerIdBlock { first, len: BLOCK_LEN })
}
