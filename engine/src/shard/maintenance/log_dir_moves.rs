//! Moves of partitions to other log directories, which other shards serve. `docs/internals/decisions/0024-moving-partitions.md` describes the
//! protocol and how it survives a crash.
//!
//! [`crate::log_dir_move`] copies the files and asks the shard what to do next. The shard that has the partition decides what is
//! copied, and when the partition stops accepting appends. The new shard queues calls until it has the files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::limits::MOVE_TAIL_BYTES_MAX;
use millrace_formats::types::{LogId, Offset, ShardId, TopicPartition};
use millrace_metadata::delta::PartitionOfTopic;

use crate::log::segment::SealedSegment;
use crate::partition::append::Clock;
use crate::shard::call::ReplyTo;
use crate::shard::commit::flush::flush_and_trim;
use crate::shard::event::Effect;
use crate::shard::opening::QueuedItem;
use crate::shard::partitions::removal::Evidence;
use crate::shard::{PartitionState, Shard};

/// Moves a partition to a log directory. If the partition is there already, its current move is cancelled.
#[derive(Debug)]
pub struct MovePartition {
    /// The partition.
    pub partition: TopicPartition,
    /// Index of the log directory in `log.dirs`.
    pub log_dir: usize,
    /// Path of the log directory.
    pub path: Arc<Path>,
}

/// A partition cannot be moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    /// The partition is not on this shard.
    #[error("this broker does not have the partition")]
    NotFound,
    /// The log directory of the partition has failed.
    #[error("the log directory failed")]
    Storage,
    /// An earlier move is about to end, and can no longer be cancelled.
    #[error("the previous move of the partition is about to end")]
    AlmostDone,
}

/// Asks what to do next for a move.
#[derive(Debug, Clone, Copy)]
pub struct ContinueMove {
    /// The partition.
    pub partition: TopicPartition,
    /// Number of the move.
    pub number: u64,
    /// What was copied so far.
    pub copied: CopiedLog,
}

/// Gives up a move. The partition accepts appends again.
#[derive(Debug, Clone, Copy)]
pub struct AbandonMove {
    /// The partition.
    pub partition: TopicPartition,
    /// Number of the move.
    pub number: u64,
}

/// The part of a log that was copied to another log directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CopiedLog {
    /// Size of the copied segments. Bytes.
    pub bytes: u64,
    /// Offset after the last copied segment.
    pub end_offset: Offset,
}

/// The next step of a move.
#[derive(Debug)]
pub enum MoveStep {
    /// The move was cancelled, or the partition is gone.
    Cancelled,
    /// Ask again soon.
    Wait,
    /// Copy this segment.
    Copy {
        /// The segment.
        segment: SealedSegment,
        /// The maximum rate of all moves together, if there is one.
        bytes_per_second: Option<u64>,
    },
    /// Copy what is left. The log does not change any more.
    Finish(Box<ClosedLog>),
}

/// A log that is complete in its files and accepts no appends.
#[derive(Debug, Clone)]
pub struct ClosedLog {
    /// The log.
    pub log: LogId,
    /// Base offset of the first segment.
    pub first_segment: Offset,
    /// Base offset of the active segment.
    pub active_segment: Offset,
    /// Size of the active segment. Bytes.
    pub active_bytes: u64,
    /// Offset after the last record.
    pub end_offset: Offset,
    /// Content of `leader-epoch-checkpoint`.
    pub epochs: Bytes,
    /// The log start offset, if it differs from the base offset of the first segment.
    pub log_start: Option<Offset>,
    /// The offset up to which the log is clean, if it is compacted.
    pub clean_offset: Option<Offset>,
}

/// A complete copy of a log that its new shard has to open.
#[derive(Debug, Clone)]
pub struct CompleteCopy {
    /// Its directory.
    pub path: Arc<Path>,
    /// Offset after its last record. If the files end earlier, records were lost.
    pub end_offset: Offset,
}

/// Asks shard 0 which shard of another log directory will have a partition. There is none if the replica was removed.
#[derive(Debug, Clone, Copy)]
pub struct ReserveShard {
    /// The partition.
    pub partition: TopicPartition,
    /// Index of the log directory in `log.dirs`.
    pub log_dir: usize,
}

/// Announces a partition to the shard that will have it.
#[derive(Debug)]
pub struct AnnouncePartition {
    /// The log.
    pub log: ClosedLog,
    /// Directory of the complete copy.
    pub copy: Arc<Path>,
}

/// Opens a partition whose previous shard has removed its files. Replies with false if the partition was deleted.
#[derive(Debug)]
pub struct OpenMovedPartition(pub TopicPartition);

/// A move that starts.
#[derive(Debug)]
pub struct StartedMove {
    /// The partition.
    pub partition: TopicPartition,
    /// Name of its topic.
    pub topic: Arc<str>,
    /// Its directory.
    pub dir: Arc<Path>,
    /// Number of the move on this shard.
    pub number: u64,
    /// Index of the target log directory.
    pub log_dir: usize,
    /// Path of the target log directory.
    pub target: Arc<Path>,
}

