//! AddRaftVoter, API key 80. Versions 0 to 1, flexible.
//!
//! - 1: the response can be sent before the change is committed (KIP-1186).

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Makes an observer of the metadata log a voter (KIP-853).
    pub struct AddRaftVoterRequest(0..=1, flexible 0..) {
        cluster_id: Option<Str> [.., null ..],
        timeout_ms: i32,
        voter_id: i32,
        voter_directory_id: Uuid,
        listeners: Vec<AddRaftVoterRequestListener>,
        /// If false, the leader responds as soon as it has written the change.
        ack_when_committed: bool [1..] = true,
    }

    /// An element of [`AddRaftVoterRequest::listeners`].
    pub struct AddRaftVoterRequestListener {
        name: Str,
        host: Str,
        port: u16,
    }

    /// Whether the voter was added.
    pub struct AddRaftVoterResponse(0..=1, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
