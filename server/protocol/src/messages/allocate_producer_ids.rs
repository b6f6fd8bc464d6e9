//! AllocateProducerIds, API key 67. Version 0, flexible. Brokers send it to the controller.

use millrace_formats::message;

message! {
    /// Requests a block of producer ids (KIP-730).
    pub struct AllocateProducerIdsRequest(0..=0, flexible 0..) {
        broker_id: i32,
        broker_epoch: i64 = -1,
    }

    /// A block of producer ids that no other broker gets.
    pub struct AllocateProducerIdsResponse(0..=0, flexible 0..) {
        /// How long the broker was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        producer_id_start: i64,
        producer_id_len: i32,
    }
}
