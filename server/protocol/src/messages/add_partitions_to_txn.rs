//! AddPartitionsToTxn, API key 24. Versions 0 to 5, flexible from 3.
//!
//! Clients use versions up to 3. From version 4, brokers use it among themselves, for several
//! transactions at once or only to verify that a partition was added (KIP-890).

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Adds partitions to transactions.
    pub struct AddPartitionsToTxnRequest(0..=5, flexible 3..) {
        transactions: Vec<AddPartitionsToTxnRequestTransaction> [4..],
        v3_and_below_transactional_id: Str [..=3],
        v3_and_below_producer_id: i64 [..=3],
        v3_and_below_producer_epoch: i16 [..=3],
        v3_and_below_topics: Vec<AddPartitionsToTxnRequestTopic> [..=3],
    }

    /// An element of [`AddPartitionsToTxnRequest::transactions`].
    pub struct AddPartitionsToTxnRequestTransaction {
        transactional_id: Str,
        producer_id: i64,
        producer_epoch: i16,
        verify_only: bool,
        topics: Vec<AddPartitionsToTxnRequestTopic>,
    }

    /// An element of [`AddPartitionsToTxnRequestTransaction::topics`].
    pub struct AddPartitionsToTxnRequestTopic {
        name: Str,
        partitions: Vec<i32>,
    }

    /// The result for each partition.
    pub struct AddPartitionsToTxnResponse(0..=5, flexible 3..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16 [4..],
        results_by_transaction: Vec<AddPartitionsToTxnResponseTransaction> [4..],
        results_by_topic_v3_and_below: Vec<AddPartitionsToTxnResponseTopic> [..=3],
    }

    /// An element of [`AddPartitionsToTxnResponse::results_by_transaction`].
    pub struct AddPartitionsToTxnResponseTransaction {
        transactional_id: Str,
        topic_results: Vec<AddPartitionsToTxnResponseTopic>,
    }

    /// An element of [`AddPartitionsToTxnResponseTransaction::topic_results`].
    pub struct AddPartitionsToTxnResponseTopic {
        name: Str,
        results_by_partition: Vec<AddPartitionsToTxnResponsePartition>,
    }

    /// An element of [`AddPartitionsToTxnResponseTopic::results_by_partition`].
    pub struct AddPartitionsToTxnResponsePartition {
        partition_index: i32,
        partition_error_code: i16,
    }
}
