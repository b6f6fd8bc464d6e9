//! MillraceQuorum, API key 19000. Version 0, flexible. Kafka does not have it: millrace's controllers send it to each other.

use bytes::Bytes;
use millrace_formats::message;

message! {
    /// A message to a controller.
    pub struct MillraceQuorumRequest(0..=0, flexible 0..) {
        /// The message, in an internal format.
        payload: Bytes,
    }

    /// The controller's answer.
    pub struct MillraceQuorumResponse(0..=0, flexible 0..) {
        /// The answer, in an internal format. It is empty if the sender lacks the permission `CLUSTER_ACTION`.
        payload: Bytes,
    }
}
