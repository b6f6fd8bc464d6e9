//! The events that a shard processes, and the effects that it returns.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::Few;
use millrace_coordinators::coordinator::{Markers, SendError, SendId};
use millrace_formats::record::control::ControlRecord;
use millrace_formats::record::convert::Compression;
use millrace_formats::record::validate::{ProduceRules, ValidatedBatch};
use millrace_formats::types::{
    LeaderEpoch, Nanos, Offset, ProducerId, ShardId, TimestampMs, TopicPartition,
};
use millrace_io::memory::AlignedSlice;
use millrace_metadata::MetadataImage;
use millrace_metadata::cleaner_settings::CleanerLimits;
use millrace_metadata::delta::MetadataUpdate;
use millrace_metadata::snapshot_schedule::SnapshotSettings;
use millrace_metadata::topic_config::TopicConfig;

use super::call::{Call, CallServer, Caller, Reply, ReplyTo};
use super::commit::shared_wal::CommitMessage;
use super::log_dir_moves::{CompleteCopy, StartedMove};
use super::tiering::job::{TieringJob, TieringResult};
use super::tiering::{LogVersion, Rebuild};
use crate::compaction::LastRecord;
use crate::log::found_files::FoundFiles;
use crate::log::offset_checkpoint::LogOffsets;
use crate::log::quarantine_note::QuarantineNote;
use crate::log::segment::SealedSegment;
use crate::log::transaction_index::AbortedTransaction;
use crate::partition::commit::{Seal, SegmentWrite};
use crate::partition::epochs::LeaderEpochs;
use crate::partition::find::{DiskRead, DiskSearch, TimeTarget};
use crate::partition::segment_checkpoint::SegmentCheckpoint;
use crate::partition::{AppendError, RecoveredLog};
use crate::shard::call::OffsetAndTimestamp;
use crate::wal::allocator::{WalFileId, WalPosition};
use crate::wal::erasure::FileErasure;
use crate::wal::replay::RedoRecord;

/// An input of the shard.
#[derive(Debug)]
pub enum Event {
    /// A call of a client, a coordinator or another shard.
    Call(Caller, Call),
    /// The running commit to the write-ahead log has finished.
    Committed(Result<(), StorageError>),
    /// A message from this other shard of the log directory.
    Told(ShardId, CommitMessage),
    /// A write to segment files has finished.
    SegmentsWritten {
        /// The partition.
        partition: TopicPartition,
        /// The write to each segment.
        written: Vec<WrittenSegment>,
        /// Whether it succeeded.
        result: Result<(), StorageError>,
    },
    /// A partition has been opened, or could not be.
    Opened {
        /// The partition.
        partition: TopicPartition,
        /// The recovered log.
        result: Result<Box<RecoveredLog>, StorageError>,
    },
    /// A read from a segment file has finished.
    ReadDone {
        /// Number of the read call.
        read: u64,
        /// Index of the item in the call.
        slot: usize,
        /// The records.
        result: Result<DiskRecords, StorageError>,
    },
    /// The batch at the front of a partition's queue has been converted to the compression of its topic, or was rejected.
    Converted {
        /// The partition.
        partition: TopicPartition,
        /// The converted batch.
        result: Result<ConvertedBatch, AppendError>,
    },
    /// A search in segment files has finished.
    SearchDone {
        /// Number of the call.
        query: u64,
        /// Index of the query in the call.
        slot: usize,
        /// The first match, if any.
        result: Result<Option<OffsetAndTimestamp>, StorageError>,
    },
    /// A file of the write-ahead log has been created, or could not be.
    WalFile {
        /// The file.
        file: WalFileId,
        /// Whether it succeeded.
        result: Result<(), StorageError>,
    },
    /// A range of a file of the write-ahead log has been erased, or could not be.
    WalFileErased(FileErasure, Result<(), StorageError>),
    /// A part of a coordinator's log has been read.
    CoordinatorLogRead {
        /// The partition.
        partition: TopicPartition,
        /// Whole batches, or `None` at the end of the log.
        result: Result<Option<Bytes>, StorageError>,
    },
    /// The result of [`Effect::Send`].
    Sent {
        /// As in the effect.
        id: SendId,
        /// Whether all partitions have committed their marker.
        result: Result<(), SendError>,
    },
    /// A checkpoint file that a caller waits for has been written.
    CheckpointWritten(CheckpointFile),
    /// Every shard has applied the metadata update that was published last.
    MetadataApplied,
    /// A snapshot of the metadata has been written, or could not be. The metadata log is not needed before the offset.
    MetadataSnapshotWritten(Result<Offset, StorageError>),
    /// A cleaning has replaced all segments in the range of a new one.
    SegmentsReplaced {
        /// The partition.
        partition: TopicPartition,
        /// The new segment.
        segment: SealedSegment,
    },
    /// A cleaning of a log has ended.
    Compacted {
        /// The partition.
        partition: TopicPartition,
        /// The result; none if the partition was removed or reopened meanwhile.
        result: Result<Option<CompactionSummary>, StorageError>,
    },
    /// The directory of a removed partition has been renamed, could not be, or is overdue.
    DirectoryRemoved(Result<(), StorageError>),
    /// The quarantined directory of a partition has all its records.
    Quarantined(TopicPartition),
    /// All sealed segments have been verified.
    Scrubbed(ScrubSummary),
    /// A job of this tiered log has ended.
    Tiering(Box<(LogVersion, TieringResult)>),
    /// A job failed that has no event of its own.
    JobFailed(StorageError),
    /// The log directory of the shard has about this many bytes left.
    FreeSpace(u64),
    /// A disk was found full, by this shard or another one.
    DiskFull {
        /// Whether it is the disk of this shard's log directory.
        is_own: bool,
    },
    /// The deadline of [`super::Shard::next_deadline`] has passed.
    Tick,
}

