//! FindCoordinator, API key 10. Versions 0 to 6, flexible from 3.
//!
//! - 1: key type.
//! - 4: several keys per request (KIP-699).
//! - 5: `TRANSACTION_ABORTABLE`.
//! - 6: share groups (KIP-932).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Looks up the broker that coordinates a group, a transactional id or a share partition.
    pub struct FindCoordinatorRequest(0..=6, flexible 3..) {
        key: Str [..=3],
        /// 0 group, 1 transactional id, 2 share partition.
        key_type: i8 [1..],
        coordinator_keys: Vec<Str> [4..],
    }

    /// The broker that coordinates each key.
    pub struct FindCoordinatorResponse(0..=6, flexible 3..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32 [1..],
        error_code: i16 [..=3],
        error_message: Option<Str> [1..=3, null 1..=3],
        node_id: i32 [..=3],
        host: Str [..=3],
        port: i32 [..=3],
        coordinators: Vec<FindCoordinatorResponseCoordinator> [4..],
    }

    /// An element of [`FindCoordinatorResponse::coordinators`].
    pub struct FindCoordinatorResponseCoordinator {
        key: Str,
        node_id: i32,
        host: Str,
        port: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
