//! The calls with which tiered storage works on logs. They are all calls of a shard.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::types::{Generation, LeaderEpoch, Offset, TimestampMs, TopicPartition};
use millrace_metadata::topic_config::TopicConfig;

use crate::log::segment::SealedSegment;
use crate::log::transaction_index::AbortedTransaction;
use crate::partition::epochs::LeaderEpochs;
use crate::partition::offsets::LogOffsets;
use crate::partition::producers::ProducerSnapshotEntry;
use crate::shard::event::StorageError;
use crate::shard::nested_calls::nested_calls;

nested_calls! {
    Tiering(TieringCall) -> TieringReply;
    ListTieredLogs -> Vec<TieredLog>,
    DescribeLog -> Result<Box<TieredLog>, TieredLogError>,
    ExportSegment -> Result<SegmentExport, TieredLogError>,
    ReadSegment -> Result<Bytes, TieredLogError>,
    MeasureRecords -> Result<u64, TieredLogError>,
    RestoreProducers -> Result<bool, TieredLogError>,
    ContinueRepairedLog -> Result<(), TieredLogError>,
    ConfirmUploaded -> Result<(), TieredLogError>,
    RaiseLogStart -> Result<Offset, TieredLogError>,
    FindAborted -> Result<LocalAborted, TieredLogError>,
}

impl TieringCall {
    /// The log that the call is about, if it names one.
    #[must_use]
    pub const fn partition(&self) -> Option<TopicPartition> {
        match self {
            Self::ListTieredLogs(_) => None,
            Self::DescribeLog(DescribeLog(partition)) => Some(*partition),
            Self::ExportSegment(ExportSegment { log, .. })
            | Self::ReadSegment(ReadSegment { log, .. })
            | Self::MeasureRecords(MeasureRecords { log, .. })
            | Self::RestoreProducers(RestoreProducers { log, .. })
            | Self::ContinueRepairedLog(ContinueRepairedLog { log, .. })
            | Self::ConfirmUploaded(ConfirmUploaded { log, .. })
            | Self::RaiseLogStart(RaiseLogStart { log, .. })
            | Self::FindAborted(FindAborted { log, .. }) => Some(log.partition),
        }
    }
}

/// A log as it was when it was described. Calls with an outdated version fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogVersion {
    /// The partition.
    pub partition: TopicPartition,
    /// Changes with each truncation.
    pub generation: Generation,
    /// The epoch of the current leader, which may be another broker.
    pub leader_epoch: LeaderEpoch,
    /// Changes when tiering is turned on or off.
    pub tiering_changes: u32,
}

/// A call about a tiered log has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TieredLogError {
    /// The log is not open on this shard, is busy, or differs from its description. The caller describes it again later.
    #[error("the log has changed or is not available")]
    Changed,
    /// A file cannot be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Describes the next open logs that are tiered or have `remote.log.delete.on.disable`, in order. An empty reply is the end.
/// Also rolls their active segments if these have reached `millrace.tiering.roll.ms`.
#[derive(Debug, Clone, Copy, Default)]
pub struct ListTieredLogs {
    /// The last partition of the previous reply.
    pub after: Option<TopicPartition>,
}

/// Describes an open log, whether or not it is tiered.
#[derive(Debug, Clone, Copy)]
pub struct DescribeLog(pub TopicPartition);

/// The description of a log.
#[derive(Debug, Clone)]
pub struct TieredLog {
    /// Identifies the log in other calls.
    pub version: LogVersion,
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Settings of the topic.
    pub config: Arc<TopicConfig>,
    /// Whether tiering is on. Otherwise the log has no remote part.
    pub is_tiered: bool,
    /// Whether this broker leads the partition.
    pub is_leader: bool,
    /// Whether the log has had transactional producers while it was tiered.
    pub has_transactions: bool,
    /// Whether the log waits for [`RestoreProducers`].
    pub lacks_remote_producers: bool,
    /// Whether the log waits for [`ContinueRepairedLog`].
    pub awaits_remote_end: bool,
    /// The offsets. The log start includes the remote part.
    pub offsets: LogOffsets,
    /// The first offset that is served from this disk. It is never below the log start.
    pub local_start: Offset,
    /// The log start that is durable here, and that all in-sync followers have adopted. Objects below it can be deleted.
    pub settled_start: Offset,
    /// The result of [`ConfirmUploaded`] so far, or 0.
    pub uploaded_end: Offset,
    /// Where a gap ends whose records an operator has given up.
    pub lost_end: Option<Offset>,
    /// The leader epochs from the log start on. They begin later if their file was lost.
    pub epochs: LeaderEpochs,
    /// The sealed segments, oldest first. After compaction, one may be empty or lack offsets at either end.
    pub sealed: Vec<SealedSegment>,
    /// Size of all local segments, including those that are not sealed.
    pub local_bytes: u64,
    /// When the first record after the sealed segments was appended, as far as that is known. None if there is no such record.
    pub unsealed_since_ms: Option<TimestampMs>,
}

