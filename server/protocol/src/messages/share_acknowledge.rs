//! ShareAcknowledge, API key 79. Versions 1 to 2, flexible.
//!
//! - 2: renewal of locks (KIP-1222).

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::Uuid;

use super::fetch::FetchResponseNodeEndpoint;
use super::share_fetch::{ShareFetchRequestTopic, ShareFetchResponseCurrentLeader};

message! {
    /// Acknowledges records within a share session (KIP-932).
    pub struct ShareAcknowledgeRequest(1..=2, flexible 0..) {
        group_id: Option<Str> [.., null ..],
        member_id: Option<Str> [.., null ..],
        /// 0 opens a session, -1 closes it; otherwise the number of this request within the session.
        share_session_epoch: i32,
        is_renew_ack: bool [2..],
        topics: Vec<ShareFetchRequestTopic>,
    }

    /// The outcome for each partition.
    pub struct ShareAcknowledgeResponse(1..=2, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        acquisition_lock_timeout_ms: i32 [2..],
        responses: Vec<ShareAcknowledgeResponseTopic>,
        node_endpoints: Vec<FetchResponseNodeEndpoint>,
    }

    /// An element of [`ShareAcknowledgeResponse::responses`].
    pub struct ShareAcknowledgeResponseTopic {
        topic_id: Uuid,
        partitions: Vec<ShareAcknowledgeResponsePartition>,
    }

    /// An element of [`ShareAcknowledgeResponseTopic::partitions`].
    pub struct ShareAcknowledgeResponsePartition {
        partition_index: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        current_leader: ShareFetchResponseCurrentLeader,
    }
}
