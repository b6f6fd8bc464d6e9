//! DeleteShareGroupState, API key 86. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Deletes the state of share partitions. A group coordinator sends it to a share coordinator.
    pub struct DeleteShareGroupStateRequest(0..=0, flexible 0..) {
        group_id: Str,
        topics: Vec<DeleteShareGroupStateRequestTopic>,
    }

    /// An element of [`DeleteShareGroupStateRequest::topics`].
    pub struct DeleteShareGroupStateRequestTopic {
        topic_id: Uuid,
        partitions: Vec<DeleteShareGroupStateRequestPartition>,
    }

    /// An element of [`DeleteShareGroupStateRequestTopic::partitions`].
    pub struct DeleteShareGroupStateRequestPartition {
        partition: i32,
    }

    /// The outcome for each partition.
    pub struct DeleteShareGroupStateResponse(0..=0, flexible 0..) {
        results: Vec<DeleteShareGroupStateResponseTopic>,
    }

    /// An element of [`DeleteShareGroupStateResponse::results`].
    pub struct DeleteShareGroupStateResponseTopic {
        topic_id: Uuid,
        partitions: Vec<DeleteShareGroupStateResponsePartition>,
    }

    /// An element of [`DeleteShareGroupStateResponseTopic::partitions`].
    pub struct DeleteShareGroupStateResponsePartition {
        partition: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
