//! The markers that end transactions, on their way from a coordinator to partitions.

use std::sync::Arc;

use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::{ProducerEpoch, ProducerId, TimestampMs};

/// A partition by the name of its topic, which is how transactions refer to it.
pub type NamedPartition = (Arc<str>, i32);

/// One incarnation of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdAndEpoch {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

/// The markers of one transaction. Their partitions may be on any shard of any broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Markers {
    /// The producer, with the epoch that the markers carry.
    pub producer: ProducerIdAndEpoch,
    /// The outcome, and the epoch of the coordinator.
    pub end: EndTransactionMarker,
    /// The version of the protocol by which the transaction ended (KIP-890).
    pub transaction_version: i16,
    /// When the coordinator decided the outcome. Every attempt of every coordinator has the same time.
    pub decided_ms: Option<TimestampMs>,
    /// Where to write them. Sorted, and never empty.
    pub partitions: Vec<NamedPartition>,
}

/// Some partitions have not committed their marker. The coordinator decides when to send it again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{} partitions did not commit their marker", partitions.len())]
pub struct SendError {
    /// The partitions that still need it. Those that were deleted, or know a newer epoch of the producer, do not.
    pub partitions: Vec<NamedPartition>,
}
