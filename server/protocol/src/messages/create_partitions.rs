//! CreatePartitions, API key 37. Versions 0 to 3, flexible from 2.
//!
//! - 3: `THROTTLING_QUOTA_EXCEEDED` (KIP-599).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Adds partitions to topics.
    pub struct CreatePartitionsRequest(0..=3, flexible 2..) {
        topics: Vec<CreatePartitionsRequestTopic>,
        timeout_ms: i32,
        validate_only: bool,
    }

    /// An element of [`CreatePartitionsRequest::topics`].
    pub struct CreatePartitionsRequestTopic {
        name: Str,
        count: i32,
        assignments: Option<Vec<CreatePartitionsRequestAssignment>> [.., null ..],
    }

    /// An element of [`CreatePartitionsRequestTopic::assignments`].
    pub struct CreatePartitionsRequestAssignment {
        broker_ids: Vec<i32>,
    }

    /// The result for each topic.
    pub struct CreatePartitionsResponse(0..=3, flexible 2..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        results: Vec<CreatePartitionsResponseTopic>,
    }

    /// An element of [`CreatePartitionsResponse::results`].
    pub struct CreatePartitionsResponseTopic {
        name: Str,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
