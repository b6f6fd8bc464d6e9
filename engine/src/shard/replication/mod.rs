//! Follower replicas: applies what was fetched from leaders.
//!
//! The server fetches ([`Fetched`] is the result for one partition), but only this module decides what happens to the log. Records are
//! committed like those of clients. Everything that removes records closes the partition and opens it again, see
//! [`crate::shard::truncation`].

pub mod follower_fetches;
mod high_watermarks;
pub mod in_sync;
pub mod leadership;
pub mod log_summaries;
pub mod mirroring;
pub mod record_deletions;
pub mod repairs;
pub mod timeline;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_base::limits::CATCH_UP_UNWRITTEN_BYTES_MAX;
use millrace_formats::types::{LeaderEpoch, Nanos, NodeId, Offset, TopicPartition};
use millrace_metadata::topics::NO_LEADER;

use crate::log::offset_checkpoint::LogOffsets;
use crate::partition::append::Clock;
use crate::partition::replication::{Appended, LogObstacle, ReplicaPosition, ReplicationError};
use crate::partition::{AppendError, Partition};
use crate::shard::call::{EpochEnd, ReadError, ReplyTo};
use crate::shard::event::{Effect, Job, Truncation};
use crate::shard::opening::QueuedItem;
use crate::shard::pending::CallItem;
use crate::shard::query::QueryKind;
use crate::shard::tiering::Rebuild;
use crate::shard::{PartitionState, PendingAppend, Shard};

/// Applies what was fetched from leaders.
#[derive(Debug)]
pub struct Replicate {
    /// At most one item for each partition.
    pub items: Vec<ReplicateItem>,
}

/// What was fetched for one partition.
#[derive(Debug)]
pub struct ReplicateItem {
    /// The partition.
    pub partition: TopicPartition,
    /// The leader epoch that the fetch named.
    pub leader_epoch: LeaderEpoch,
    /// The result of the fetch.
    pub fetched: Fetched,
}

/// The result of fetching from the leader of a partition.
#[derive(Debug)]
pub enum Fetched {
    /// The offset exists.
    Records {
        /// The offset that was fetched from.
        offset: Offset,
        /// Whole batches from there on. A partial one at the end is ignored.
        records: Bytes,
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start_offset: Offset,
    },
    /// The leader's log diverges from this replica's. Both have the records before this point (KIP-595).
    Diverging(EpochEnd),
    /// The leader has the offset only in the remote tier, so the replica continues after a remote segment.
    Tiered(Box<Rebuild>),
    /// The offset is outside the leader's log.
    OutOfRange {
        /// The leader's log start offset.
        log_start_offset: Offset,
        /// The end of the leader's log.
        log_end_offset: Offset,
    },
}

/// Asks where to continue to fetch these partitions.
#[derive(Debug)]
pub struct GetReplicaPositions(pub Vec<TopicPartition>);

type ReplicationResult = Result<ReplicaPosition, ReplicationError>;

pub(super) const REPLICATE: QueryKind<Replicate, ReplicateItem, ReplicationResult> = QueryKind {
    partition: |item| item.partition,
    run: |shard, now, item, place, effects| {
        shard.replicate(now, QueuedReplication { item, place }, effects)
    },
    pending: |queries| &mut queries.replications,
};

pub(super) const REPLICA_POSITIONS: QueryKind<
    GetReplicaPositions,
    TopicPartition,
    ReplicationResult,
> = QueryKind {
    partition: |id| *id,
    run: |shard, _, id, _, _| Some(shard.replica_position(id)),
    pending: |queries| &mut queries.replica_positions,
};

/// Fetched records that are not in their partition's log yet.
#[derive(Debug)]
pub struct QueuedReplication {
    item: ReplicateItem,
    place: CallItem,
}

/// Waits until there are partitions whose leader has changed.
#[derive(Debug)]
pub struct AwaitFollowed;

/// A partition whose leader has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowedPartition {
    /// The partition.
    pub partition: TopicPartition,
    /// The leader, and where to start to fetch from it. None if this shard does not follow anybody.
    pub leader: Option<(NodeId, ReplicaPosition)>,
}

/// The follower replicas of a shard.
#[derive(Debug, Default)]
pub struct Replication {
    /// Fetched records that wait for memory, in order of arrival.
    deferred: VecDeque<QueuedReplication>,
    /// The caller that waits for new leaders.
    waiter: Option<ReplyTo<AwaitFollowed>>,
    /// Whether there has ever been a waiter. A single node has none.
    is_watched: bool,
    /// Partitions whose leader may have changed since the last reply.
    changed: BTreeSet<TopicPartition>,
    /// The high watermarks on disk. A replica only learns them from others, so it remembers them for the time after a restart.
    high_watermarks: Arc<LogOffsets>,
    /// Whether their last write may have failed.
    is_unsaved: bool,
    next_checkpoint: Option<Nanos>,
}

