//! One partition: its log, offsets, producers, leader epochs and pending acknowledgements.
//!
//! A partition belongs to one shard, which alone changes it. This module neither waits nor does I/O: it returns
//! what has to be read or written as data.

pub mod acks;
pub mod append;
mod arrivals;
pub mod cleaning;
pub mod commit;
pub mod epochs;
mod estimate_timestamp;
pub mod find;
pub mod in_sync;
pub mod offsets;
pub mod producer_snapshot;
pub mod producers;
pub mod reading;
pub mod remote_producers;
pub mod replacement;
pub mod replication;
pub mod retention;
pub mod role;
mod sealed;
pub mod segment_checkpoint;
#[cfg(test)]
mod test_partition;
pub mod tier;
mod transactions;
mod unreplicated;
pub mod work;

use std::path::Path;
use std::sync::Arc;

use acks::PendingAcks;
pub use append::{Admitted, AppendError};
use arrivals::Arrivals;
use epochs::LeaderEpochs;
use millrace_base::limits::{ALLOCATE_STEP_MAX, UNREAD_MS};
use millrace_formats::types::{Generation, LeaderEpoch, LogId, Nanos, Offset, TopicPartition};
use millrace_metadata::topic_config::TopicConfig;
use offsets::LogOffsets;
use producers::ProducerStates;
use role::Role;
use sealed::SealedSegments;
use tier::Tier;
use work::RecentWork;

use crate::log::segment::{OpenSegment, SealedSegment};

/// A log after recovery.
#[derive(Debug)]
pub struct RecoveredLog {
    /// Generation of the log.
    pub generation: Generation,
    /// The generation that this recovery has ended. Its high watermark holds for the records that are left.
    pub ended_generation: Option<Generation>,
    /// Whether the log was ever compacted, so that offsets may be missing.
    pub is_compacted: bool,
    /// Offset of the first record.
    pub log_start_offset: Offset,
    /// Sealed segments, oldest first.
    pub sealed: Vec<SealedSegment>,
    /// The active segment.
    pub active: OpenSegment,
    /// Idempotent producers.
    pub producers: ProducerStates,
    /// Leader epochs.
    pub epochs: LeaderEpochs,
    /// What is known of the remote part.
    pub tier: Tier,
    /// See [`Partition::unrecoverable_tail`].
    pub unrecoverable_tail: Option<Offset>,
}

impl RecoveredLog {
    /// A log without records that begins at `next_offset`.
    #[must_use]
    pub fn empty(next_offset: Offset, config: &TopicConfig) -> Self {
        Self {
            generation: 0,
            ended_generation: None,
            is_compacted: false,
            log_start_offset: next_offset,
            sealed: Vec::new(),
            active: OpenSegment::new(next_offset, append::index_rules(config)),
            producers: ProducerStates::default(),
            epochs: LeaderEpochs::default(),
            tier: Tier::default(),
            unrecoverable_tail: None,
        }
    }
}

