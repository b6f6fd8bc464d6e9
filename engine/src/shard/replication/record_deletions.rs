//! Deletions of records, which wait for the disk and for followers.
//!
//! A deletion is complete when every replica has stored its new log start offset, because a restart or another leader would return the
//! records otherwise. Replicas on brokers that are not running do not count, as in Kafka.

use std::collections::BTreeMap;

use millrace_base::limits::LOG_START_WAIT_MS;
use millrace_formats::types::{Clock, Nanos, Offset, TopicPartition};

use super::{REPLICATE, ReplicationResult};
use crate::shard::Shard;
use crate::shard::call::ReadError;
use crate::shard::event::Effect;
use crate::shard::pending::CallItem;
use crate::shard::query::DELETE_RECORDS;

/// Deletes the records of a partition before an offset; -1 means the high watermark.
#[derive(Debug, Clone, Copy)]
pub struct DeleteRecordsItem {
    /// The partition.
    pub partition: TopicPartition,
    /// The new log start offset.
    pub before_offset: Offset,
    /// How long to wait until the followers have deleted the records too.
    pub timeout_ms: u64,
}

/// The deletions of a shard that are not complete.
#[derive(Debug, Default)]
pub struct RecordDeletions {
    /// Those of clients.
    requested: BTreeMap<TopicPartition, Vec<PendingDeletion>>,
    /// Those of leaders, in the order of their deadlines. The next fetch confirms them.
    followed: Vec<FollowedDeletion>,
    /// Whether followers have stopped waiting for the running write of the log start offsets. On a full disk, only the deletions that they
    /// fetch may free space for it.
    is_checkpoint_overdue: bool,
}

#[derive(Debug)]
struct FollowedDeletion {
    partition: TopicPartition,
    deadline: Nanos,
    /// The place of the position from which the follower fetches next.
    place: CallItem,
}

#[derive(Debug)]
struct PendingDeletion {
    /// The log start offset that all replicas must have reached.
    log_start: Offset,
    deadline: Nanos,
    place: CallItem,
}

impl RecordDeletions {
    pub(in crate::shard) fn next_deadline(&self) -> Nanos {
        let requested = self.requested.values().flatten().map(|deletion| deletion.deadline);
        requested
            .chain(self.followed.first().map(|deletion| deletion.deadline))
            .min()
            .unwrap_or(Nanos::NEVER)
    }

    pub(in crate::shard) fn has(&self, id: TopicPartition) -> bool {
        self.requested.contains_key(&id) || self.followed.iter().any(|it| it.partition == id)
    }

    fn add(&mut self, id: TopicPartition, deletion: PendingDeletion) {
        self.requested.entry(id).or_default().push(deletion);
    }
}