/// Whole batches that were read from a segment file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DiskRecords {
    /// The batches, in order.
    pub slices: Vec<Bytes>,
    /// Offset after the last one, or after the range that was searched if it has no batches.
    pub next_offset: Offset,
    /// The size of the first batch if it was too large to be read.
    pub unread_bytes: usize,
    /// See [`DiskRead::lists_aborted`]. Only transactions whose marker is in a sealed segment are included.
    pub aborted: Vec<AbortedTransaction>,
}

/// A failed disk operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{action} {path}: {reason}")]
pub struct StorageError {
    /// What was attempted, as a verb.
    pub action: &'static str,
    /// The path that it was attempted on.
    pub path: String,
    /// The reason, usually the message of the kernel.
    pub reason: String,
    /// Whether the disk is full. Reads and deletions still work then.
    pub is_full: bool,
    /// Whether the operation itself succeeded, but the data on disk is invalid.
    pub is_corruption: bool,
    /// Whether the disk could not read. Unlike a failed write, this need not affect anything else on it.
    pub is_read_error: bool,
}

/// A completed write to a segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrittenSegment {
    /// Base offset of the segment.
    pub segment: Offset,
    /// The end of the durable content in the file.
    pub end: u64,
    /// The offset after the last durable record.
    pub end_offset: Offset,
}

impl From<&SegmentWrite> for WrittenSegment {
    fn from(write: &SegmentWrite) -> Self {
        Self { segment: write.segment, end: write.end, end_offset: write.end_offset }
    }
}

/// An output of the shard, which the driver executes.
#[derive(Debug)]
pub enum Effect {
    /// Reply to a call.
    Reply(Caller, Reply),
    /// Send a message to another shard of the log directory.
    Tell(ShardId, CommitMessage),
    /// Start a job.
    Run(Job),
    /// Send the update to every shard, then report [`Event::MetadataApplied`].
    PublishMetadata(MetadataUpdate),
    /// Hand the markers of a coordinator to the server, which reaches all brokers. Ends in [`Event::Sent`].
    Send {
        /// Identifies the markers in the result.
        id: SendId,
        /// The markers.
        markers: Markers,
    },
    /// Let the server on this shard use the new metadata.
    ApplyImage(Arc<MetadataImage>),
    /// Publish how many bytes the shard gives up when records need them.
    ReturnableSpace(u64),
    /// Tell all shards that the disk is full.
    DiskFull,
    /// Log that the log directory failed, and take it offline.
    LogDirOffline(StorageError),
    /// Open the partition in this directory before others, because a client waits for it.
    PrioritizeOpen(Arc<Path>),
    /// Start to move a partition to another log directory.
    MovePartition(Box<StartedMove>),
    /// Hand a call to the server of this shard.
    Serve(ReplyTo<CallServer>, CallServer),
    /// Offer the read cache what has just been written.
    Cache(Box<WrittenRange>),
}