/// One partition of a topic. `W` identifies the callers that wait for its appends.
#[derive(Debug)]
pub struct Partition<W> {
    /// Identity of the partition.
    pub id: TopicPartition,
    /// The log's generation.
    generation: Generation,
    is_compacted: bool,
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Directory of the log.
    pub dir: Arc<Path>,
    /// Settings of the topic.
    pub config: Arc<TopicConfig>,
    /// Epoch of the current leader, which may be another broker.
    pub leader_epoch: LeaderEpoch,
    role: Role,
    /// As a follower, the high watermark that the leader has reported.
    leader_high_watermark: Offset,
    /// As a follower, the log start offset that the leader has reported. The log may not be durable that far yet.
    pub leader_log_start: Offset,
    /// As a follower, the last epoch whose leader has told it where an empty log continues, or -1.
    pub(crate) placed_in_epoch: LeaderEpoch,
    /// As a follower, the last leader epoch that it has adopted for an empty log, or -1.
    adopted_epoch: LeaderEpoch,
    /// Log start, log end and the offsets between them.
    pub offsets: LogOffsets,
    /// Idempotent producers.
    pub producers: ProducerStates,
    /// Leader epochs.
    pub epochs: LeaderEpochs,
    /// What is known of the remote part.
    pub tier: Tier,
    /// Set if flushed records at the end of the log are unreadable: the log ended at this offset or later. Since the true end is
    /// unknown, nothing is appended or truncated until the partition has been repaired.
    pub unrecoverable_tail: Option<Offset>,
    /// Appends that wait for their acknowledgement.
    pub acks: PendingAcks<W>,
    /// Time of the last append.
    pub last_append: Nanos,
    arrivals: Arrivals,
    /// Time of the last fetch by a consumer or follower.
    pub last_read: Option<Nanos>,
    /// Time of the last fetch that got records from memory.
    pub last_cache_hit: Option<Nanos>,
    /// What its appends and reads have cost recently.
    pub work: RecentWork,
    /// Records that were appended since the partition was opened.
    pub appended_records: u64,
    /// Bytes that were appended since the partition was opened.
    pub appended_bytes: u64,
    /// Batches that were appended as the leader since the partition was opened.
    pub led_batches: u64,
    /// Those of `appended_records` that were copied from a leader.
    pub replicated_records: u64,
    /// Those of `appended_bytes` that were copied from a leader.
    pub replicated_bytes: u64,
    /// Whether a commit is writing straight to the segments, without the write-ahead log.
    is_committing: bool,
    /// Segments from this offset on are being cleaned. Retention stops before them.
    replacing_from: Option<Offset>,
    /// Disk space that is kept reserved after the end of the active segment. Bytes.
    reserved_bytes: u64,
    /// How far ahead of its content a segment file is allocated at most. Bytes.
    allocate_step_max: u64,
    /// The size at which a segment ends early, because the disk has little space. Bytes.
    early_roll_bytes: u64,
    /// Bytes of the segments that were rolled since the partition was opened. The active segment begins at this
    /// position of the log, see [`Partition::log_position`].
    rolled_bytes: u64,
    sealed: SealedSegments,
    /// Segments with records in memory, oldest first. The last one is active, the others are being sealed.
    open: Vec<OpenSegment>,
}

impl<W> Partition<W> {
    /// Creates a partition with a recovered log. This broker leads it and has its only replica.
    #[must_use]
    pub fn new(
        id: TopicPartition,
        topic: Arc<str>,
        dir: Arc<Path>,
        config: Arc<TopicConfig>,
        leader_epoch: LeaderEpoch,
        recovered: RecoveredLog,
    ) -> Self {
        let end = recovered.active.next_offset;
        let mut partition = Self::replica(id, topic, dir, config, end, recovered);
        partition.leader_epoch = leader_epoch;
        partition.epochs.assign(leader_epoch, end);
        partition.role = Role::Leader(None);
        partition
    }

    /// Creates a partition with a recovered log, of which every in-sync replica had the records before `high_watermark`. It is a
    /// follower until [`Partition::apply_leadership`] says otherwise.
    #[must_use]
    pub fn replica(
        id: TopicPartition,
        topic: Arc<str>,
        dir: Arc<Path>,
        config: Arc<TopicConfig>,
        high_watermark: Offset,
        recovered: RecoveredLog,
    ) -> Self {
        let RecoveredLog {
            ended_generation: _,
            generation,
            is_compacted,
            log_start_offset,
            sealed,
            active,
            mut producers,
            epochs,
            tier,
            unrecoverable_tail,
        } = recovered;
        let end = active.next_offset;
        let start = log_start_offset.min(end);
        // Only committed records are uploaded.
        let first = sealed.first().map_or(active.base_offset, |first| first.base_offset);
        let committed = if tier.is_on() { start.max(first) } else { start };
        let high_watermark = high_watermark.clamp(committed, end);
        producers.advance(high_watermark);
        let unstable = producers.first_unstable_offset();
        let offsets = LogOffsets::new(start, high_watermark, end, unstable);
        Self {
            id,
            generation,
            is_compacted,
            topic,
            dir,
            config,
            leader_epoch: -1,
            role: Role::Follower,
            leader_high_watermark: high_watermark,
            leader_log_start: 0,
            placed_in_epoch: -1,
            adopted_epoch: -1,
            offsets,
            producers,
            epochs,
            tier,
            unrecoverable_tail,
            acks: PendingAcks::default(),
            last_append: Nanos::default(),
            arrivals: Arrivals::default(),
            last_read: None,
            last_cache_hit: None,
            work: RecentWork::default(),
            appended_records: 0,
            appended_bytes: 0,
            led_batches: 0,
            replicated_records: 0,
            replicated_bytes: 0,
            is_committing: false,
            replacing_from: None,
            reserved_bytes: 0,
            allocate_step_max: ALLOCATE_STEP_MAX,
            early_roll_bytes: u64::MAX,
            rolled_bytes: 0,
            sealed: SealedSegments::new(sealed),
            open: vec![active],
        }
    }

