//! The records of the logs in which brokers keep their own state.

use bytes::Bytes;

use crate::types::TimestampMs;

/// A record that a coordinator or the controller appends to its own log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoordinatorRecord {
    /// When the record was created.
    pub timestamp_ms: TimestampMs,
    /// The key, which is null in the metadata log.
    pub key: Option<Bytes>,
    /// The value, or null for a tombstone.
    pub value: Option<Bytes>,
}
