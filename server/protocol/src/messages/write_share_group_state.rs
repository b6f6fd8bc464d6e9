//! WriteShareGroupState, API key 85. Versions 0 to 1, flexible.
//!
//! - 1: the number of finished records (KIP-1226).

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

use super::read_share_group_state::ReadShareGroupStateResponseStateBatch;

message! {
    /// Adds to the state of share partitions. Their leader sends it to a share coordinator.
    pub struct WriteShareGroupStateRequest(0..=1, flexible 0..) {
        group_id: Str,
        topics: Vec<WriteShareGroupStateRequestTopic>,
    }

    /// An element of [`WriteShareGroupStateRequest::topics`].
    pub struct WriteShareGroupStateRequestTopic {
        topic_id: Uuid,
        partitions: Vec<WriteShareGroupStateRequestPartition>,
    }

    /// An element of [`WriteShareGroupStateRequestTopic::partitions`].
    pub struct WriteShareGroupStateRequestPartition {
        partition: i32,
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        /// The number of finished records from the start offset on; -1 if unknown.
        delivery_complete_count: i32 [1..] = -1,
        state_batches: Vec<ReadShareGroupStateResponseStateBatch>,
    }

    /// The outcome for each partition.
    pub struct WriteShareGroupStateResponse(0..=1, flexible 0..) {
        results: Vec<WriteShareGroupStateResponseTopic>,
    }

    /// An element of [`WriteShareGroupStateResponse::results`].
    pub struct WriteShareGroupStateResponseTopic {
        topic_id: Uuid,
        partitions: Vec<WriteShareGroupStateResponsePartition>,
    }

    /// An element of [`WriteShareGroupStateResponseTopic::partitions`].
    pub struct WriteShareGroupStateResponsePartition {
        partition: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
