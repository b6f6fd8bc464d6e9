//! The leaders of mirrored partitions. The server verifies what it fetches from the source. Each step also needs the consent of this
//! shard's metadata, so that a late call cannot change a topic that has been stopped.

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::types::{
    Clock, LeaderEpoch, Offset, ProducerId, TimestampMs, TopicPartition,
};
use millrace_metadata::mirrors::{Mark, MirrorState, MirroredTopic};

use super::preparation;
use crate::partition::Partition;
use crate::partition::replication::{Appended, LogObstacle, ReplicationError};
use crate::shard::call::ProducerInfo;
use crate::shard::event::{Effect, Truncation};
use crate::shard::partitions::admission::Refusal;
use crate::shard::pending::CallItem;
use crate::shard::query::{QueryKind, producer_info};
use crate::shard::{PartitionState, PendingAppend, Shard};

/// Changes the logs of mirrored partitions.
#[derive(Debug)]
pub struct ChangeMirrored(pub Vec<MirrorItem>);

/// The change of one partition. It may be repeated.
#[derive(Debug, Clone)]
pub struct MirrorItem {
    /// The partition.
    pub partition: TopicPartition,
    /// The epoch in which this broker leads it.
    pub leader_epoch: LeaderEpoch,
    /// The change.
    pub step: MirrorStep,
}

/// What a mirror does to a log.
#[derive(Debug, Clone)]
pub enum MirrorStep {
    /// Appends batches. The reply comes when the earlier ones are committed, so the leader stays one response ahead of its followers.
    Copy {
        /// The batches are all that the source has from this offset on.
        offset: Offset,
        /// Whole batches.
        records: Bytes,
        /// The log start offset of the source.
        log_start: Offset,
        /// The bits to invert in producer ids.
        producer_mask: ProducerId,
    },
    /// Quarantines the records after [`Mark::Cut`].
    Cut,
    /// Aborts the open transactions of a topic that is stopping.
    Abort,
}

/// Why a step was not completed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// The caller should repeat it soon.
    #[error("the log is being prepared, or waits for memory")]
    Busy,
    /// The caller has to look at the partition again.
    #[error("the leader or the state of the partition has changed")]
    Outdated,
    /// The records would not be committed.
    #[error("fewer replicas are in sync than min.insync.replicas")]
    NotEnoughReplicas,
    /// The cut is in the remote part of the log.
    #[error(
        "records that the source lacks are only in the bucket, and cannot be quarantined: stop the topic with --accept-loss, delete it, and run --start"
    )]
    RemoteRecords,
    /// A batch is corrupt, or the disk accepts nothing.
    #[error(transparent)]
    Append(#[from] ReplicationError),
}

/// Describes the logs of mirrored partitions.
#[derive(Debug)]
pub struct InspectMirrored(pub Vec<TopicPartition>);

/// The log of a leader.
#[derive(Debug, Clone)]
pub struct MirroredLog {
    /// The epoch of the leader.
    pub leader_epoch: LeaderEpoch,
    /// The state of the topic in the metadata of the shard.
    pub state: MirrorState,
    /// The first offset.
    pub log_start: Offset,
    /// The offset after the last committed record.
    pub high_watermark: Offset,
    /// The offset after the last record.
    pub log_end: Offset,
    /// Whether all in-sync replicas have confirmed in this epoch that their logs equal this one.
    pub is_settled: bool,
    /// Whether its log directory is full or has failed.
    pub is_unwritable: bool,
    /// The highest timestamp of the last segment with records, or -1.
    pub newest_ms: TimestampMs,
    /// The producers with an open transaction.
    pub open: Vec<ProducerInfo>,
}

type Log = Partition<PendingAppend>;

pub(in crate::shard) const MIRROR_STEPS: QueryKind<
    ChangeMirrored,
    MirrorItem,
    Result<(), MirrorError>,
> = QueryKind {
    partition: |item| item.partition,
    run: |shard, now, item, place, effects| shard.mirror(now, item, place, effects).transpose(),
    pending: |queries| &mut queries.mirror_steps,
};