impl Replication {
    /// Starts with the high watermarks of the previous run.
    #[must_use]
    pub fn new(high_watermarks: Arc<LogOffsets>) -> Self {
        Self { high_watermarks, ..Self::default() }
    }

    /// The high watermarks that are on disk.
    pub fn saved_high_watermarks(&self) -> &LogOffsets {
        &self.high_watermarks
    }

    /// A write has failed, which may have been that of the high watermarks.
    pub fn write_failed(&mut self) {
        self.is_unsaved = self.is_watched;
    }

    /// When the high watermarks are written to disk.
    #[must_use]
    pub fn next(&self) -> Nanos {
        self.next_checkpoint.unwrap_or(Nanos::NEVER)
    }

    /// The role, the leader or the leader epoch of a partition has changed.
    pub(super) fn leader_changed(&mut self, id: TopicPartition) {
        if self.is_watched {
            self.changed.insert(id);
        }
    }

    /// None of the partitions can follow a leader any more.
    pub(super) fn all_changed(&mut self, ids: impl Iterator<Item = TopicPartition>) {
        if self.is_watched {
            self.changed.extend(ids);
        }
    }

    /// Whether fetched records of this partition wait for memory.
    pub(super) fn has_deferred(&self, id: TopicPartition) -> bool {
        self.deferred.iter().any(|queued| queued.item.partition == id)
    }

    /// Whether fetched records wait for memory.
    pub(super) fn is_waiting(&self) -> bool {
        !self.deferred.is_empty()
    }
}

/// Stores the leader epochs of a partition, after they have changed.
pub(super) fn write_epochs(partition: &Partition<PendingAppend>) -> Effect {
    let (dir, text) = (Arc::clone(&partition.dir), partition.epochs.to_text().into());
    Effect::Run(Job::WriteEpochs { dir, text })
}

/// How to reopen a log so that it can take the next batch.
fn preparation(partition: &Partition<PendingAppend>, obstacle: LogObstacle) -> Truncation {
    let (end_offset, is_restart) = match obstacle {
        LogObstacle::OffsetGap => (partition.offsets.log_end(), false),
        LogObstacle::Start(offset) => (offset, true),
    };
    Truncation {
        first_segment: partition.first_segment(),
        end_offset,
        is_restart,
        has_offset_gaps: !is_restart,
        ..Truncation::default()
    }
}

impl Shard {
    pub(super) fn on_await_followed(&mut self, reply: ReplyTo<AwaitFollowed>) {
        if !std::mem::replace(&mut self.replication.is_watched, true) {
            let followed = self.partitions.iter().filter_map(|(id, state)| match state {
                PartitionState::Open(partition) if !partition.is_leader() => Some(*id),
                _ => None,
            });
            self.replication.changed = followed.collect();
        }
        self.replication.waiter = Some(reply);
    }

    /// Reports new leaders to the caller that waits for them.
    pub(super) fn report_leaders(&mut self, effects: &mut Vec<Effect>) {
        if self.replication.changed.is_empty() {
            return;
        }
        let Some(reply) = self.replication.waiter.take() else { return };
        let changed = std::mem::take(&mut self.replication.changed);
        // Partitions that are opening are reported when they are open.
        let changed = changed.into_iter().filter(|id| !self.is_opening(*id));
        let followed = |partition| FollowedPartition {
            partition,
            leader: self.leader_of(partition).zip(self.replica_position(partition).ok()),
        };
        let followed: Vec<_> = changed.map(followed).collect();
        if followed.is_empty() {
            self.replication.waiter = Some(reply);
        } else {
            effects.push(reply.with(followed));
        }
    }

    fn leader_of(&self, id: TopicPartition) -> Option<NodeId> {
        let topic = self.image.topics.by_id(id.topic_id)?;
        let leader = self.leadership(&topic.name, topic.partition(id.partition)?).leader;
        (leader != NO_LEADER).then_some(leader)
    }

    fn replica_position(&self, id: TopicPartition) -> ReplicationResult {
        if self.is_offline {
            return Err(ReplicationError::Storage);
        }
        let partition = self.partition(id).ok_or(match self.unavailable_reason(id) {
            ReadError::Storage => ReplicationError::Storage,
            _ => ReplicationError::NotFollower,
        })?;
        partition.check_follower(partition.leader_epoch)?;
        Ok(partition.replica_position(partition.offsets.durable()))
    }

