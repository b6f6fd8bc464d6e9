//! Schedules the checkpoint files of a shard.
//!
//! A recovery point is an offset before which a log is known to be flushed, so that recovery never mistakes corruption there
//! for a torn write. The write-ahead log proves this for recent records; recovery points cover what it no longer contains.
//! They are written periodically, and soon after a WAL file was recycled. After a crash they are written before the WAL files of
//! the previous run are removed, because only those may show how much had been acknowledged.
//!
//! A recovery point also proves that its partition had a directory, so a new log gets one at once, even if appends are not flushed.
//!
//! Segment checkpoints ([`crate::partition::segment_checkpoint`]) are written together with them, but less often.

use std::sync::Arc;

use millrace_base::limits::{
    CHECKPOINT_INTERVAL_MS_MIN, SEGMENT_CHECKPOINT_INTERVAL_BYTES, SEGMENT_CHECKPOINTS_BYTES_MAX,
};
use millrace_formats::types::{LogId, Nanos, Offset};

use crate::log::offset_checkpoint::LogOffsets;
use crate::partition::append::Clock;
use crate::partition::{Partition, segment_checkpoint};
use crate::shard::controller_host::METADATA_PARTITION;
use crate::shard::event::{CheckpointFile, Effect, Job, StorageError};
use crate::shard::{PartitionState, Shard};

/// The file has a line for each partition. With many of them, new logs are collected for a while, at this number per millisecond.
const PARTITIONS_PER_MS: u64 = 10;

/// When the checkpoint files are written next, and why.
#[derive(Debug, Default)]
pub struct Checkpointing {
    /// Records became durable since the last write.
    is_stale: bool,
    /// A WAL file was started since the last write.
    is_urgent: bool,
    /// A log without a recovery point was opened since the last write.
    has_new_log: bool,
    at: Option<Nanos>,
    /// Time of the last write.
    last: Option<Nanos>,
    /// Bytes written to segments since the last segment checkpoints.
    bytes_since_segment_checkpoint: u64,
    last_segment_checkpoint: Option<Nanos>,
    /// Recovery points of the previous run, for partitions that are not open.
    recovered: Arc<LogOffsets>,
    old_wal: OldWal,
    lacks_hand_over: bool,
}

/// Whether the WAL files of the previous run are still needed.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum OldWal {
    /// They are needed, and nothing waits for their removal.
    #[default]
    Needed,
    /// A checkpoint that makes them unnecessary was requested.
    CheckpointRequested,
    /// The recovery points on disk say everything that they do.
    Superseded,
}

impl Checkpointing {
    /// Starts with the recovery points of the previous run.
    #[must_use]
    pub fn new(recovered: Arc<LogOffsets>, has_old_wal: bool, lacks_hand_over: bool) -> Self {
        let old_wal = if has_old_wal { OldWal::Needed } else { OldWal::Superseded };
        Self { recovered, old_wal, lacks_hand_over, ..Self::default() }
    }

    /// Whether the WAL files of the previous run can be removed. If not, this requests the recovery points that replace
    /// them, and [`Checkpointing::old_wal_superseded`] follows.
    pub fn supersede_old_wal(&mut self) -> bool {
        if self.old_wal == OldWal::Needed {
            self.old_wal = OldWal::CheckpointRequested;
            (self.is_stale, self.is_urgent) = (true, true);
        }
        self.old_wal == OldWal::Superseded
    }

    /// The requested recovery points are on disk.
    pub fn old_wal_superseded(&mut self) {
        self.old_wal = OldWal::Superseded;
    }

    /// A log was created or recovered.
    pub fn opened(&mut self, log: LogId) {
        self.has_new_log |= !self.recovered.contains_key(&log);
    }

    /// Records became durable, so the recovery points on disk are outdated.
    pub fn advanced(&mut self) {
        self.is_stale = true;
    }

    /// A WAL file was started: the records that it contained before are no longer covered by the WAL.
    pub fn make_urgent(&mut self) {
        self.is_urgent = true;
    }

    /// `bytes` were written to segments.
    pub fn written(&mut self, bytes: u64) {
        self.bytes_since_segment_checkpoint += bytes;
        self.is_urgent |=
            self.bytes_since_segment_checkpoint >= SEGMENT_CHECKPOINT_INTERVAL_BYTES.get();
    }

    /// Recovery read `bytes` behind a segment checkpoint. The next recovery should not have to.
    pub fn replayed(&mut self, bytes: u64) {
        self.advanced();
        self.written(bytes);
    }

    /// A write failed. It may have been that of the checkpoint files, so they are written again.
    pub fn failed(&mut self, failure: &StorageError) {
        self.is_stale |= failure.is_full;
        self.is_urgent |= failure.is_full && self.old_wal == OldWal::CheckpointRequested;
    }

    /// When the checkpoint files are due.
    #[must_use]
    pub fn next(&self) -> Nanos {
        self.at.unwrap_or(Nanos::NEVER)
    }
}

