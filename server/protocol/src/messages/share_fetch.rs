//! ShareFetch, API key 78. Versions 1 to 2, flexible.
//!
//! - 2: acquire mode (KIP-1206) and renewal of locks (KIP-1222).

use millrace_formats::codec::{Records, Str};
use millrace_formats::message;
use millrace_formats::types::Uuid;

use super::fetch::FetchResponseNodeEndpoint;

message! {
    /// Acknowledges records and acquires more, within a share session (KIP-932).
    pub struct ShareFetchRequest(1..=2, flexible 0..) {
        group_id: Option<Str> [.., null ..],
        member_id: Option<Str> [.., null ..],
        /// 0 opens a session, -1 closes it; otherwise the number of this request within the session.
        share_session_epoch: i32,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 = i32::MAX,
        max_records: i32,
        /// The preferred number of records in an acquired range.
        batch_size: i32,
        /// 0: `max_records` is rounded up to the end of a batch; 1: it is exact.
        share_acquire_mode: i8 [2..],
        is_renew_ack: bool [2..],
        topics: Vec<ShareFetchRequestTopic>,
        forgotten_topics_data: Vec<ShareFetchRequestForgottenTopic>,
    }

    /// An element of [`ShareFetchRequest::topics`].
    pub struct ShareFetchRequestTopic {
        topic_id: Uuid,
        partitions: Vec<ShareFetchRequestPartition>,
    }

    /// An element of [`ShareFetchRequestTopic::partitions`].
    pub struct ShareFetchRequestPartition {
        partition_index: i32,
        acknowledgement_batches: Vec<ShareFetchRequestAcknowledgementBatch>,
    }

    /// An element of [`ShareFetchRequestPartition::acknowledgement_batches`].
    pub struct ShareFetchRequestAcknowledgementBatch {
        first_offset: i64,
        /// Inclusive.
        last_offset: i64,
        /// One for all offsets, or one for each: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
        acknowledge_types: Vec<i8>,
    }

    /// An element of [`ShareFetchRequest::forgotten_topics_data`].
    pub struct ShareFetchRequestForgottenTopic {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }

    /// Whole record batches, and the offsets in them that the member now holds.
    pub struct ShareFetchResponse(1..=2, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        acquisition_lock_timeout_ms: i32,
        responses: Vec<ShareFetchResponseTopic>,
        node_endpoints: Vec<FetchResponseNodeEndpoint>,
    }

    /// An element of [`ShareFetchResponse::responses`].
    pub struct ShareFetchResponseTopic {
        topic_id: Uuid,
        partitions: Vec<ShareFetchResponsePartition>,
    }

    /// An element of [`ShareFetchResponseTopic::partitions`].
    pub struct ShareFetchResponsePartition {
        partition_index: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        acknowledge_error_code: i16,
        acknowledge_error_message: Option<Str> [.., null ..],
        current_leader: ShareFetchResponseCurrentLeader,
        records: Records,
        acquired_records: Vec<ShareFetchResponseAcquiredRecords>,
    }

    /// The value of [`ShareFetchResponsePartition::current_leader`].
    pub struct ShareFetchResponseCurrentLeader {
        leader_id: i32,
        leader_epoch: i32,
    }

    /// An element of [`ShareFetchResponsePartition::acquired_records`].
    pub struct ShareFetchResponseAcquiredRecords {
        first_offset: i64,
        /// Inclusive.
        last_offset: i64,
        delivery_count: i16,
    }
}
