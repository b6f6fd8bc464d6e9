//! What a shard publishes of its logs, so that readers call it only if there is something to read.

use millrace_formats::types::{LeaderEpoch, Offset, ShardId, TopicPartition};

use crate::partition::Partition;
use crate::shard::call::{Isolation, ReadError, ReadItem, ReadPart};
use crate::shard::{PartitionState, Shard};

/// The kinds of reader. They are woken by different changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Audience {
    /// They see records once these are committed.
    Consumers,
    /// They see records once these are appended.
    Followers,
}

/// What an iteration of a shard has done that concerns readers.
#[derive(Debug, Default)]
pub struct LogChanges {
    /// The partitions that were read, and by which shards.
    pub read: Vec<(TopicPartition, ShardId, Audience)>,
    /// Partitions that may have changed. One may occur several times.
    pub touched: Vec<TopicPartition>,
    /// Partitions whose followers have to report their offsets again.
    pub unconfirmed: Vec<TopicPartition>,
}

/// The part of a [`LogState`] that rarely changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogPhase {
    /// Whether the log is being created or recovered. Nothing else is known then.
    pub is_opening: bool,
    /// Whether recovery has found records missing at its end.
    pub has_lost_end: bool,
    /// Whether this broker leads the partition.
    pub is_leader: bool,
    /// The epoch of the current leader.
    pub leader_epoch: LeaderEpoch,
}

/// The state of a log, as far as readers need it to decide whether to read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogState {
    /// Within one phase, the offsets that clients see only grow.
    pub phase: LogPhase,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The first offset that is not only in the remote tier.
    pub local_start: Offset,
    /// The first offset in memory.
    pub cached_start: Offset,
    /// The base offset of the active segment.
    pub active_start: Offset,
    /// The last stable offset.
    pub last_stable: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The offset after the last record.
    pub log_end: Offset,
    /// The [`Partition::log_position`] of the last stable offset, or -1.
    pub last_stable_position: i64,
    /// The same for the high watermark.
    pub high_watermark_position: i64,
    /// The size of the records from `cached_start` on.
    pub cached_bytes: i64,
    /// The mean size of an offset in the newest segment with records, or 0.
    pub mean_bytes: i64,
    /// The mean distance between its index entries, which is at least the size of a batch. That of a sealed segment is its size.
    pub indexed_bytes: i64,
    /// A leader epoch that lasts up to `log_end`, or -1. Readers whose last record has it do not diverge.
    pub last_epoch: i64,
}

impl LogState {
    fn of<W>(partition: &Partition<W>) -> Self {
        let offsets = &partition.offsets;
        let position = |offset| partition.log_position(offset).map_or(-1, u64::cast_signed);
        let (cached_start, cached_bytes) = partition.cached_records();
        let high_watermark_position = position(offsets.high_watermark());
        let (active, log_end) = (partition.active(), offsets.log_end());
        let (bytes, count) = match partition.sealed().last() {
            Some(last) if active.bytes() == 0 => (last.bytes, last.next_offset - last.base_offset),
            _ => (active.bytes(), log_end - active.base_offset),
        };
        let last_epoch = partition.epochs.epoch_of((log_end - 1).max(offsets.log_start()));
        let last_epoch = last_epoch.filter(|it| partition.diverging(*it, log_end).is_none());
        Self {
            phase: LogPhase {
                is_opening: false,
                has_lost_end: partition.unrecoverable_tail.is_some(),
                is_leader: partition.is_leader(),
                leader_epoch: partition.leader_epoch,
            },
            log_start: offsets.log_start(),
            local_start: partition.local_start(),
            cached_start,
            active_start: active.base_offset,
            last_stable: offsets.last_stable(),
            high_watermark: offsets.high_watermark(),
            log_end,
            last_stable_position: match offsets.last_stable() {
                offset if offset == offsets.high_watermark() => high_watermark_position,
                offset => position(offset),
            },
            high_watermark_position,
            cached_bytes: cached_bytes.cast_signed(),
            mean_bytes: bytes.cast_signed() / count.max(1),
            indexed_bytes: (bytes / (active.index.offsets().len() as u64 + 1)).cast_signed(),
            last_epoch: last_epoch.unwrap_or(-1).into(),
        }
    }

    /// The offset after the last record that a reader may see, and for consumers its position if that is known.
    #[must_use]
    pub fn visible_end(&self, isolation: Isolation) -> (Offset, Option<u64>) {
        let (offset, position) = match isolation {
            Isolation::Uncommitted => (self.high_watermark, self.high_watermark_position),
            Isolation::Committed => (self.last_stable, self.last_stable_position),
            Isolation::LogEnd => (self.log_end, -1),
        };
        (offset, u64::try_from(position).ok())
    }

    /// Whether the log has the leader epoch and the offset that a reader names.
    #[must_use]
    pub fn matches(&self, item: &ReadItem) -> bool {
        [-1, self.phase.leader_epoch].contains(&item.leader_epoch)
            && (self.log_start..=self.log_end).contains(&item.offset)
    }

    /// The result of a consumer's read that takes no records. `None` if only the shard can tell.
    #[must_use]
    #[inline]
    pub fn read_nothing(
        &self,
        item: &ReadItem,
        isolation: Isolation,
    ) -> Option<Result<ReadPart, ReadError>> {
        if self.phase.is_opening {
            return Some(Err(ReadError::Opening));
        }
        let is_known = self.matches(item)
            && item.offset >= self.local_start
            && (item.last_fetched_epoch < 0
                || self.last_epoch == i64::from(item.last_fetched_epoch))
            && !self.phase.has_lost_end;
        is_known.then(|| {
            Ok(ReadPart {
                next_offset: item.offset,
                is_in_older_segment: item.offset < self.active_start,
                high_watermark: self.high_watermark,
                last_stable_offset: self.last_stable,
                log_start_offset: self.log_start,
                log_end_offset: self.log_end,
                end_position: self.visible_end(isolation).1,
                ..ReadPart::default()
            })
        })
    }
}

impl Shard {
    /// The state of a log. `None` if every read of it fails.
    #[must_use]
    pub fn log_state(&self, id: TopicPartition) -> Option<LogState> {
        match self.partitions.get(&id)? {
            PartitionState::Open(partition) => Some(LogState::of(partition)),
            PartitionState::Opening(_) => {
                let phase = LogPhase { is_opening: true, ..LogPhase::default() };
                Some(LogState { phase, ..LogState::default() })
            }
            PartitionState::Failed | PartitionState::Offline => None,
        }
    }

    /// Keeps the records of a partition in memory for a reader that waits, as one does during a long transaction.
    pub fn note_waiting_reader(&mut self, id: TopicPartition) {
        let now = self.last_iteration;
        if let Some(PartitionState::Open(partition)) = self.partitions.get_mut_unnoticed(&id) {
            partition.last_read = Some(now);
        }
    }

    /// Whether [`Self::take_log_changes`] has anything.
    #[inline]
    pub(crate) fn has_log_changes(&self) -> bool {
        self.partitions.has_touched()
            || !self.log_changes.read.is_empty()
            || !self.log_changes.unconfirmed.is_empty()
    }

    /// Exchanges the changes since the last call for empty lists.
    pub fn take_log_changes(&mut self, empty: &mut LogChanges) {
        std::mem::swap(&mut self.log_changes, empty);
        self.partitions.take_touched(&mut empty.touched);
    }
}
