//! AddOffsetsToTxn, API key 25. Versions 0 to 4, flexible from 3.
//!
//! - 4: `TRANSACTION_ABORTABLE` (KIP-890).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Adds a group's offsets to a transaction.
    pub struct AddOffsetsToTxnRequest(0..=4, flexible 3..) {
        transactional_id: Str,
        producer_id: i64,
        producer_epoch: i16,
        group_id: Str,
    }

    /// The result for each partition.
    pub struct AddOffsetsToTxnResponse(0..=4, flexible 3..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
    }
}