impl Shard {
    pub(in crate::shard) fn schedule_checkpoint(&mut self, now: Clock) {
        // The file would lose the recovery points of all partitions but the metadata log.
        if !self.recovery.has_metadata {
            return;
        }
        let interval_ms = self.settings.checkpoint_interval_ms;
        let checkpointing = &mut self.checkpointing;
        if checkpointing.has_new_log && !self.recovery.is_opening_any() {
            checkpointing.has_new_log = false;
            let pause_ms = self.partitions.len() as u64 / PARTITIONS_PER_MS;
            let pause_ms = pause_ms.min(CHECKPOINT_INTERVAL_MS_MIN);
            let at = checkpointing.last.map_or(now.monotonic, |last| last.plus_ms(pause_ms));
            checkpointing.at = Some(checkpointing.next().min(at.max(now.monotonic)));
        }
        if !checkpointing.is_stale || (checkpointing.at.is_some() && !checkpointing.is_urgent) {
            return;
        }
        if self.is_offline {
            return;
        }
        let soonest = checkpointing.last.map(|last| last.plus_ms(CHECKPOINT_INTERVAL_MS_MIN));
        let soonest = soonest.unwrap_or(now.monotonic).max(now.monotonic);
        let regular = now.monotonic.plus_ms(interval_ms).max(soonest);
        let at = if checkpointing.is_urgent { soonest } else { regular };
        checkpointing.at = Some(checkpointing.next().min(at));
        checkpointing.is_urgent = false;
    }

    pub(in crate::shard) fn write_checkpoints(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        let checkpointing = &mut self.checkpointing;
        (checkpointing.is_stale, checkpointing.is_urgent) = (false, false);
        (checkpointing.at, checkpointing.last) = (None, Some(now.monotonic));
        checkpointing.has_new_log = false;
        let is_awaited = checkpointing.old_wal == OldWal::CheckpointRequested;
        if self.is_offline {
            return;
        }
        if self.settings.fsync {
            self.write_segment_checkpoints_if_due(now, effects);
        }
        let mut entries = self.kept_for_other_shards(&self.checkpointing.recovered);
        for (id, slot) in self.partitions.iter() {
            if let PartitionState::Open(partition) = slot {
                entries.insert(partition.log_id(), self.recovery_point(partition));
            } else {
                let recovered = self.checkpointing.recovered.range(LogId::generations_of(*id));
                entries.extend(recovered.map(|(log, point)| (*log, *point)));
            }
        }
        entries.extend(self.departures.recovery_points().chain(self.wal_progress()));
        let file = CheckpointFile::RecoveryPoints;
        effects.push(Effect::Run(Job::WriteCheckpoint { file, entries, is_awaited }));
    }

    pub(in crate::shard) fn recovery_point<W>(&self, partition: &Partition<W>) -> Offset {
        // Without flushes, only the metadata are known to be durable.
        let flushed = match self.settings.fsync || partition.id == METADATA_PARTITION {
            true => partition.offsets.durable(),
            false => self.checkpointing.recovered.get(&partition.log_id()).copied().unwrap_or(0),
        };
        partition.unrecoverable_tail.unwrap_or(flushed)
    }

    /// The recovered offsets that may be only in this shard's file, although another shard of the log directory owns their partitions.
    pub(in crate::shard) fn kept_for_other_shards(&self, recovered: &LogOffsets) -> LogOffsets {
        if !self.checkpointing.lacks_hand_over {
            return LogOffsets::new();
        }
        let (own, log_dir) = (self.settings.shard, |shard| self.log_dirs.index_for_shard(shard));
        let is_beside = |owner| owner != own && log_dir(owner) == log_dir(own);
        let mut kept = recovered.clone();
        kept.retain(|log, _| self.image.owners.placed(log.partition).is_some_and(is_beside));
        kept
    }

    fn write_segment_checkpoints_if_due(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        let interval_ms = self.settings.checkpoint_interval_ms;
        let Checkpointing { bytes_since_segment_checkpoint, last_segment_checkpoint, .. } =
            self.checkpointing;
        let is_old = last_segment_checkpoint.is_none_or(|last_segment_checkpoint| {
            now.monotonic.ms_since(last_segment_checkpoint) >= interval_ms
        });
        if bytes_since_segment_checkpoint == 0
            || (!is_old && bytes_since_segment_checkpoint < SEGMENT_CHECKPOINT_INTERVAL_BYTES.get())
        {
            return;
        }
        if self.recovery.is_opening_any() {
            // Partitions that are not open yet still need the checkpoints of the previous run.
            return;
        }
        (
            self.checkpointing.bytes_since_segment_checkpoint,
            self.checkpointing.last_segment_checkpoint,
        ) = (0, Some(now.monotonic));
        let open = self.partitions.iter().filter_map(|(id, slot)| match slot {
            PartitionState::Open(partition) => Some((*id, partition.segment_checkpoint()?)),
            PartitionState::Opening(_) | PartitionState::Failed | PartitionState::Offline => None,
        });
        let mut bytes = 0;
        let open = open.take_while(|(_, checkpoint)| {
            bytes += checkpoint.bytes();
            bytes <= SEGMENT_CHECKPOINTS_BYTES_MAX
        });
        let content = segment_checkpoint::encode(open).into();
        effects.push(Effect::Run(Job::WriteSegmentCheckpoints(content)));
    }
}