/// Returns the files that accompany a sealed segment, which has to end at or below the last stable offset. Missing ones are rebuilt.
/// Fails if records of the segment are corrupt or missing, because an upload stands for all its offsets.
#[derive(Debug, Clone, Copy)]
pub struct ExportSegment {
    /// The log.
    pub log: LogVersion,
    /// One of [`TieredLog::sealed`].
    pub segment: SealedSegment,
}

/// The files that accompany a segment, in Kafka's formats.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentExport {
    /// `.index`.
    pub offset_index: Bytes,
    /// `.timeindex`.
    pub time_index: Bytes,
    /// `.txnindex`, which is empty if the segment aborts no transaction.
    pub transaction_index: Bytes,
    /// `.snapshot` at the end of the segment.
    pub producer_snapshot: Bytes,
    /// The leader epochs from the log start to the end of the segment.
    pub epochs: LeaderEpochs,
}

/// Reads the next piece of a sealed segment's file, past the caches. It is empty only at the end. Batches are not verified.
#[derive(Debug, Clone, Copy)]
pub struct ReadSegment {
    /// The log.
    pub log: LogVersion,
    /// One of [`TieredLog::sealed`].
    pub segment: SealedSegment,
    /// Position of the first byte.
    pub position: u64,
    /// Maximum size of the piece, which may be shorter.
    pub bytes_max: usize,
}

/// Returns a size in bytes that every complete copy of some local records has at least. It is 0 if compaction may have thinned a copy.
#[derive(Debug, Clone)]
pub struct MeasureRecords {
    /// The log.
    pub log: LogVersion,
    /// The offsets of the records.
    pub offsets: Range<Offset>,
}

/// Gives a log the producers at the end of its remote part. The reply is false if the call has to be repeated, because the markers of
/// their open transactions are not in sealed segments yet.
#[derive(Debug, Clone)]
pub struct RestoreProducers {
    /// The log.
    pub log: LogVersion,
    /// [`TieredLog::local_start`].
    pub offset: Offset,
    /// The snapshot at that offset.
    pub producers: Vec<ProducerSnapshotEntry>,
}

/// Lets a repaired log take appends again.
#[derive(Debug, Clone)]
pub struct ContinueRepairedLog {
    /// The log.
    pub log: LogVersion,
    /// The last remote segment, if it ends after the log. It then replaces the local segments.
    pub after: Option<Rebuild>,
}

/// Tells a replica what the remote tier has, and applies local retention. It replaces earlier confirmations, also higher ones.
#[derive(Debug, Clone, Copy)]
pub struct ConfirmUploaded {
    /// The log.
    pub log: LogVersion,
    /// All local records before this offset are in finished remote segments of this replica's history.
    pub uploaded_end: Offset,
    /// The first offset of any finished remote segment. It bounds the start of a log that became tiered while this broker was stopped.
    pub remote_start: Option<Offset>,
}

/// Raises the start of a log that this broker leads. The reply is [`TieredLog::settled_start`] after the write, which may be lower.
#[derive(Debug, Clone, Copy)]
pub struct RaiseLogStart {
    /// The log.
    pub log: LogVersion,
    /// The new log start. It is limited to the high watermark.
    pub offset: Offset,
}

/// Finds the aborted transactions that overlap with remote offsets and have their marker on this disk.
#[derive(Debug, Clone)]
pub struct FindAborted {
    /// The log.
    pub log: LogVersion,
    /// The offsets that are read.
    pub offsets: Range<Offset>,
}

/// The reply to [`FindAborted`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalAborted {
    /// The transactions, in the order of their markers.
    pub aborted: Vec<AbortedTransaction>,
    /// Markers before this offset have to be looked up in the remote tier.
    pub local_start: Offset,
}

/// What a reader needs whose offset is only in the remote tier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteRead {
    /// The log.
    pub log: LogVersion,
    /// The first offset that is served from this disk.
    pub local_start: Offset,
    /// See [`TieredLog::epochs`].
    pub epochs: LeaderEpochs,
}

/// The state of a log at the end of a remote segment, from which a follower continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebuild {
    /// The leader's log start.
    pub log_start: Offset,
    /// The offset after the segment.
    pub offset: Offset,
    /// The segment's leader epochs, from the log start on.
    pub epochs: LeaderEpochs,
    /// The segment's `.snapshot`.
    pub producer_snapshot: Bytes,
}
