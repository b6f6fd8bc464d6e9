//! A follower's copy of its leader's log: batches are appended as they are, with the leader's offsets and epochs.

use std::sync::Arc;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_base::limits::BATCH_BYTES_MAX;
use millrace_formats::record::batch::{BatchHeader, HeaderError};
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{Clock, LeaderEpoch, Offset, ProducerId};
use millrace_io::memory::Pool;

use super::Partition;
use super::epochs::EpochEnd;
use super::role::Role;

/// What was fetched from a leader cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplicationError {
    /// This broker has no replica of the partition, or leads it.
    #[error("this broker does not follow a leader of the partition")]
    NotFollower,
    /// The partition has another leader epoch than the fetch.
    #[error(
        "the records were fetched in leader epoch {fetched}, but the partition is in epoch {current}"
    )]
    EpochChanged {
        /// Leader epoch of the fetch.
        fetched: LeaderEpoch,
        /// Leader epoch of the partition.
        current: LeaderEpoch,
    },
    /// The log directory is full or has failed, or the broker is stopping.
    #[error("the log directory accepts no records")]
    Storage,
    /// A batch is corrupt.
    #[error("the batch at offset {offset} is corrupt: {reason}")]
    Corrupt {
        /// Its offset.
        offset: Offset,
        /// What is wrong with it.
        reason: &'static str,
    },
}

/// Where a follower continues to fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaPosition {
    /// Leader epoch of the partition.
    pub leader_epoch: LeaderEpoch,
    /// The next offset. Earlier records are durable, or so old that the leader does not wait for this replica.
    pub offset: Offset,
    /// Leader epoch of the last record, or -1. It may be earlier if that record has expired.
    pub last_epoch: LeaderEpoch,
    /// First offset of the log.
    pub log_start_offset: Offset,
}

/// Whether fetched batches were appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Appended {
    /// They were.
    All,
    /// The log has to be prepared for the next one first.
    Blocked(LogObstacle),
}

/// Why the next batch of a leader cannot be appended yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogObstacle {
    /// It follows a gap, for which the log is not prepared.
    OffsetGap,
    /// The log is empty and has to start at this offset.
    Start(Offset),
}

impl<W> Partition<W> {
    /// Checks that the partition follows a leader in this epoch.
    ///
    /// # Errors
    /// [`ReplicationError::NotFollower`] or [`ReplicationError::EpochChanged`].
    pub fn check_follower(&self, epoch: LeaderEpoch) -> Result<(), ReplicationError> {
        if self.is_leader() {
            return Err(ReplicationError::NotFollower);
        }
        if epoch != self.leader_epoch {
            let (fetched, current) = (epoch, self.leader_epoch);
            return Err(ReplicationError::EpochChanged { fetched, current });
        }
        Ok(())
    }

    /// Where the next fetch continues if the records before `offset` need not be fetched again.
    #[must_use]
    pub fn replica_position(&self, offset: Offset) -> ReplicaPosition {
        // An empty log may end after records that it never had. With the first epoch, the leader sends it back to those of later ones.
        let is_doubtful = self.has_expired() && self.placed_in_epoch != self.leader_epoch;
        let last_epoch = self.epochs.epoch_of(offset).unwrap_or(if is_doubtful { 0 } else { -1 });
        ReplicaPosition {
            leader_epoch: self.leader_epoch,
            offset,
            // The leader finds no difference without it.
            last_epoch: if inject_fault!(KeepDivergingRecords) { -1 } else { last_epoch },
            log_start_offset: self.offsets.log_start(),
        }
    }

    /// Follows the leader of a new epoch.
    pub(super) fn follow(&mut self) {
        self.role = Role::Follower;
        self.leader_high_watermark = self.offsets.high_watermark();
        self.leader_log_start = 0;
        self.epochs.remove_unused(self.offsets.log_start(), self.offsets.log_end());
    }

    /// Whether the log has had records, but has none left.
    fn has_expired(&self) -> bool {
        self.offsets.log_end() > 0 && self.offsets.log_start() == self.offsets.log_end()
    }

    /// Gives an expired log without an epoch that of its leader, if the leader has no records either. Otherwise it could go back, although
    /// it is in sync, to records that the next leader is yet to delete.
    pub(crate) fn adopt_epoch_if_empty(&mut self, leader_start: Offset, leader_end: Offset) {
        let end = self.offsets.log_end();
        let is_same = self.has_expired() && [leader_start, leader_end] == [end; 2];
        // Only once, because the leader may refuse it.
        if is_same && self.epochs.latest().is_none() && self.adopted_epoch != self.leader_epoch {
            self.adopted_epoch = self.leader_epoch;
            self.epochs.assign(self.leader_epoch, end);
        }
    }

    /// Keeps the log although the leader has refused its position, and removes the epochs without records. `known` is the last epoch that
    /// the leader may have in common with it. Returns whether the epochs have changed.
    pub(crate) fn keep_position(&mut self, known: Option<LeaderEpoch>) -> bool {
        let (end, latest) = (self.offsets.log_end(), self.epochs.latest());
        self.epochs.truncate_end(end);
        let is_earlier = |known: &LeaderEpoch| latest.is_some_and(|it| *known < it.epoch);
        match known.filter(|known| is_earlier(known) && self.has_expired()) {
            Some(known) => _ = self.epochs.assign(known, end),
            // After it has moved an empty log to another directory, Apache Kafka refuses every epoch.
            None => self.placed_in_epoch = self.leader_epoch,
        }
        self.epochs.latest() != latest
    }

