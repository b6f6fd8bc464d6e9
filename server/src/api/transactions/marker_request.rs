//! WriteTxnMarkers as brokers exchange it: Kafka's request, with the time of each decision in a tag that Kafka skips.

use millrace_formats::message;

use crate::protocol::ApiKey;
use crate::protocol::messages::write_txn_markers::WriteTxnMarkersRequestTopic;
use crate::protocol::messages::{Request, WriteTxnMarkersResponse};

message! {
    /// The public `WriteTxnMarkersRequest` has only Kafka's fields.
    pub struct TimedMarkersRequest(1..=2, flexible 1..) {
        markers: Vec<TimedMarker>,
    }

    /// The end of one transaction.
    pub struct TimedMarker {
        producer_id: i64,
        producer_epoch: i16,
        transaction_result: bool,
        topics: Vec<WriteTxnMarkersRequestTopic>,
        coordinator_epoch: i32,
        transaction_version: i8 [2..],
        /// The timestamp of the marker, or -1 for the time of its append.
        decided_ms: i64 [.., tag 20_000] = -1,
    }
}

impl Request for TimedMarkersRequest {
    const API: ApiKey = ApiKey::WriteTxnMarkers;
    type Response = WriteTxnMarkersResponse;
}
