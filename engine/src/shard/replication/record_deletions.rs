//! Deletions of records, which wait for followers.
//!
//! A deletion is complete when no replica has the records any more, because another leader would return them otherwise. Replicas on brokers
//! that are not running do not count, as in Kafka.

use std::collections::BTreeMap;

use millrace_formats::types::{Clock, Nanos, Offset, TopicPartition};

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

/// The deletions of a shard that wait for followers.
#[derive(Debug, Default)]
pub struct RecordDeletions(BTreeMap<TopicPartition, Vec<PendingDeletion>>);

#[derive(Debug)]
struct PendingDeletion {
    /// The log start offset that all replicas must have reached.
    log_start: Offset,
    deadline: Nanos,
    place: CallItem,
}

impl RecordDeletions {
    pub(in crate::shard) fn next_deadline(&self) -> Nanos {
        let waiting = self.0.values().flatten();
        waiting.map(|deletion| deletion.deadline).min().unwrap_or(Nanos::NEVER)
    }

    fn add(&mut self, id: TopicPartition, deletion: PendingDeletion) {
        self.0.entry(id).or_default().push(deletion);
    }
}

impl Shard {
    /// Returns the lowest log start offset of all replicas. None means that followers still have to delete the records.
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
        let deadline = now.monotonic.plus_ms(request.timeout_ms);
        let deletion = PendingDeletion { log_start: before, deadline, place };
        self.deletions.add(request.partition, deletion);
        Ok(None)
    }

    /// The lowest log start offset of all replicas on running brokers.
    fn low_watermark(&self, id: TopicPartition) -> Result<Offset, ReadError> {
        let partition = self.partition(id).ok_or(self.unavailable_reason(id))?;
        partition.check_leader(-1)?;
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
        if self.deletions.0.is_empty() {
            return;
        }
        let Some(waiting) = self.deletions.0.remove(&id) else { return };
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

    /// Completes the deletions in all partitions, after brokers have been fenced.
    pub(super) fn complete_all_deletions(&mut self, effects: &mut Vec<Effect>) {
        for id in self.deletions.0.keys().copied().collect::<Vec<_>>() {
            self.complete_deletions(id, effects);
        }
    }

    /// Fails the deletions that have waited too long.
    pub(in crate::shard) fn time_out_deletions(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        let mut expired = Vec::new();
        for waiting in self.deletions.0.values_mut() {
            expired.extend(waiting.extract_if(.., |deletion| deletion.deadline <= now.monotonic));
        }
        self.deletions.0.retain(|_, waiting| !waiting.is_empty());
        for deletion in expired {
            let error = Err(ReadError::TimedOut);
            self.complete_query(deletion.place, error, &DELETE_RECORDS, effects);
        }
    }
}
