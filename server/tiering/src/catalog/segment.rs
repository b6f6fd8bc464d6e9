//! One remote segment, and which of its records belong to a log.

use std::ops::Range;

use millrace_base::inject_fault;
use millrace_engine::partition::epochs::EpochStart;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs, TopicPartition, Uuid};
use millrace_store::format::{Manifest, SegmentName, SegmentSummary};

/// The broker in the records and manifests of segments that a restore has rewritten. They count only if a plan has them.
pub const REWRITER: NodeId = -1;

/// The states of a segment, in their order and with Kafka's numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentState {
    /// Some of its objects may exist.
    #[default]
    CopyStarted = 0,
    /// It can be read.
    CopyFinished = 1,
    /// Some of its objects may be gone.
    DeleteStarted = 2,
    /// Its objects are gone. The catalog drops such segments.
    DeleteFinished = 3,
}

/// One attempt to upload a segment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteSegment {
    /// The random id of the attempt.
    pub id: Uuid,
    /// The first offset.
    pub start: Offset,
    /// The offset after the last one. Kafka's records have the last one.
    pub end: Offset,
    /// The greatest timestamp of its records.
    pub max_timestamp: TimestampMs,
    /// When it entered its state.
    pub changed_ms: TimestampMs,
    /// The size of the segment file.
    pub bytes: u32,
    /// The broker that started the upload.
    pub broker: NodeId,
    /// The state.
    pub state: SegmentState,
    /// Whether it is known to have no transaction index.
    pub is_transaction_index_empty: bool,
    /// The leader epochs of its records, oldest first. Kafka needs at least one.
    pub epochs: Box<[EpochStart]>,
    /// What the plugin has recorded, which can override the key.
    pub plugin_data: Option<Box<[u8]>>,
}

/// The records that a replica considers its own.
#[derive(Debug, Clone, Copy)]
pub struct History<'a> {
    /// Its leader epochs, oldest first.
    pub epochs: &'a [EpochStart],
    /// Its log start offset.
    pub start: Offset,
    /// The offset after its last record.
    pub end: Offset,
}

impl RemoteSegment {
    /// The finished segment that a manifest describes, if it does.
    #[must_use]
    pub fn from_manifest(manifest: &Manifest) -> Option<Self> {
        let summary = manifest.segment.as_ref()?;
        let epochs = summary.epochs.iter();
        Some(Self {
            id: summary.name.id,
            start: summary.name.start_offset,
            end: summary.end_offset.checked_add(1)?,
            max_timestamp: summary.max_timestamp,
            changed_ms: summary.event_timestamp,
            bytes: manifest.chunks.segment_bytes().try_into().ok()?,
            broker: summary.broker,
            state: SegmentState::CopyFinished,
            is_transaction_index_empty: manifest.indexes.transaction.is_none(),
            epochs: epochs
                .map(|&(epoch, start_offset)| EpochStart { epoch, start_offset })
                .collect(),
            plugin_data: None,
        })
    }

    /// Its identity in the store.
    #[must_use]
    pub fn name(&self, partition: TopicPartition, topic: &str) -> SegmentName {
        let TopicPartition { topic_id, partition } = partition;
        SegmentName {
            topic: topic.to_owned(),
            topic_id,
            partition,
            start_offset: self.start,
            id: self.id,
        }
    }

    /// The copy of its record that its manifest has.
    #[must_use]
    pub fn summary(&self, partition: TopicPartition, topic: &str) -> SegmentSummary {
        SegmentSummary {
            name: self.name(partition, topic),
            end_offset: self.end - 1,
            max_timestamp: self.max_timestamp,
            broker: self.broker,
            event_timestamp: self.changed_ms,
            epochs: self.epochs.iter().map(|it| (it.epoch, it.start_offset)).collect(),
        }
    }

    /// Whether Kafka would accept its record.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (0..self.end).contains(&self.start)
            && i32::try_from(self.bytes).is_ok()
            && !self.epochs.is_empty()
            && self.epochs.is_sorted_by_key(|it| it.start_offset)
    }

    /// Whether it can be read.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.state == SegmentState::CopyFinished
            || (inject_fault!(TrustUnfinishedUpload) && self.state == SegmentState::CopyStarted)
    }

    /// The offsets at which it has the records of `history`, whatever its state. After an unclean election, that may be only its first
    /// part, or nothing.
    #[must_use]
    pub fn shared_with(&self, history: History<'_>) -> Range<Offset> {
        let (start, end) = (self.start.max(history.start), self.end.min(history.end));
        let mut offset = start;
        while offset < end {
            let (own, own_end) = epoch_at(&self.epochs, offset);
            let (other, other_end) = epoch_at(history.epochs, offset);
            let own = own.or(self.epochs.first().map(|it| it.epoch));
            // A replica that has lost its older epochs only knows that they precede its first one.
            let is_older = || history.epochs.first().is_none_or(|it| own <= Some(it.epoch));
            if !(own == other || inject_fault!(IgnoreRemoteEpochs) || other.is_none() && is_older())
            {
                break;
            }
            offset = end.min(own_end).min(other_end);
        }
        start..offset
    }

    /// Whether it belongs to `history` up to its end, so that its producer snapshot does too.
    #[must_use]
    pub fn is_within(&self, history: History<'_>) -> bool {
        let shared = self.shared_with(history);
        !shared.is_empty() && shared.end == self.end
    }
}

/// The epoch of an offset, and where the next one starts.
fn epoch_at(epochs: &[EpochStart], offset: Offset) -> (Option<LeaderEpoch>, Offset) {
    let (earlier, later) = epochs.split_at(epochs.partition_point(|it| it.start_offset <= offset));
    (earlier.last().map(|it| it.epoch), later.first().map_or(Offset::MAX, |it| it.start_offset))
}
