//! InitializeShareGroupState, API key 83. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Sets the start offsets of share partitions. A group coordinator sends it to a share coordinator.
    pub struct InitializeShareGroupStateRequest(0..=0, flexible 0..) {
        group_id: Str,
        topics: Vec<InitializeShareGroupStateRequestTopic>,
    }

    /// An element of [`InitializeShareGroupStateRequest::topics`].
    pub struct InitializeShareGroupStateRequestTopic {
        topic_id: Uuid,
        partitions: Vec<InitializeShareGroupStateRequestPartition>,
    }

    /// An element of [`InitializeShareGroupStateRequestTopic::partitions`].
    pub struct InitializeShareGroupStateRequestPartition {
        partition: i32,
        state_epoch: i32,
        start_offset: i64,
    }

    /// The outcome for each partition.
    pub struct InitializeShareGroupStateResponse(0..=0, flexible 0..) {
        results: Vec<InitializeShareGroupStateResponseTopic>,
    }

    /// An element of [`InitializeShareGroupStateResponse::results`].
    pub struct InitializeShareGroupStateResponseTopic {
        topic_id: Uuid,
        partitions: Vec<InitializeShareGroupStateResponsePartition>,
    }

    /// An element of [`InitializeShareGroupStateResponseTopic::partitions`].
    pub struct InitializeShareGroupStateResponsePartition {
        partition: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
