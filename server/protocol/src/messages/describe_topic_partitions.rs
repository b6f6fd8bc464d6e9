//! DescribeTopicPartitions, API key 75. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Describes topics and their partitions, with pagination (KIP-966).
    pub struct DescribeTopicPartitionsRequest(0..=0, flexible 0..) {
        topics: Vec<DescribeTopicPartitionsRequestTopic>,
        response_partition_limit: i32 = 2000,
        cursor: Option<DescribeTopicPartitionsRequestCursor> [.., null ..],
    }

    /// An element of [`DescribeTopicPartitionsRequest::topics`].
    pub struct DescribeTopicPartitionsRequestTopic {
        name: Str,
    }

    /// The value of [`DescribeTopicPartitionsRequest::cursor`].
    pub struct DescribeTopicPartitionsRequestCursor {
        topic_name: Str,
        partition_index: i32,
    }

    /// Topics with their partitions, and the cursor of the next page.
    pub struct DescribeTopicPartitionsResponse(0..=0, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        topics: Vec<DescribeTopicPartitionsResponseTopic>,
        next_cursor: Option<DescribeTopicPartitionsResponseNextCursor> [.., null ..],
    }

    /// An element of [`DescribeTopicPartitionsResponse::topics`].
    pub struct DescribeTopicPartitionsResponseTopic {
        error_code: i16,
        name: Option<Str> [.., null ..],
        topic_id: Uuid,
        is_internal: bool,
        partitions: Vec<DescribeTopicPartitionsResponsePartition>,
        /// A bit field with one bit per ACL operation; `i32::MIN` if not requested.
        topic_authorized_operations: i32 = i32::MIN,
    }

    /// An element of [`DescribeTopicPartitionsResponseTopic::partitions`].
    pub struct DescribeTopicPartitionsResponsePartition {
        error_code: i16,
        partition_index: i32,
        leader_id: i32,
        /// The leader epoch, -1 if unknown.
        leader_epoch: i32 = -1,
        replica_nodes: Vec<i32>,
        isr_nodes: Vec<i32>,
        eligible_leader_replicas: Option<Vec<i32>> [.., null ..],
        last_known_elr: Option<Vec<i32>> [.., null ..],
        offline_replicas: Vec<i32>,
    }

    /// The value of [`DescribeTopicPartitionsResponse::next_cursor`].
    pub struct DescribeTopicPartitionsResponseNextCursor {
        topic_name: Str,
        partition_index: i32,
    }
}
