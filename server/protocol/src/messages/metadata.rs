//! Metadata, API key 3. Versions 0 to 13, flexible from 9.
//!
//! - 0: an empty array requests all topics; from version 1, null does.
//! - 1: rack, controller, internal topics.
//! - 2: cluster id.
//! - 4: whether the request may create topics.
//! - 5: offline replicas.
//! - 7: leader epoch.
//! - 8: authorized operations; those of the cluster were removed in version 11 (KIP-700).
//! - 10: topic ids in the response.
//! - 12: topics by id.
//! - 13: top-level error code (KIP-1102).

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Requests the brokers of the cluster, and topics with their partitions.
    pub struct MetadataRequest(0..=13, flexible 9..) {
        topics: Option<Vec<MetadataRequestTopic>> [.., null 1..],
        allow_auto_topic_creation: bool [4..] = true,
        include_cluster_authorized_operations: bool [8..=10],
        include_topic_authorized_operations: bool [8..],
    }

    /// An element of [`MetadataRequest::topics`].
    pub struct MetadataRequestTopic {
        topic_id: Uuid [10..],
        name: Option<Str> [.., null 10..],
    }

    /// The brokers, and the topics with their partitions.
    pub struct MetadataResponse(0..=13, flexible 9..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32 [3..],
        brokers: Vec<MetadataResponseBroker>,
        cluster_id: Option<Str> [2.., null 2..],
        controller_id: i32 [1..] = -1,
        topics: Vec<MetadataResponseTopic>,
        /// A bit field with one bit per ACL operation; `i32::MIN` if not requested.
        cluster_authorized_operations: i32 [8..=10] = i32::MIN,
        error_code: i16 [13..],
    }

    /// An element of [`MetadataResponse::brokers`].
    pub struct MetadataResponseBroker {
        node_id: i32,
        host: Str,
        port: i32,
        rack: Option<Str> [1.., null 1..],
    }

    /// An element of [`MetadataResponse::topics`].
    pub struct MetadataResponseTopic {
        error_code: i16,
        name: Option<Str> [.., null 12..],
        topic_id: Uuid [10..],
        is_internal: bool [1..],
        partitions: Vec<MetadataResponsePartition>,
        /// A bit field with one bit per ACL operation; `i32::MIN` if not requested.
        topic_authorized_operations: i32 [8..] = i32::MIN,
    }

    /// An element of [`MetadataResponseTopic::partitions`].
    pub struct MetadataResponsePartition {
        error_code: i16,
        partition_index: i32,
        leader_id: i32,
        /// The leader epoch, -1 if unknown.
        leader_epoch: i32 [7..] = -1,
        replica_nodes: Vec<i32>,
        isr_nodes: Vec<i32>,
        offline_replicas: Vec<i32> [5..],
    }
}
