//! ReadShareGroupState, API key 84. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Reads the state of share partitions, and fences their earlier leaders.
    pub struct ReadShareGroupStateRequest(0..=0, flexible 0..) {
        group_id: Str,
        topics: Vec<ReadShareGroupStateRequestTopic>,
    }

    /// An element of [`ReadShareGroupStateRequest::topics`].
    pub struct ReadShareGroupStateRequestTopic {
        topic_id: Uuid,
        partitions: Vec<ReadShareGroupStateRequestPartition>,
    }

    /// An element of [`ReadShareGroupStateRequestTopic::partitions`].
    pub struct ReadShareGroupStateRequestPartition {
        partition: i32,
        leader_epoch: i32,
    }

    /// The stored state of each partition.
    pub struct ReadShareGroupStateResponse(0..=0, flexible 0..) {
        results: Vec<ReadShareGroupStateResponseTopic>,
    }

    /// An element of [`ReadShareGroupStateResponse::results`].
    pub struct ReadShareGroupStateResponseTopic {
        topic_id: Uuid,
        partitions: Vec<ReadShareGroupStateResponsePartition>,
    }

    /// An element of [`ReadShareGroupStateResponseTopic::partitions`].
    pub struct ReadShareGroupStateResponsePartition {
        partition: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        state_epoch: i32,
        start_offset: i64,
        state_batches: Vec<ReadShareGroupStateResponseStateBatch>,
        /// An addition to Kafka's protocol: the epoch of the leader to whose log the offsets refer.
        log_epoch: i32 [0.., tag 10000] = -1,
    }

    /// An element of [`ReadShareGroupStateResponsePartition::state_batches`].
    pub struct ReadShareGroupStateResponseStateBatch {
        first_offset: i64,
        /// Inclusive.
        last_offset: i64,
        /// 0 available, 2 acknowledged, 3 archiving, 4 archived.
        delivery_state: i8,
        delivery_count: i16,
    }
}