    /// Identifies the log and its current generation.
    #[must_use]
    pub fn log_id(&self) -> LogId {
        LogId { partition: self.id, generation: self.generation }
    }

    /// Whether the log is prepared for gaps in its offsets, because `partition.metadata` says that it is or was compacted.
    #[must_use]
    pub fn has_offset_gaps(&self) -> bool {
        self.is_compacted
    }

    /// Keeps space reserved after the end of the log, so that it accepts appends even if the disk is full.
    pub fn reserve_space(&mut self, bytes: u64) {
        self.reserved_bytes = bytes;
    }

    /// Whether space is reserved after the end of the log.
    #[must_use]
    pub fn has_reserved_space(&self) -> bool {
        self.reserved_bytes > 0 && (self.active().has_file || self.active().bytes() > 0)
    }

    /// The segment that receives appends.
    #[must_use]
    pub fn active(&self) -> &OpenSegment {
        self.open.last().expect("there is always an active segment")
    }

    fn active_mut(&mut self) -> &mut OpenSegment {
        self.open.last_mut().expect("there is always an active segment")
    }

    /// Sealed segments, oldest first.
    #[must_use]
    pub fn sealed(&self) -> &[SealedSegment] {
        &self.sealed
    }

    /// Segments with records in memory, oldest first.
    pub fn open_segments(&self) -> impl Iterator<Item = &OpenSegment> {
        self.open.iter()
    }

    /// Size of all segments. Bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.sealed.iter().map(|segment| segment.bytes).sum::<u64>()
            + self.open.iter().map(OpenSegment::bytes).sum::<u64>()
    }

    /// The number of local segments.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.sealed.len() + self.open.len()
    }

    /// Memory used by recent records. Bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.open.iter().map(|segment| segment.tail.memory_bytes()).sum()
    }

    /// Memory used by the indexes of open segments. Bytes.
    #[must_use]
    pub fn index_bytes(&self) -> usize {
        self.open.iter().map(|segment| segment.index.memory_bytes()).sum()
    }

    /// Leaves out entries of the active segment's indexes until they take about `bytes_max` at most.
    pub fn thin_index(&mut self, bytes_max: usize) {
        self.active_mut().index.thin(bytes_max);
    }

    /// Size of the records that are not in segment files yet. Bytes.
    #[must_use]
    pub fn unwritten_bytes(&self) -> u64 {
        self.open.iter().map(OpenSegment::unwritten_bytes).sum()
    }

    /// Whether there are appends that are not part of a commit yet.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        self.open.iter().any(|segment| segment.unscheduled_bytes() > 0)
    }

    /// Whether a consumer or follower has fetched within [`UNREAD_MS`].
    pub(crate) fn has_readers(&self, now: Nanos) -> bool {
        self.last_read.is_some_and(|read| now.ms_since(read) <= UNREAD_MS)
    }

    /// Releases memory of records that are in segment files, but keeps the last `keep` bytes for consumers near the
    /// end of the log. Returns the number of bytes released.
    pub fn release_memory(&mut self, keep: u64) -> usize {
        let mut released = 0;
        for segment in &mut self.open {
            released += segment.release_memory(segment.tail.end().saturating_sub(keep));
        }
        released
    }
}
