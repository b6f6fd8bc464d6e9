//! Vote, API key 52. Versions 0 to 2, flexible. A candidate sends it to the other voters.
//!
//! - 1: directory ids and node endpoints (KIP-853).
//! - 2: pre-votes (KIP-996).

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

message! {
    /// Asks for a vote (KIP-595).
    pub struct VoteRequest(0..=2, flexible 0..) {
        cluster_id: Option<Str> [.., null ..] = None,
        /// The id of the receiver.
        voter_id: i32 [1..] = -1,
        topics: Vec<VoteRequestTopic>,
    }

    /// An element of [`VoteRequest::topics`].
    pub struct VoteRequestTopic {
        topic_name: Str,
        partitions: Vec<VoteRequestPartition>,
    }

    /// An element of [`VoteRequestTopic::partitions`].
    pub struct VoteRequestPartition {
        partition_index: i32,
        /// The epoch of the sender.
        replica_epoch: i32,
        replica_id: i32,
        replica_directory_id: Uuid [1..],
        /// The directory id of the receiver.
        voter_directory_id: Uuid [1..],
        /// The epoch of the last record in the sender's log.
        last_offset_epoch: i32,
        /// The end offset of the sender's log.
        last_offset: i64,
        /// Whether the sender only asks if it would get the vote.
        pre_vote: bool [2..],
    }

    /// Whether the vote is granted.
    pub struct VoteResponse(0..=2, flexible 0..) {
        error_code: i16,
        topics: Vec<VoteResponseTopic>,
        node_endpoints: Vec<VoteResponseNodeEndpoint> [1.., tag 0],
    }

    /// An element of [`VoteResponse::topics`].
    pub struct VoteResponseTopic {
        topic_name: Str,
        partitions: Vec<VoteResponsePartition>,
    }

    /// An element of [`VoteResponseTopic::partitions`].
    pub struct VoteResponsePartition {
        partition_index: i32,
        error_code: i16,
        /// The leader that the voter knows, or -1.
        leader_id: i32,
        leader_epoch: i32,
        vote_granted: bool,
    }

    /// An element of [`VoteResponse::node_endpoints`].
    pub struct VoteResponseNodeEndpoint {
        node_id: i32,
        host: Str,
        port: u16,
    }
}