    /// Applies the result of one fetch. None means that its call is completed later.
    fn replicate(
        &mut self,
        now: Clock,
        queued: QueuedReplication,
        effects: &mut Vec<Effect>,
    ) -> Option<ReplicationResult> {
        let ReplicateItem { partition: id, leader_epoch, .. } = queued.item;
        let (is_full, refusal) = (self.must_wait_for_memory(), self.refusal(id));
        let Some(partition) = self.partition_mut(id) else {
            return Some(Err(ReplicationError::NotFollower));
        };
        if let Err(error) = partition.check_follower(leader_epoch) {
            return Some(Err(error));
        }
        if refusal.is_some() {
            return Some(Err(ReplicationError::Storage));
        }
        let (log_end, first_segment) = (partition.offsets.log_end(), partition.first_segment());
        if let Fetched::Records { offset, .. } = queued.item.fetched
            && offset != log_end
        {
            // The log was changed after the fetch, or still got records of an earlier leader.
            if partition.offsets.durable() == log_end {
                return Some(self.replica_position(id));
            }
            partition.acks.wait_for_leader(log_end, PendingAppend::Replication(queued.place));
            return None;
        }
        let cut = |end_offset| Truncation { first_segment, end_offset, ..Truncation::default() };
        let (known_epoch, leader_end) = match queued.item.fetched {
            Fetched::Diverging(end) => (Some(end.epoch), None),
            Fetched::OutOfRange { log_end_offset, .. } => (None, Some(log_end_offset)),
            _ => (None, None),
        };
        let truncation = match queued.item.fetched {
            // The leader has what this replica has lost.
            _ if partition.unrecoverable_tail.is_some() => Some(cut(log_end)),
            Fetched::Records { .. } if is_full => {
                self.replication.deferred.push_back(queued);
                return None;
            }
            Fetched::Records { .. } => return self.append_fetched(now, queued, effects),
            Fetched::Diverging(end) => Some(cut(partition.divergence(end))),
            Fetched::OutOfRange { log_end_offset, .. } if log_end_offset < log_end => {
                Some(cut(log_end_offset))
            }
            Fetched::OutOfRange { log_start_offset: start, .. } if start > log_end => {
                Some(Truncation { is_restart: true, ..cut(start) })
            }
            Fetched::Tiered(rebuild) if partition.tier.is_on() && rebuild.offset > log_end => {
                if let Err(error) = rebuild.check(leader_epoch) {
                    return Some(Err(error));
                }
                let start = cut(rebuild.log_start);
                Some(Truncation { is_restart: true, rebuild: Some(rebuild), ..start })
            }
            Fetched::OutOfRange { .. } | Fetched::Tiered(_) => None,
        };
        let Some(truncation) = truncation.filter(|cut| {
            cut.is_restart || cut.end_offset < log_end || partition.unrecoverable_tail.is_some()
        }) else {
            if partition.keep_position(known_epoch) {
                effects.push(write_epochs(partition));
            }
            return Some(self.replica_position(id));
        };
        tracing::info!(topic = %partition.topic, partition = id.partition, log_end,
            new_end = truncation.end_offset, is_restart = truncation.is_restart, leader_epoch,
            "the log differs from the leader's: removing records");
        let restart =
            leader_end.filter(|_| truncation.is_restart).map(|end| truncation.end_offset..end);
        let place = queued.place;
        self.reopen_truncated(now, None, id, truncation, effects);
        let resume = move |shard: &mut Self, _, effects: &mut _| {
            if let Some(leader_log) = restart {
                shard.note_restart(id, leader_epoch, leader_log, effects);
            }
            let position = shard.replica_position(id);
            shard.complete_query(place, position, &REPLICATE, effects);
        };
        self.wait_until_open(id, QueuedItem::other(resume), effects);
        None
    }

    /// The log has been restarted where that of its leader in `epoch` begins.
    fn note_restart(
        &mut self,
        id: TopicPartition,
        epoch: LeaderEpoch,
        leader_log: Range<Offset>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(partition) = self.partition_mut(id).filter(|it| it.check_follower(epoch).is_ok())
        else {
            return;
        };
        partition.placed_in_epoch = epoch;
        partition.adopt_epoch_if_empty(leader_log.start, leader_log.end);
        if partition.epochs.latest().is_some() {
            effects.push(write_epochs(partition));
        }
    }