/// The copy of a partition that is being moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FutureReplica {
    /// Index of the target log directory.
    pub log_dir: usize,
    /// What it has of the log.
    pub copied: CopiedLog,
}

/// The moves from and to a shard.
#[derive(Debug, Default)]
pub struct LogDirMoves {
    started: u64,
    outgoing: BTreeMap<TopicPartition, OutgoingMove>,
    /// Complete copies of partitions that this shard has to open.
    incoming: BTreeMap<TopicPartition, CompleteCopy>,
}

#[derive(Debug)]
struct OutgoingMove {
    number: u64,
    replica: FutureReplica,
    /// Whether the partition accepts no appends any more.
    is_closed: bool,
}

impl LogDirMoves {
    /// Whether the partition is about to be handed over, so that its log must not change.
    pub(in crate::shard) fn is_closed(&self, id: TopicPartition) -> bool {
        !self.outgoing.is_empty() && self.outgoing.get(&id).is_some_and(|moving| moving.is_closed)
    }

    /// Whether the partition is being moved to another log directory. Its segments must not be replaced.
    pub(in crate::shard) fn is_moving(&self, id: TopicPartition) -> bool {
        self.outgoing.contains_key(&id)
    }

    /// The copy of a partition that is being moved.
    pub(in crate::shard) fn future_replica(&self, id: TopicPartition) -> Option<FutureReplica> {
        self.outgoing.get(&id).map(|moving| moving.replica)
    }

    /// The copy that a partition of this shard has to be opened from.
    pub(in crate::shard) fn copy_to_open(&self, id: TopicPartition) -> Option<CompleteCopy> {
        self.incoming.get(&id).cloned()
    }

    /// The partition was opened, truncated or removed.
    pub(in crate::shard) fn forget(&mut self, id: TopicPartition) {
        self.outgoing.remove(&id);
        self.incoming.remove(&id);
    }
}

impl Shard {
    pub(in crate::shard) fn on_move_partition(
        &mut self,
        reply: ReplyTo<MovePartition>,
        request: MovePartition,
        effects: &mut Vec<Effect>,
    ) {
        if self.is_opening(request.partition) {
            let id = request.partition;
            let resume = move |shard: &mut Self, _, effects: &mut _| {
                shard.on_move_partition(reply, request, effects);
            };
            return self.wait_until_open(id, QueuedItem::other(resume), effects);
        }
        let result = self.start_move(request, effects);
        effects.push(reply.with(result));
    }

    fn start_move(
        &mut self,
        request: MovePartition,
        effects: &mut Vec<Effect>,
    ) -> Result<(), MoveError> {
        let MovePartition { partition: id, log_dir, path } = request;
        let (topic, dir) = match self.partitions.get(&id) {
            // The metadata log has to stay in the first log directory.
            Some(PartitionState::Open(partition)) if self.image.topics.partition(id).is_some() => {
                if partition.unrecoverable_tail.is_some() {
                    return Err(MoveError::Storage);
                }
                (Arc::clone(&partition.topic), Arc::clone(&partition.dir))
            }
            Some(PartitionState::Failed | PartitionState::Offline) => {
                return Err(MoveError::Storage);
            }
            _ => return Err(MoveError::NotFound),
        };
        if self.is_offline {
            return Err(MoveError::Storage);
        }
        match self.moves.outgoing.get(&id) {
            Some(moving) if moving.replica.log_dir == log_dir => return Ok(()),
            Some(moving) if moving.is_closed => return Err(MoveError::AlmostDone),
            _ => self.moves.outgoing.remove(&id),
        };
        if self.log_dirs.index_for_shard(self.settings.shard) == log_dir {
            return Ok(());
        }
        self.moves.started += 1;
        let number = self.moves.started;
        let replica = FutureReplica { log_dir, copied: CopiedLog::default() };
        self.moves.outgoing.insert(id, OutgoingMove { number, replica, is_closed: false });
        let started = StartedMove { partition: id, topic, dir, number, log_dir, target: path };
        effects.push(Effect::MovePartition(Box::new(started)));
        Ok(())
    }

