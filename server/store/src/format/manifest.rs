//! The manifest of a segment, which describes its `.log` and `.indexes` objects.

use std::ops::Range;

use bytes::Bytes;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs};
use serde::{Deserialize, Serialize};

use super::{ChunkIndex, SegmentName, json};
use crate::StoreError;

/// The largest manifest that is read or written.
pub const MANIFEST_BYTES_MAX: u64 = 2 << 20;

/// The content of a `.rsm-manifest` object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The layout of the `.log` object.
    pub chunks: ChunkIndex,
    /// The layout of the `.indexes` object. A range can be up to 2 GiB long, so readers need their own limit.
    pub indexes: Indexes<Range<u64>>,
    /// Early versions of the plugin do not write this.
    pub segment: Option<SegmentSummary>,
}

/// The manifest's copy of the segment's metadata record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    /// The ids and the first offset.
    pub name: SegmentName,
    /// The last offset, inclusive.
    pub end_offset: Offset,
    /// The greatest timestamp of a record.
    pub max_timestamp: TimestampMs,
    /// The broker that uploaded the segment.
    pub broker: NodeId,
    /// When the upload started.
    pub event_timestamp: TimestampMs,
    /// The leader epochs in the segment with their first offsets, ascending.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

/// Something for each of Kafka's files that accompany a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Indexes<T> {
    /// The offset index.
    pub offset: T,
    /// The time index.
    pub timestamp: T,
    /// The producer snapshot at the end of the segment.
    pub producer_snapshot: T,
    /// The leader epoch checkpoint up to the end of the segment.
    pub leader_epoch: T,
    /// The aborted transactions, if there are any.
    pub transaction: Option<T>,
}

impl<T> Indexes<T> {
    /// Converts each entry, in the order of the `.indexes` object.
    pub fn map<U>(self, mut convert: impl FnMut(T) -> U) -> Indexes<U> {
        Indexes {
            offset: convert(self.offset),
            timestamp: convert(self.timestamp),
            producer_snapshot: convert(self.producer_snapshot),
            leader_epoch: convert(self.leader_epoch),
            transaction: self.transaction.map(convert),
        }
    }
}

impl Indexes<Bytes> {
    /// Returns the pieces of the `.indexes` object, and its layout.
    pub fn join(self) -> (Vec<Bytes>, Indexes<Range<u64>>) {
        let (mut pieces, mut end) = (Vec::new(), 0);
        let layout = self.map(|file| {
            let start = end;
            end += file.len() as u64;
            pieces.push(file);
            start..end
        });
        (pieces, layout)
    }
}

impl Manifest {
    /// The size of the `.indexes` object.
    pub fn indexes_bytes(&self) -> u64 {
        let mut end = 0;
        self.indexes.clone().map(|range| end = range.end.max(end));
        end
    }

    /// Parses and validates an untrusted manifest.
    pub fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        json::decode(bytes).map_err(|why| StoreError::corrupt(format!("unusable manifest: {why}")))
    }

    /// Fails unless the result can be read again, so that no unreadable segment counts as uploaded.
    pub fn encode(&self) -> Result<Bytes, StoreError> {
        let bytes = json::encode(self)?;
        Self::decode(&bytes)?;
        Ok(bytes.into())
    }
}