    /// Appends fetched batches. If the log has to be prepared for them, it is reopened first.
    fn append_fetched(
        &mut self,
        now: Clock,
        queued: QueuedReplication,
        effects: &mut Vec<Effect>,
    ) -> Option<ReplicationResult> {
        let QueuedReplication { mut item, place } = queued;
        let id = item.partition;
        let Fetched::Records { ref records, high_watermark, log_start_offset, .. } = item.fetched
        else {
            return None;
        };
        let PartitionState::Open(partition) = self.partitions.get_mut(&id)? else { return None };
        let epoch_before = partition.epochs.latest();
        let result =
            self.memory.track(partition, |log| log.append_fetched(&self.pool, now, records));
        self.commits.note_appends(partition);
        if records.is_empty() {
            partition.adopt_epoch_if_empty(log_start_offset, high_watermark);
        }
        if partition.epochs.latest() != epoch_before {
            effects.push(write_epochs(partition));
        }
        let end = partition.offsets.log_end();
        match result {
            Err(error) => return Some(Err(error)),
            Ok(Appended::Blocked(obstacle)) => {
                let truncation = preparation(partition, obstacle);
                if let Fetched::Records { offset, .. } = &mut item.fetched {
                    *offset = truncation.end_offset;
                }
                self.reopen_truncated(now, None, id, truncation, effects);
                let resume = move |shard: &mut Self, now, effects: &mut _| {
                    let queued = QueuedReplication { item, place };
                    if let Some(result) = shard.replicate(now, queued, effects) {
                        shard.complete_query(place, result, &REPLICATE, effects);
                    }
                };
                self.wait_until_open(id, QueuedItem::other(resume), effects);
                return None;
            }
            Ok(Appended::All) => {}
        }
        partition.set_leader_high_watermark(high_watermark);
        partition.leader_log_start = log_start_offset;
        self.follow_log_start(now, id, effects);
        let has_memory = !self.is_memory_nearly_full();
        let partition = self.partition_mut(id)?;
        if end <= partition.offsets.durable() {
            return self.position_after_deletion(now, id, place);
        }
        // The leader waits for this replica only if it has all records before the high watermark.
        if (partition.is_catching_up()
            && has_memory
            && partition.unwritten_bytes() <= CATCH_UP_UNWRITTEN_BYTES_MAX.get())
            || inject_fault!(ReplicateBeforeFlush)
        {
            return Some(Ok(partition.replica_position(end)));
        }
        partition.acks.wait_for_leader(end, PendingAppend::Replication(place));
        None
    }

    /// Takes over the log start offset of the leader, as far as the log is durable. The leader reports it only when it changes or comes
    /// with records, so this is repeated when those are durable.
    fn follow_log_start(&mut self, now: Clock, id: TopicPartition, effects: &mut Vec<Effect>) {
        let Some(partition) = self.partition(id) else { return };
        if partition.leader_log_start > partition.offsets.log_start() {
            self.advance_log_start(now, id, partition.leader_log_start, effects);
        }
    }

    /// Deletes the committed records before an offset.
    pub(super) fn advance_log_start(
        &mut self,
        now: Clock,
        id: TopicPartition,
        offset: Offset,
        effects: &mut Vec<Effect>,
    ) {
        let Some(partition) = self.partition_mut(id) else { return };
        let start_before = partition.offsets.log_start();
        let (start, log) = (partition.advance_log_start(offset), partition.log_id());
        if start > start_before {
            self.log_starts.set(log, start);
            self.delete_expired_segments(now, id, effects);
        }
    }

    /// Records that were fetched from a leader are durable, or will not be.
    pub(super) fn complete_replication(
        &mut self,
        now: Clock,
        id: TopicPartition,
        place: CallItem,
        result: Result<(), AppendError>,
        effects: &mut Vec<Effect>,
    ) {
        let result = match result {
            Ok(()) => {
                if !inject_fault!(MissLogStart) {
                    self.follow_log_start(now, id, effects);
                }
                let Some(position) = self.position_after_deletion(now, id, place) else { return };
                position
            }
            Err(AppendError::Storage) => Err(ReplicationError::Storage),
            Err(_) => Err(ReplicationError::NotFollower),
        };
        self.complete_query(place, result, &REPLICATE, effects);
    }

    /// Applies fetched records that waited for memory.
    pub(super) fn retry_deferred_replications(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        while !self.replication.deferred.is_empty()
            && !self.must_wait_for_memory()
            && let Some(queued) = self.replication.deferred.pop_front()
        {
            let place = queued.place;
            if let Some(result) = self.replicate(now, queued, effects) {
                self.complete_query(place, result, &REPLICATE, effects);
            }
        }
    }
}