    /// Appends batches that were fetched from the leader. A partial batch at the end is ignored, and so is what follows a batch
    /// of a newer epoch than the fetch's: the leader has changed, and may have truncated its log meanwhile.
    ///
    /// # Errors
    /// If a batch is corrupt. The ones before it have been appended.
    pub fn append_fetched(
        &mut self,
        pool: &Arc<Pool>,
        now: Clock,
        records: &Bytes,
    ) -> Result<Appended, ReplicationError> {
        self.append_copied(pool, now, records, None)
    }

    /// Like [`Self::append_fetched`]. With a mask for producer ids, the batches come from another cluster, and get this leader's epoch.
    pub(crate) fn append_copied(
        &mut self,
        pool: &Arc<Pool>,
        now: Clock,
        mut rest: &[u8],
        mirror_mask: Option<ProducerId>,
    ) -> Result<Appended, ReplicationError> {
        while !rest.is_empty() {
            let offset = self.offsets.log_end();
            let corrupt = |reason| ReplicationError::Corrupt { offset, reason };
            let mut header = match BatchHeader::parse_stored(rest) {
                Ok(header) => header,
                Err(HeaderError::Truncated(_)) => break,
                Err(HeaderError::Magic(_)) => return Err(corrupt("its format is not supported")),
                Err(HeaderError::Length(_)) => return Err(corrupt("its length is invalid")),
            };
            let Some((batch, next)) = rest.split_at_checked(header.size_bytes()) else { break };
            if header.partition_leader_epoch > self.leader_epoch && mirror_mask.is_none() {
                break;
            }
            if !header.is_intact(batch) {
                return Err(corrupt("its checksum is wrong"));
            }
            if batch.len() > BATCH_BYTES_MAX {
                return Err(corrupt(
                    "it exceeds the limit of 100 MiB, so the replica has to stay on Apache Kafka",
                ));
            }
            if header.last_offset_delta < 0 {
                return Err(corrupt("its last offset is before its first one"));
            }
            rest = next;
            if header.next_offset() <= offset {
                continue;
            }
            if let Some(obstacle) = self.obstacle(&header) {
                return Ok(Appended::Blocked(obstacle));
            }
            if header.base_offset < offset {
                return Err(corrupt("it overlaps with the log"));
            }
            if let Some(mask) = mirror_mask.filter(|_| !header.is_legacy()) {
                header = header.with_masked_producer(mask);
                header.partition_leader_epoch = self.leader_epoch;
                self.store_batch(pool, now, &header, &header.to_bytes(), &batch[HEADER_BYTES..]);
            } else {
                self.store_batch(pool, now, &header, batch, &[]);
                self.replicated_records += u64::try_from(header.record_count).unwrap_or_default();
                self.replicated_bytes += batch.len() as u64;
            }
            let end = EndTransactionMarker::from_batch(&header, batch);
            let ended = self.producers.replay(&header, end);
            self.index_transaction(ended);
        }
        Ok(Appended::All)
    }

    /// What has to be done before this batch can be appended, if anything.
    fn obstacle(&self, header: &BatchHeader) -> Option<LogObstacle> {
        let end = self.offsets.log_end();
        let is_empty = self.sealed.is_empty() && self.bytes() == 0 && !self.has_remote_part();
        // Positions in a segment are relative to its base offset.
        let is_far = header.last_offset() - self.active().base_offset > i64::from(i32::MAX);
        // After unclean elections, a follower's deleted records may end within a batch of its leader.
        let is_cut = header.base_offset < end && self.has_expired() && !self.is_leader();
        if is_cut || (is_empty && (header.base_offset < end || is_far)) {
            return Some(LogObstacle::Start(header.first_offset_min()));
        }
        (header.first_offset_min() > end && !self.has_offset_gaps())
            .then_some(LogObstacle::OffsetGap)
    }

    /// Notes the high watermark that the leader has reported.
    pub fn set_leader_high_watermark(&mut self, high_watermark: Offset) {
        self.leader_high_watermark = high_watermark;
        self.advance_high_watermark();
    }

    /// The committed offsets that a follower lacks, as of its last fetch.
    #[must_use]
    pub fn replica_lag(&self) -> i64 {
        if self.is_catching_up() { self.leader_high_watermark - self.offsets.log_end() } else { 0 }
    }

    /// Whether this is a follower that lacks committed records. Its leader does not wait for it.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        !self.is_leader() && self.offsets.log_end() < self.leader_high_watermark
    }

    /// The offset to truncate the log to, after the leader has found that it diverges: `end` is where the latest epoch that
    /// both may have in common ends in the leader's log (KIP-595).
    #[must_use]
    pub fn divergence(&self, end: EpochEnd) -> Offset {
        let log_end = self.offsets.log_end();
        if end.end_offset < 0 {
            return self.offsets.high_watermark();
        }
        let own = self.epochs.end_offset(end.epoch, log_end);
        if own == EpochEnd::UNKNOWN {
            return end.end_offset.min(log_end);
        }
        if own.epoch == end.epoch { own.end_offset.min(end.end_offset) } else { own.end_offset }
    }
}
