//! ShareGroupHeartbeat, API key 76. Version 1, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;

use super::consumer_group_heartbeat::ConsumerGroupHeartbeatResponseAssignment;

message! {
    /// Joins, keeps alive and leaves a share group (KIP-932).
    pub struct ShareGroupHeartbeatRequest(1..=1, flexible 0..) {
        group_id: Str,
        member_id: Str,
        member_epoch: i32,
        rack_id: Option<Str> [.., null ..],
        subscribed_topic_names: Option<Vec<Str>> [.., null ..],
    }

    /// The epoch of the member, and its assignment if that has changed.
    pub struct ShareGroupHeartbeatResponse(1..=1, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        member_id: Option<Str> [.., null ..],
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        assignment: Option<ConsumerGroupHeartbeatResponseAssignment> [.., null ..],
    }
}