/// Bytes of a segment file that never change.
#[derive(Debug)]
pub struct WrittenRange {
    /// The directory of the partition.
    pub dir: Arc<Path>,
    /// Base offset of the segment.
    pub segment: Offset,
    /// Position of the first byte in the file.
    pub position: u64,
    /// The bytes, in order.
    pub slices: Vec<Bytes>,
}

/// Work that takes time and runs next to the shard. Each job ends with an [`Event`].
#[derive(Debug)]
pub enum Job {
    /// Write the appends of an iteration to the write-ahead log.
    Commit(Commit),
    /// Write records to segment files, either to commit them or because they are only in memory and in the
    /// write-ahead log.
    Flush {
        /// The partition.
        partition: TopicPartition,
        /// Its directory.
        dir: Arc<Path>,
        /// The writes.
        writes: Vec<SegmentWrite>,
        /// Whether to truncate the files to their content afterwards.
        truncate_to_content: bool,
        /// Whether to flush. Always set if files of the write-ahead log shall be reused.
        fsync: bool,
        /// How it shares the disk with other writes.
        priority: WritePriority,
    },
    /// Complete the files of a sealed segment.
    Seal {
        /// The partition's directory.
        dir: Arc<Path>,
        /// The contents of the files.
        seal: Seal,
    },
    /// Create or recover a partition.
    Open(Box<Open>),
    /// Read records from a segment file.
    Read {
        /// Number of the read call.
        read: u64,
        /// Index of the item in the call.
        slot: usize,
        /// The partition's directory.
        dir: Arc<Path>,
        /// What to read.
        plan: DiskRead,
    },
    /// Validate a produced batch, and convert it to the compression of its topic.
    Convert(Box<Conversion>),
    /// Search for the first record with a timestamp that is not older than a given one.
    Search {
        /// Number of the call.
        query: u64,
        /// Index of the query in the call.
        slot: usize,
        /// The partition's directory.
        dir: Arc<Path>,
        /// Segment files to search first, in order.
        on_disk: Vec<DiskSearch>,
        /// Batches to search afterwards.
        in_memory: Vec<Bytes>,
        /// What to search for.
        target: TimeTarget,
    },
    /// Delete the files of segments after a delay.
    DeleteSegments {
        /// The partition's directory.
        dir: Arc<Path>,
        /// The segments.
        segments: Vec<SealedSegment>,
        /// When to delete them.
        at: Nanos,
        /// How much longer their bytes may remain, so that new segments can reuse the files.
        recycle_ms: u64,
    },
    /// Clean a log: remove the records that newer ones with the same key have replaced. Reports
    /// [`Event::SegmentsReplaced`] for each replacement and then [`Event::Compacted`].
    Compact(Box<Compaction>),
    /// Write a snapshot of the metadata, and delete old ones.
    WriteMetadataSnapshot(Box<MetadataSnapshot>),
    /// Remove a partition's directory: rename it now, delete it after a delay.
    RemoveDirectory {
        /// The directory.
        dir: Arc<Path>,
        /// When to delete it.
        at: Nanos,
    },
    /// Quarantine a partition's directory. Reports [`Event::DirectoryRemoved`] and, unless it fails, [`Event::Quarantined`].
    Quarantine(Box<Quarantine>),
    /// Create a file of the write-ahead log, and write all of it once.
    CreateWalFile(WalFileId),
    /// Overwrite old entries in a free file of the write-ahead log.
    EraseWalFile(FileErasure),
    /// Removes a WAL file that no partition needs, and frees the space that is reserved for it. Emits an event only if it fails.
    RemoveWalFile(WalFileId),
    /// Read the log of a coordinator from the start.
    ReadCoordinatorLog {
        /// The partition.
        partition: TopicPartition,
        /// Its directory.
        dir: Arc<Path>,
        /// Base offset and content length of each segment, in order, without what is in `recent`.
        segments: Vec<(Offset, u64)>,
        /// The last batches of segments, which may not be in their files yet, by base offset.
        recent: BTreeMap<Offset, Bytes>,
    },
    /// Write the leader epochs of a partition.
    WriteEpochs {
        /// Its directory.
        dir: Arc<Path>,
        /// Content of `leader-epoch-checkpoint`.
        text: Bytes,
    },
    /// Verify sealed segments in the background.
    Scrub {
        /// The partitions.
        logs: Vec<ScrubLog>,
        /// Maximum read rate.
        bytes_per_second: u64,
    },
    /// Write a checkpoint file with offsets of this shard's partitions.
    WriteCheckpoint {
        /// The file.
        file: CheckpointFile,
        /// Its entries.
        entries: LogOffsets,
        /// Whether to report [`Event::CheckpointWritten`].
        is_awaited: bool,
    },
    /// Write the shard's file of segment checkpoints with this content.
    WriteSegmentCheckpoints(Bytes),
    /// Work on the files of a tiered log.
    Tiering(Box<TieringJob>),
}