impl Shard {
    /// `None` means that the call is completed later.
    fn mirror(
        &mut self,
        now: Clock,
        MirrorItem { partition: id, leader_epoch, step }: MirrorItem,
        place: CallItem,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<()>, MirrorError> {
        let (is_full, refusal) = (self.must_wait_for_memory(), self.refusal(id));
        let topic = self.image.topics.by_id(id.topic_id).ok_or(MirrorError::Outdated)?;
        let link = MirroredTopic::named(&self.image.configs, &topic.name);
        let (Some(PartitionState::Open(log)), Some(link)) = (self.partitions.get_mut(&id), link)
        else {
            return Err(MirrorError::Outdated);
        };
        if !log.is_leader() || log.leader_epoch != leader_epoch || !log.config.is_mirrored {
            return Err(MirrorError::Outdated);
        }
        if refusal.is_some() || log.unrecoverable_tail.is_some() {
            return Err(ReplicationError::Storage.into());
        }
        let end = log.offsets.log_end();
        let truncation = match step {
            MirrorStep::Copy { .. } if !link.is_copying(id.partition) => {
                return Err(MirrorError::Outdated);
            }
            MirrorStep::Copy { .. } if !log.has_enough_in_sync() => {
                return Err(MirrorError::NotEnoughReplicas);
            }
            MirrorStep::Copy { .. } if is_full => return Err(MirrorError::Busy),
            MirrorStep::Copy { offset, log_start, .. } if offset > end => {
                let may_delete = offset <= log_start && !self.is_retention_suspended;
                if end >= link.skips_until(id.partition) || (end > 0 && !may_delete) {
                    return Err(MirrorError::Outdated);
                }
                preparation(log, LogObstacle::Start(offset))
            }
            MirrorStep::Copy { records, log_start, producer_mask, .. } => {
                let append = |log: &mut Log| {
                    log.append_copied(&self.pool, now, &records, Some(producer_mask))
                };
                let appended = self.memory.track(log, append);
                self.commits.note_appends(log);
                let Appended::Blocked(obstacle) = appended? else {
                    // Only committed records can be deleted.
                    let log_start = log_start.min(log.offsets.log_end());
                    log.leader_log_start = if self.is_retention_suspended { 0 } else { log_start };
                    if end.max(log_start) > log.offsets.high_watermark() {
                        log.acks.wait_for_all(end.max(log_start), PendingAppend::Mirror(place));
                        return Ok(None);
                    }
                    self.follow_log_start(now, id, effects);
                    return Ok(Some(()));
                };
                preparation(log, obstacle)
            }
            MirrorStep::Cut => match link.mark(Mark::Cut, id.partition) {
                Some(offset) if offset < end => cut(log, offset)?,
                Some(_) => return Ok(Some(())),
                None => return Err(MirrorError::Outdated),
            },
            MirrorStep::Abort if link.has(Mark::End, id.partition) => {
                for batch in open_transactions(log).iter().map(|it| abort_marker(it, now)) {
                    self.memory.track(log, |log| log.append_internal(&self.pool, now, &batch));
                }
                self.commits.note_appends(log);
                return Ok(Some(()));
            }
            MirrorStep::Abort => return Err(MirrorError::Outdated),
        };
        self.reopen_truncated(now, None, id, truncation, effects);
        Err(MirrorError::Busy)
    }

    /// The records that a step has waited for are committed, or will not be.
    pub(in crate::shard) fn complete_mirroring(
        &mut self,
        now: Clock,
        id: TopicPartition,
        place: CallItem,
        is_committed: bool,
        effects: &mut Vec<Effect>,
    ) {
        if is_committed {
            self.follow_log_start(now, id, effects);
        }
        let result = is_committed.then_some(()).ok_or(MirrorError::Outdated);
        self.complete_query(place, result, &MIRROR_STEPS, effects);
    }

    pub(in crate::shard) fn mirrored(&self, call: &InspectMirrored) -> Vec<Option<MirroredLog>> {
        let inspect = |id: &TopicPartition| {
            let log = self
                .partition(*id)
                .filter(|log| log.is_leader() && log.unrecoverable_tail.is_none())?;
            let (durable, log_end) = (log.offsets.durable(), log.offsets.log_end());
            let confirmed = log
                .followers()
                .map_or(Some(durable), |it| it.high_watermark(durable, log.min_in_sync()));
            let recent =
                log.open_segments().map(|it| it.to_sealed()).chain(log.sealed().last().copied());
            Some(MirroredLog {
                leader_epoch: log.leader_epoch,
                state: MirroredTopic::named(&self.image.configs, &log.topic)?.state(),
                log_start: log.offsets.log_start(),
                high_watermark: log.offsets.high_watermark(),
                log_end,
                is_settled: confirmed == Some(log_end),
                is_unwritable: matches!(self.refusal(*id), Some(Refusal::Storage)),
                newest_ms: recent.map(|segment| segment.max_timestamp).fold(-1, i64::max),
                open: open_transactions(log),
            })
        };
        call.0.iter().map(inspect).collect()
    }
}

fn cut(log: &Log, offset: Offset) -> Result<Truncation, MirrorError> {
    // In any replica, compaction may have removed earlier records in favour of those after the cut.
    let end_offset = if log.config.cleanup_policy.compact { 0 } else { offset };
    let (first_segment, log_end) = (log.first_segment(), log.offsets.log_end());
    if log.has_remote_part() && end_offset < first_segment {
        return Err(MirrorError::RemoteRecords);
    }
    tracing::warn!(topic = %log.topic, partition = log.id.partition, log_end, new_end = end_offset,
        "the log differs from the source of its mirror: quarantining records");
    let quarantines_until = (log.bytes() > 0).then_some(log_end);
    Ok(Truncation { first_segment, end_offset, quarantines_until, ..Truncation::default() })
}

fn open_transactions(log: &Log) -> Vec<ProducerInfo> {
    if !log.producers.has_open_transactions() || inject_fault!(KeepMirroredTransactions) {
        return Vec::new();
    }
    log.producers.iter().map(producer_info).filter(|it| it.txn_first_offset >= 0).collect()
}

/// It keeps both epochs, so that it fences nothing if a reversed mirror takes it to the cluster of the producer.
fn abort_marker(producer: &ProducerInfo, now: Clock) -> Bytes {
    let end = EndTransactionMarker {
        commit: false,
        coordinator_epoch: producer.coordinator_epoch.max(0),
    };
    end_transaction_batch(producer.producer_id, producer.epoch, now.wall_ms, end)
        .expect("a marker fits into a batch")
}
