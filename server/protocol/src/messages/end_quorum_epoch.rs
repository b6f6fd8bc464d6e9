//! EndQuorumEpoch, API key 54. Versions 0 to 1, flexible from 1. A leader that resigns sends it to the other voters.
//!
//! - 1: directory ids and endpoints (KIP-853).

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Announces that the leader resigns (KIP-595).
    pub struct EndQuorumEpochRequest(0..=1, flexible 1..) {
        cluster_id: Option<Str> [.., null ..] = None,
        topics: Vec<EndQuorumEpochRequestTopic>,
        leader_endpoints: Vec<EndQuorumEpochRequestLeaderEndpoint> [1..],
    }

    /// An element of [`EndQuorumEpochRequest::topics`].
    pub struct EndQuorumEpochRequestTopic {
        topic_name: Str,
        partitions: Vec<EndQuorumEpochRequestPartition>,
    }

    /// An element of [`EndQuorumEpochRequestTopic::partitions`].
    pub struct EndQuorumEpochRequestPartition {
        partition_index: i32,
        leader_id: i32,
        leader_epoch: i32,
        /// The voters that should stand next, the best first.
        preferred_successors: Vec<i32> [..=0],
        /// The same, with their directory ids.
        preferred_candidates: Vec<EndQuorumEpochRequestCandidate> [1..],
    }

    /// An element of [`EndQuorumEpochRequestPartition::preferred_candidates`].
    pub struct EndQuorumEpochRequestCandidate {
        candidate_id: i32,
        candidate_directory_id: Uuid,
    }

    /// An element of [`EndQuorumEpochRequest::leader_endpoints`].
    pub struct EndQuorumEpochRequestLeaderEndpoint {
        name: Str,
        host: Str,
        port: u16,
    }

    /// The leader that the voter knows.
    pub struct EndQuorumEpochResponse(0..=1, flexible 1..) {
        error_code: i16,
        topics: Vec<EndQuorumEpochResponseTopic>,
        node_endpoints: Vec<EndQuorumEpochResponseNodeEndpoint> [1.., tag 0],
    }

    /// An element of [`EndQuorumEpochResponse::topics`].
    pub struct EndQuorumEpochResponseTopic {
        topic_name: Str,
        partitions: Vec<EndQuorumEpochResponsePartition>,
    }

    /// An element of [`EndQuorumEpochResponseTopic::partitions`].
    pub struct EndQuorumEpochResponsePartition {
        partition_index: i32,
        error_code: i16,
        /// The leader that the voter knows, or -1.
        leader_id: i32,
        leader_epoch: i32,
    }

    /// An element of [`EndQuorumEpochResponse::node_endpoints`].
    pub struct EndQuorumEpochResponseNodeEndpoint {
        node_id: i32,
        host: Str,
        port: u16,
    }
}
