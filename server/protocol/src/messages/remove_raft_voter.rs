//! RemoveRaftVoter, API key 81. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Removes a voter of the metadata log (KIP-853).
    pub struct RemoveRaftVoterRequest(0..=0, flexible 0..) {
        cluster_id: Option<Str> [.., null ..],
        voter_id: i32,
        voter_directory_id: Uuid,
    }

    /// Whether the voter was removed.
    pub struct RemoveRaftVoterResponse(0..=0, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
