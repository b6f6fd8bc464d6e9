//! BrokerHeartbeat, API key 63. Versions 0 to 2, flexible. Brokers send it to the controller.
//!
//! - 1: offline log directories (KIP-858).
//! - 2: cordoned log directories (KIP-1066).

use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Keeps the session of a broker alive, and requests changes of its state (KIP-631).
    pub struct BrokerHeartbeatRequest(0..=2, flexible 0..) {
        broker_id: i32,
        broker_epoch: i64 = -1,
        /// The offset of the last metadata record that the broker has applied.
        current_metadata_offset: i64,
        want_fence: bool,
        want_shut_down: bool,
        offline_log_dirs: Vec<Uuid> [1.., tag 0],
        /// Null before the broker has read its log directories.
        cordoned_log_dirs: Option<Vec<Uuid>> [2.., null 2.., tag 1] = None,
    }

    /// The state of the broker, as the controller sees it.
    pub struct BrokerHeartbeatResponse(0..=2, flexible 0..) {
        /// How long the broker was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        /// Whether the broker has applied its own registration.
        is_caught_up: bool,
        is_fenced: bool = true,
        /// Whether the broker leads no partitions any more, after it has requested to shut down.
        should_shut_down: bool,
    }
}
