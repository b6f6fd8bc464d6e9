//! DeleteShareGroupOffsets, API key 92. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Deletes the progress of an empty share group in some topics.
    pub struct DeleteShareGroupOffsetsRequest(0..=0, flexible 0..) {
        group_id: Str,
        topics: Vec<DeleteShareGroupOffsetsRequestTopic>,
    }

    /// An element of [`DeleteShareGroupOffsetsRequest::topics`].
    pub struct DeleteShareGroupOffsetsRequestTopic {
        topic_name: Str,
    }

    /// The outcome for each topic.
    pub struct DeleteShareGroupOffsetsResponse(0..=0, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        responses: Vec<DeleteShareGroupOffsetsResponseTopic>,
    }

    /// An element of [`DeleteShareGroupOffsetsResponse::responses`].
    pub struct DeleteShareGroupOffsetsResponseTopic {
        topic_name: Str,
        topic_id: Uuid,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
