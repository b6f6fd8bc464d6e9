//! Hands out blocks of producer ids.

use millrace::protocol::ErrorCode;
use millrace::protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use millrace_engine::metadata::record;

use super::Controller;

/// The ids below belong to the idempotent producers of the simulation, which do not ask for theirs.
const PRODUCER_ID_MIN: i64 = 10_000;
const BLOCK_SIZE: i32 = 1_000;

impl Controller {
    pub(super) fn allocate_producer_ids(
        &mut self,
        request: &AllocateProducerIdsRequest,
    ) -> AllocateProducerIdsResponse {
        let &AllocateProducerIdsRequest { broker_id, broker_epoch } = request;
        if self.image().cluster.broker(broker_id).is_none_or(|it| it.epoch != broker_epoch) {
            let error_code = ErrorCode::StaleBrokerEpoch.code();
            return AllocateProducerIdsResponse { error_code, ..Default::default() };
        }
        let producer_id_start = self.image().next_producer_id.max(PRODUCER_ID_MIN);
        let next_producer_id = producer_id_start + i64::from(BLOCK_SIZE);
        self.commit(vec![record::ProducerIds { broker_id, broker_epoch, next_producer_id }.into()]);
        AllocateProducerIdsResponse {
            producer_id_start,
            producer_id_len: BLOCK_SIZE,
            ..Default::default()
        }
    }
}