    pub(in crate::shard) fn continue_move(
        &mut self,
        now: Clock,
        request: ContinueMove,
        effects: &mut Vec<Effect>,
    ) -> MoveStep {
        let ContinueMove { partition: id, number, copied } = request;
        let moving = self.moves.outgoing.get_mut(&id).filter(|moving| moving.number == number);
        let Some(moving) = moving.filter(|_| !self.is_offline && !self.is_closing) else {
            return MoveStep::Cancelled;
        };
        moving.replica.copied = copied;
        let is_closed = moving.is_closed;
        let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else {
            return MoveStep::Cancelled;
        };
        let mut sealed = partition.sealed().iter();
        if self.cleaner.is_cleaning(id) || partition.is_replacing() {
            return MoveStep::Wait;
        } else if let Some(segment) = sealed.find(|next| next.base_offset >= copied.end_offset) {
            let bytes_per_second = self.dynamic_settings.move_bytes_per_second;
            return MoveStep::Copy { segment: *segment, bytes_per_second };
        } else if self.full_disk.blocks(id) {
            // What is only in memory cannot be written.
            return MoveStep::Wait;
        } else if is_closed && partition.is_complete_on_disk() {
            return MoveStep::Finish(Box::new(self.closed_log(id)));
        }
        if !is_closed && partition.open_segments().count() == 1 {
            if partition.active().bytes() > MOVE_TAIL_BYTES_MAX.get() {
                partition.roll();
            } else {
                moving.is_closed = true;
                self.unload_coordinator(now, id, effects);
            }
        }
        if let Some(partition) = self.partition_mut(id)
            && !partition.is_complete_on_disk()
            && partition.can_write()
            && !partition.is_dirty()
        {
            effects.push(flush_and_trim(id, partition));
        }
        MoveStep::Wait
    }

    /// Ends a move that cannot be completed. The partition accepts appends again.
    pub(in crate::shard) fn abandon_move(
        &mut self,
        now: Clock,
        request: AbandonMove,
        effects: &mut Vec<Effect>,
    ) {
        let id = request.partition;
        let moving = self.moves.outgoing.get(&id);
        let Some(moving) = moving.filter(|moving| moving.number == request.number) else { return };
        let was_closed = moving.is_closed;
        self.moves.outgoing.remove(&id);
        if was_closed {
            self.load_coordinator(now, id, effects);
        }
    }

    fn closed_log(&self, id: TopicPartition) -> ClosedLog {
        let partition = self.partition(id).expect("a partition that is being moved is open");
        let (log, active) = (partition.log_id(), partition.active());
        ClosedLog {
            log,
            first_segment: partition.first_segment(),
            active_segment: active.base_offset,
            active_bytes: active.bytes(),
            end_offset: partition.offsets.log_end(),
            epochs: Bytes::from(partition.epochs.to_text()),
            log_start: self.log_starts.offsets().get(&log).copied(),
            clean_offset: self.cleaner.clean_offsets().get(&log).copied(),
        }
    }

    pub(in crate::shard) fn reserve(&mut self, call: ReserveShard) -> Option<ShardId> {
        self.shard_assignments.reserve(call.partition, call.log_dir)
    }

    /// Prepares for a partition that this shard gets from another one.
    pub(in crate::shard) fn on_partition_announced(&mut self, announced: AnnouncePartition) {
        let AnnouncePartition { log: closed, copy: path } = announced;
        let ClosedLog { log, end_offset, log_start, clean_offset, .. } = closed;
        self.moves.incoming.insert(log.partition, CompleteCopy { path, end_offset });
        if let Some(log_start) = log_start {
            self.log_starts.set(log, log_start);
        }
        if let Some(clean_offset) = clean_offset {
            self.cleaner.set_clean_offset(log, clean_offset);
        }
    }

    /// Applies a new log directory of a partition: this shard lets go of it, or queues calls until it has the files.
    pub(in crate::shard) fn apply_log_dir(
        &mut self,
        now: Clock,
        changed: PartitionOfTopic<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let id = changed.id();
        let is_here = self.image.owners.shard_of(id) == self.settings.shard;
        if !is_here && self.moves.is_closed(id) {
            self.remove_partition(now, changed, Some(Evidence::Copy), effects);
        } else if is_here && self.moves.incoming.contains_key(&id) {
            self.partitions.insert_if_missing(id, PartitionState::Opening(Vec::new()));
        }
    }

    /// Opens a partition that has been moved here. Returns false if the replica was removed meanwhile.
    pub(in crate::shard) fn open_moved_partition(
        &mut self,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let is_here = self.image.owners.placed(id) == Some(self.settings.shard);
        let topic = self.image.topics.by_id(id.topic_id).filter(|_| is_here).cloned();
        let partition = topic.as_ref().and_then(|topic| topic.partition(id.partition));
        let (Some(topic), Some(partition)) = (&topic, partition) else {
            self.moves.incoming.remove(&id);
            return false;
        };
        let waiting = match self.partitions.remove(&id) {
            Some(PartitionState::Opening(waiting)) => waiting,
            _ => Vec::new(),
        };
        self.begin_opening(id, &topic.name, partition, effects);
        self.partitions.insert(id, PartitionState::Opening(waiting));
        true
    }

    /// A partition is open. If it was moved here, the checkpoint files have to know it soon.
    pub(in crate::shard) fn finish_move(&mut self, id: TopicPartition) {
        if self.moves.incoming.remove(&id).is_some() {
            self.checkpointing.advanced();
            self.checkpointing.make_urgent();
        }
    }
}