/// The offset checkpoint files of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckpointFile {
    /// Log start offsets that differ from the base offset of the first segment.
    LogStarts,
    /// Recovery points: everything before them is durable.
    RecoveryPoints,
    /// For compacted logs, the offsets up to which they are clean.
    CleanOffsets,
    /// High watermarks of partitions with several replicas.
    HighWatermarks,
}

/// A partition whose sealed segments are verified.
#[derive(Debug)]
pub struct ScrubLog {
    /// Its directory.
    pub dir: Arc<Path>,
    /// Its sealed segments.
    pub segments: Vec<SealedSegment>,
    /// Its leader epochs.
    pub epochs: LeaderEpochs,
}

/// The result of verifying all sealed segments, apart from corrupt ranges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScrubSummary {
    /// Segments that were read.
    pub segments: u64,
    /// Bytes that were read.
    pub bytes: u64,
    /// Indexes that did not match their segment.
    pub indexes: u64,
    /// Corrupt producer snapshots.
    pub snapshots: u64,
    /// Segments that could not be read.
    pub failures: u64,
}

/// A produced batch whose compression differs from that of its topic.
#[derive(Debug)]
pub struct Conversion {
    /// The partition.
    pub partition: TopicPartition,
    /// The batch as the client sent it.
    pub records: Bytes,
    /// How to validate it.
    pub rules: ProduceRules,
    /// The compression of the topic.
    pub target: Compression,
    /// The time of the broker.
    pub now_ms: TimestampMs,
}

/// A produced batch that has been validated and converted.
#[derive(Debug, Clone)]
pub struct ConvertedBatch {
    /// The batch.
    pub records: Bytes,
    /// Its properties.
    pub validated: ValidatedBatch,
}

/// A commit through the write-ahead log.
#[derive(Debug)]
pub struct Commit {
    /// The entry.
    pub wal: WalWrite,
    /// Whether to flush (`millrace.durability=fsync`).
    pub fsync: bool,
}

/// An entry of the write-ahead log, ready to be written.
#[derive(Debug)]
pub struct WalWrite {
    /// Its position in the log.
    pub position: WalPosition,
    /// The superblock if the entry starts a file, and the entry.
    pub slices: Few<AlignedSlice>,
}

/// A partition to be created or recovered.
#[derive(Debug)]
pub struct Open {
    /// The partition.
    pub partition: TopicPartition,
    /// The topic's name.
    pub topic: Arc<str>,
    /// Its directory.
    pub dir: Arc<Path>,
    /// The topic's settings.
    pub config: Arc<TopicConfig>,
    /// Its leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Whether this broker leads it, so that the epoch begins at the end of the log.
    pub is_leader: bool,
    /// Its records in the write-ahead log.
    pub redo: Vec<RedoRecord>,
    /// Log start offsets from the checkpoint, of whichever generations of the log it has.
    pub log_start_offsets: LogOffsets,
    /// How far they have reached, according to their high watermark and the log cleaner.
    pub reached_offsets: LogOffsets,
    /// Its segment checkpoint, if the previous run wrote one.
    pub segment_checkpoint: Option<Arc<SegmentCheckpoint>>,
    /// Set if records are to be removed from the end of the log first.
    pub truncation: Option<Truncation>,
    /// The copy in the same log directory, if the partition was moved here.
    pub copy: Option<CompleteCopy>,
    /// What the start has read of the directory, if this is the first attempt to open it.
    pub found: Option<Box<FoundFiles>>,
}

