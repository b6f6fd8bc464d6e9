//! BeginQuorumEpoch, API key 53. Versions 0 to 1, flexible from 1. A new leader sends it to the other voters.
//!
//! - 1: directory ids and endpoints (KIP-853).

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Announces a leader (KIP-595).
    pub struct BeginQuorumEpochRequest(0..=1, flexible 1..) {
        cluster_id: Option<Str> [.., null ..] = None,
        /// The id of the receiver.
        voter_id: i32 [1..] = -1,
        topics: Vec<BeginQuorumEpochRequestTopic>,
        leader_endpoints: Vec<BeginQuorumEpochRequestLeaderEndpoint> [1..],
    }

    /// An element of [`BeginQuorumEpochRequest::topics`].
    pub struct BeginQuorumEpochRequestTopic {
        topic_name: Str,
        partitions: Vec<BeginQuorumEpochRequestPartition>,
    }

    /// An element of [`BeginQuorumEpochRequestTopic::partitions`].
    pub struct BeginQuorumEpochRequestPartition {
        partition_index: i32,
        /// The directory id of the receiver.
        voter_directory_id: Uuid [1..],
        leader_id: i32,
        leader_epoch: i32,
    }

    /// An element of [`BeginQuorumEpochRequest::leader_endpoints`].
    pub struct BeginQuorumEpochRequestLeaderEndpoint {
        name: Str,
        host: Str,
        port: u16,
    }

    /// The leader that the voter follows.
    pub struct BeginQuorumEpochResponse(0..=1, flexible 1..) {
        error_code: i16,
        topics: Vec<BeginQuorumEpochResponseTopic>,
        node_endpoints: Vec<BeginQuorumEpochResponseNodeEndpoint> [1.., tag 0],
    }

    /// An element of [`BeginQuorumEpochResponse::topics`].
    pub struct BeginQuorumEpochResponseTopic {
        topic_name: Str,
        partitions: Vec<BeginQuorumEpochResponsePartition>,
    }

    /// An element of [`BeginQuorumEpochResponseTopic::partitions`].
    pub struct BeginQuorumEpochResponsePartition {
        partition_index: i32,
        error_code: i16,
        /// The leader that the voter knows, or -1.
        leader_id: i32,
        leader_epoch: i32,
    }

    /// An element of [`BeginQuorumEpochResponse::node_endpoints`].
    pub struct BeginQuorumEpochResponseNodeEndpoint {
        node_id: i32,
        host: Str,
        port: u16,
    }
}
