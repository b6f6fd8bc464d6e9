//! EndTxn, API key 26. Versions 0 to 5, flexible from 3.
//!
//! - 4: `TRANSACTION_ABORTABLE`.
//! - 5: every transaction bumps the producer epoch, which the response returns (KIP-890).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Commits or aborts a transaction.
    pub struct EndTxnRequest(0..=5, flexible 3..) {
        transactional_id: Str,
        producer_id: i64,
        producer_epoch: i16,
        committed: bool,
    }

    /// The result for the whole group.
    pub struct EndTxnResponse(0..=5, flexible 3..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        producer_id: i64 [5..] = -1,
        producer_epoch: i16 [5..] = -1,
    }
}