/// Removes the end of a log, or all of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Truncation {
    /// Base offset of the log's first segment.
    pub first_segment: Offset,
    /// Batches with records at or after this offset are removed.
    pub end_offset: Offset,
    /// Whether the earlier batches are removed too. The log then starts at `end_offset`.
    pub is_restart: bool,
    /// Whether the next batch may follow a gap, because the leader's log was compacted.
    pub has_offset_gaps: bool,
    /// With a restart: the remote segment after which the log continues.
    pub rebuild: Option<Box<Rebuild>>,
    /// The end of the log, if the removed records have to be quarantined.
    pub quarantines_until: Option<Offset>,
}

/// A partition to be quarantined.
#[derive(Debug)]
pub struct Quarantine {
    /// The partition.
    pub partition: TopicPartition,
    /// Its directory.
    pub dir: Arc<Path>,
    /// The records that its segment files may lack.
    pub redo: Vec<RedoRecord>,
    /// What the operator has to know.
    pub note: QuarantineNote,
}

/// A snapshot of the metadata to be written.
#[derive(Debug)]
pub struct MetadataSnapshot {
    /// The directory of the metadata log.
    pub dir: Arc<Path>,
    /// The metadata. Their records are durable.
    pub image: Arc<MetadataImage>,
    /// The control records that describe the quorum.
    pub quorum: Vec<ControlRecord>,
    /// How long old snapshots are kept.
    pub settings: SnapshotSettings,
    /// The sealed segments of the log.
    pub sealed: Vec<SealedSegment>,
    /// Size of its other segments.
    pub active_bytes: u64,
    /// The current time.
    pub now_ms: TimestampMs,
}

/// A log to be cleaned.
#[derive(Debug)]
pub struct Compaction {
    /// The partition.
    pub partition: TopicPartition,
    /// Its directory.
    pub dir: Arc<Path>,
    /// The sealed segments that may be cleaned, from the first one of the log on.
    pub segments: Vec<SealedSegment>,
    /// The offset up to which the log was cleaned before.
    pub first_dirty_offset: Offset,
    /// The topic's settings.
    pub config: Arc<TopicConfig>,
    /// The time from which delete horizons count.
    pub now_ms: TimestampMs,
    /// The last record of each idempotent producer.
    pub producers: BTreeMap<ProducerId, LastRecord>,
    /// The aborted transactions with records in `segments` whose marker is in an open segment.
    pub recently_aborted: Vec<AbortedTransaction>,
    /// The limits of the cleaner.
    pub limits: CleanerLimits,
}

/// What a cleaning has done.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct CompactionSummary {
    /// The offset up to which the log is clean now.
    pub clean_offset: Offset,
    /// Size of the rewritten segments before the cleaning.
    pub bytes_before: u64,
    /// Their size now.
    pub bytes_after: u64,
    /// Size of the temporary file with sorted keys. Zero if the offset map was used.
    pub spilled_bytes: u64,
    /// Number of records in these segments before.
    pub records_before: u64,
    /// Their number now.
    pub records_after: u64,
    /// The time from which on all tombstones that are left can be removed. None if there are none.
    pub last_delete_horizon_ms: Option<TimestampMs>,
}

/// How a write to segments shares the disk. A flush waits for everything that the device has accepted before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WritePriority {
    /// Appends wait for it, so it starts at once.
    Urgent,
    /// Large appends wait for it, and no small ones are expected, so it is flushed in large parts.
    Bulk,
    /// Records of a follower that is behind: large parts for throughput, but few at a time however many partitions are behind.
    CatchUp,
    /// Nothing waits for it: small parts, one at a time.
    Background,
}