impl Shard {
    /// Returns the lowest log start offset of all replicas. None means that some have not stored it yet.
    pub(in crate::shard) fn delete_records(
        &mut self,
        now: Clock,
        request: &DeleteRecordsItem,
        place: CallItem,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Offset>, ReadError> {
        if self.moves.is_closed(request.partition) {
            return Err(ReadError::NotLeader);
        }
        let absence = self.unavailable_reason(request.partition);
        let partition = self.partition_mut(request.partition).ok_or(absence)?;
        partition.check_leader(-1)?;
        let policy = partition.config.cleanup_policy;
        if (policy.compact && !policy.delete) || partition.config.is_mirrored {
            return Err(ReadError::Policy);
        }
        let high_watermark = partition.offsets.high_watermark();
        let before =
            if request.before_offset == -1 { high_watermark } else { request.before_offset };
        if before < 0 || before > high_watermark {
            return Err(ReadError::OutOfRange {
                log_start_offset: partition.offsets.log_start(),
                log_end_offset: high_watermark,
            });
        }
        let start = partition.advance_log_start(before);
        let log = partition.log_id();
        self.log_starts.set(log, start);
        self.delete_expired_segments(now, request.partition, effects);
        let low_watermark = self.low_watermark(request.partition)?;
        if low_watermark >= before {
            return Ok(Some(low_watermark));
        }
        let deadline = now.monotonic.plus_ms(request.timeout_ms.max(LOG_START_WAIT_MS));
        let deletion = PendingDeletion { log_start: before, deadline, place };
        self.deletions.add(request.partition, deletion);
        Ok(None)
    }

    /// The lowest log start offset of all replicas on running brokers, or -1 while that of this replica is not durable.
    fn low_watermark(&self, id: TopicPartition) -> Result<Offset, ReadError> {
        let partition = self.partition(id).ok_or(self.unavailable_reason(id))?;
        partition.check_leader(-1)?;
        if !self.log_starts.is_saved(id) {
            return if self.is_offline { Err(ReadError::Storage) } else { Ok(-1) };
        }
        let cluster = &self.image.cluster;
        let followers = partition.followers().into_iter().flat_map(|followers| followers.iter());
        let running =
            followers.filter(|follower| cluster.broker(follower.id).is_some_and(|it| !it.fenced));
        let log_starts = running.map(|follower| follower.log_start);
        Ok(log_starts.fold(partition.offsets.log_start(), Offset::min))
    }

    /// Completes the deletions in a partition whose replicas may have deleted the records.
    pub(in crate::shard) fn complete_deletions(
        &mut self,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        if self.deletions.requested.is_empty() {
            return;
        }
        let Some(waiting) = self.deletions.requested.remove(&id) else { return };
        let low_watermark = self.low_watermark(id);
        for deletion in waiting {
            match &low_watermark {
                Ok(reached) if *reached < deletion.log_start => self.deletions.add(id, deletion),
                result => {
                    self.complete_query(deletion.place, *result, &DELETE_RECORDS, effects);
                }
            }
        }
    }

    /// Completes the deletions in all partitions, after brokers have been fenced or the disk has changed.
    pub(in crate::shard) fn complete_all_deletions(&mut self, effects: &mut Vec<Effect>) {
        for id in self.deletions.requested.keys().copied().collect::<Vec<_>>() {
            self.complete_deletions(id, effects);
        }
    }

    /// Returns where a follower continues to fetch. None means that the call is completed when its log start offset is durable.
    pub(super) fn position_after_deletion(
        &mut self,
        now: Clock,
        id: TopicPartition,
        place: CallItem,
    ) -> Option<ReplicationResult> {
        if self.log_starts.is_saved(id) || self.deletions.is_checkpoint_overdue {
            return Some(self.replica_position(id));
        }
        let deadline = now.monotonic.plus_ms(LOG_START_WAIT_MS);
        self.deletions.followed.push(FollowedDeletion { partition: id, deadline, place });
        None
    }

    /// The checkpoint file of the log start offsets has been written.
    pub(in crate::shard) fn on_log_starts_saved(&mut self, effects: &mut Vec<Effect>) {
        self.log_starts.saved();
        self.deletions.is_checkpoint_overdue = false;
        self.complete_all_deletions(effects);
        let is_saved = |it: &mut FollowedDeletion| self.log_starts.is_saved(it.partition);
        let saved = self.deletions.followed.extract_if(.., is_saved).collect();
        self.continue_fetching(saved, effects);
    }

    fn continue_fetching(&mut self, deletions: Vec<FollowedDeletion>, effects: &mut Vec<Effect>) {
        for FollowedDeletion { partition, place, .. } in deletions {
            let position = self.replica_position(partition);
            self.complete_query(place, position, &REPLICATE, effects);
        }
    }

    /// Ends the deletions that have waited too long.
    pub(in crate::shard) fn time_out_deletions(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        let overdue = self.deletions.followed.extract_if(.., |it| it.deadline <= now.monotonic);
        let overdue: Vec<_> = overdue.collect();
        self.deletions.is_checkpoint_overdue |= !overdue.is_empty();
        self.continue_fetching(overdue, effects);
        let mut expired = Vec::new();
        for waiting in self.deletions.requested.values_mut() {
            expired.extend(waiting.extract_if(.., |deletion| deletion.deadline <= now.monotonic));
        }
        self.deletions.requested.retain(|_, waiting| !waiting.is_empty());
        for deletion in expired {
            let error = Err(ReadError::TimedOut);
            self.complete_query(deletion.place, error, &DELETE_RECORDS, effects);
        }
    }
}
