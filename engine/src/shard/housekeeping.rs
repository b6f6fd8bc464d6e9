//! Periodic work: delayed fetches that expire, idle partitions, retention, and retries after a full disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::event::{Effect, Job, WritePriority};
use super::{PartitionState, PendingAppend, Shard};
use crate::limits::{
    FULL_DISK_RETRY_MS, IDLE_FREE_BYTES, IDLE_MS, ROLLED_SEGMENT_CHECK_MS, WAL_GROWTH_HOLD_MS,
};
use crate::log::offset_checkpoint::LogOffsets;
use crate::partition::Partition;
use crate::partition::append::Clock;
use crate::types::{LogId, Nanos, Offset, TopicPartition};

/// An offset of a log, and the name of its topic.
pub type NamedOffset = (Arc<str>, LogId, Offset);

/// When the shard needs the next [`super::event::Event::Tick`], apart from fetches and coordinators.
#[derive(Debug, Default)]
pub struct Deadlines {
    /// Time of the last iteration.
    pub last: Nanos,
    idle_check: Option<Nanos>,
    retention_check: Option<Nanos>,
    /// When to delete expired segments that were rolled only because they had expired.
    rolled_segment_check: Option<Nanos>,
    producer_check: Option<Nanos>,
    /// Partitions whose write found the disk full, and when to retry it.
    disk_full: BTreeMap<TopicPartition, Nanos>,
    /// When the write-ahead log may grow again after the disk was full.
    next_wal_file: Option<Nanos>,
    /// Creating a WAL file failed, and a warning was logged.
    has_wal_file_failed: bool,
}

impl Deadlines {
    /// Notes that a partition's write found the disk full. Returns whether its previous write had succeeded.
    pub fn mark_disk_full(&mut self, now: Nanos, id: TopicPartition) -> bool {
        self.disk_full.insert(id, now.plus_ms(FULL_DISK_RETRY_MS)).is_none()
    }

    /// Notes that a partition was written or removed. Returns whether its disk was full before.
    pub fn clear_disk_full(&mut self, id: TopicPartition) -> bool {
        self.disk_full.remove(&id).is_some()
    }

    /// Notes that a file of the write-ahead log could not be created. Returns whether this is the first failure
    /// since the last success.
    pub fn wal_file_failed(&mut self) -> bool {
        !std::mem::replace(&mut self.has_wal_file_failed, true)
    }

    /// Notes that a file of the write-ahead log was created.
    pub fn wal_file_created(&mut self) {
        self.has_wal_file_failed = false;
    }

    /// The disk is full. Partitions that wait for space take precedence over new WAL files.
    pub fn hold_wal_growth(&mut self, now: Nanos) {
        self.next_wal_file = Some(now.plus_ms(WAL_GROWTH_HOLD_MS));
    }

    /// Whether a WAL file may be created: the disk has not been full for a while.
    #[must_use]
    pub fn may_create_wal_file(&self, now: Nanos) -> bool {
        self.next_wal_file.is_none_or(|at| at <= now)
    }

    /// Applies retention at `at` instead of waiting for the regular interval.
    pub fn check_retention(&mut self, at: Nanos) {
        self.retention_check = Some(at);
    }

    /// Whether any partition is blocked by a full disk.
    #[must_use]
    pub fn is_any_disk_full(&self) -> bool {
        !self.disk_full.is_empty()
    }

    /// Whether appends to the partition are rejected because its disk is full.
    #[must_use]
    pub fn is_disk_full(&self, id: TopicPartition) -> bool {
        !self.disk_full.is_empty() && self.disk_full.contains_key(&id)
    }
}

impl Shard {
    /// When the shard needs an [`super::event::Event::Tick`] at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        let Deadlines { idle_check, retention_check, rolled_segment_check, producer_check, .. } =
            self.deadlines;
        let own = [idle_check, retention_check, rolled_segment_check, producer_check];
        let stalled = self.deadlines.disk_full.values().min().copied();
        let own = own.into_iter().chain([stalled]).flatten().min().unwrap_or(Nanos::NEVER);
        own.min(self.scrubbing.next())
            .min(self.cleaner.next())
            .min(self.in_sync.next_deadline())
            .min(self.deletions.next_deadline())
            .min(self.replica_changes.next_deadline())
            .min(self.checkpointing.next())
            .min(self.replication.next())
            .min(self.fetch_purgatory.next_deadline())
            .min(self.groups.next_deadline(self.deadlines.last))
    }

    /// Schedules the periodic work that this iteration made necessary.
    pub fn schedule(&mut self, now: Clock) {
        self.deadlines.last = now.monotonic;
        if self.deadlines.idle_check.is_none() && self.tail_bytes > 0 {
            self.deadlines.idle_check = Some(now.monotonic.plus_ms(IDLE_MS));
        }
        if self.deadlines.retention_check.is_none() && !self.partitions.is_empty() {
            let interval = self.settings.retention_check_ms;
            self.deadlines.retention_check = Some(now.monotonic.plus_ms(interval));
        }
        if self.deadlines.producer_check.is_none() && !self.partitions.is_empty() {
            let interval = self.settings.producer_expiration_check_ms;
            self.deadlines.producer_check = Some(now.monotonic.plus_ms(interval));
        }
        self.schedule_scrub(now);
        self.schedule_cleaning(now);
        self.schedule_checkpoint(now);
        self.schedule_high_watermarks(now);
    }

    pub(super) fn on_tick(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        let expired = self.fetch_purgatory.take_expired(now.monotonic);
        effects.extend(expired.into_iter().map(|reply| reply.with(())));
        self.update_groups(now, effects, |groups, operations| groups.tick(now, operations));
        // Retention comes before idle partitions are flushed, because it only rolls segments without a running write.
        if self.deadlines.retention_check.is_some_and(|at| at <= now.monotonic) {
            self.deadlines.retention_check = None;
            let ids: Vec<_> = self.partitions.keys().copied().collect();
            for id in ids {
                self.apply_retention(now, id, effects);
            }
        }
        if self.deadlines.rolled_segment_check.is_some_and(|at| at <= now.monotonic) {
            self.deadlines.rolled_segment_check = None;
            let ids: Vec<_> = self.partitions.keys().copied().collect();
            for id in ids {
                self.delete_expired_segments(now, id, effects);
            }
        }
        if self.deadlines.producer_check.is_some_and(|at| at <= now.monotonic) {
            self.deadlines.producer_check = None;
            self.expire_producers(now);
        }
        if self.deadlines.idle_check.is_some_and(|at| at <= now.monotonic) {
            self.deadlines.idle_check = None;
            self.flush_idle(now, effects);
            // Some memory stays in use for logs that get records from time to time, such as the metadata log.
            if self.tail_bytes < IDLE_FREE_BYTES {
                self.pool.release_idle(IDLE_FREE_BYTES);
            }
        }
        self.wake_followers(now.monotonic, effects);
        self.check_followers(now, effects);
        self.time_out_deletions(now.monotonic, effects);
        self.scrub_if_due(now, effects);
        self.clean_if_due(now, effects);
        self.checkpoint_if_due(now, effects);
        self.save_high_watermarks_if_due(now, effects);
        let due = self.deadlines.disk_full.iter().filter(|(_, at)| **at <= now.monotonic);
        for id in due.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.deadlines.mark_disk_full(now.monotonic, id);
            if matches!(self.partitions.get(&id), Some(PartitionState::Failed)) {
                self.reopen_partition(id, effects);
            } else {
                self.flush_if_large(id, 1, effects);
            }
        }
    }

    /// Writes the tails of idle partitions to their segments, truncates the files to their content, and
    /// releases their memory unless consumers still read from it and other partitions have enough.
    fn flush_idle(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        let cache_bytes_max = self.cache_bytes_max();
        let is_recent = |time: Nanos| now.monotonic.ms_since(time) < IDLE_MS;
        for (id, slot) in &mut self.partitions {
            let PartitionState::Open(partition) = slot else { continue };
            let is_settled = partition.memory_bytes() == 0 && !partition.needs_flush_or_trim();
            if is_settled || is_recent(partition.last_append) || partition.is_dirty() {
                continue;
            }
            let keeps_cache = partition.last_cache_hit.is_some_and(is_recent)
                && self.tail_bytes <= cache_bytes_max;
            if partition.can_write() && partition.needs_flush_or_trim() {
                effects.push(flush_and_trim(*id, partition));
            } else if partition.unwritten_bytes() == 0 && !keeps_cache {
                self.tail_bytes -= partition.release_memory(0);
            }
        }
    }

    /// Writes all partitions to their segment files, for a clean shutdown.
    pub fn flush_all(&mut self, effects: &mut Vec<Effect>) {
        for (id, slot) in &mut self.partitions {
            let PartitionState::Open(partition) = slot else { continue };
            if !self.is_offline && partition.can_write() && partition.needs_flush_or_trim() {
                effects.push(flush_and_trim(*id, partition));
            }
        }
    }

    /// Completes the indexes and snapshots of all partitions, for a clean shutdown. All records are in segment
    /// files by then.
    pub fn seal_all(&mut self, effects: &mut Vec<Effect>) {
        self.save_high_watermarks(effects);
        for slot in self.partitions.values_mut() {
            let PartitionState::Open(partition) = slot else { continue };
            // The file may have corrupt data after its known end, which must not be truncated.
            let is_known = partition.unrecoverable_tail.is_none();
            if !self.is_offline && is_known && !partition.needs_flush_or_trim() {
                let (dir, seal) = (partition.dir.clone(), partition.seal_active());
                effects.push(Effect::Run(Job::Seal { dir, seal }));
            }
        }
    }

    /// Whether a commit or an append has to finish before the shard can stop. Records that a full disk blocks do
    /// not count, as their appends have been rejected.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        let is_moving = self.commits.dirty.iter().any(|id| !self.deadlines.is_disk_full(*id));
        let has_waiting = !self.deferred_appends.is_empty()
            || !self.conversions.is_empty()
            || self.replication.is_waiting();
        let is_dirty = !self.is_offline && (is_moving || has_waiting);
        !self.commits.running.is_finished() || is_dirty
    }

    /// Whether all records are in segment files, and these files contain nothing else, so that the next start needs no recovery.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        !self.is_offline
            && self.partitions.values().all(|slot| match slot {
                PartitionState::Open(partition) => !partition.needs_flush_or_trim(),
                PartitionState::Opening(_) | PartitionState::Failed => false,
                PartitionState::Offline => true,
            })
    }

    /// The end offsets of all partitions, which become the recovery points after a clean shutdown.
    #[must_use]
    pub fn log_end_offsets(&self) -> Vec<NamedOffset> {
        let open = self.partitions.keys().filter_map(|id| {
            let partition = self.partition(*id)?;
            let end = partition.unrecoverable_tail.unwrap_or(partition.offsets.log_end());
            Some((Arc::clone(&partition.topic), partition.log_id(), end))
        });
        open.collect()
    }

    /// The high watermarks of all partitions.
    #[must_use]
    pub fn high_watermarks(&self) -> Vec<NamedOffset> {
        let open = self.partitions.keys().filter_map(|id| self.partition(*id));
        let named = |partition: &Partition<PendingAppend>| {
            let high_watermark = partition.offsets.high_watermark();
            (Arc::clone(&partition.topic), partition.log_id(), high_watermark)
        };
        open.map(named).collect()
    }

    /// Log start offsets that differ from the base offset of the first segment.
    #[must_use]
    pub fn log_start_offsets(&self) -> Vec<NamedOffset> {
        self.named(&self.log_starts)
    }

    /// For compacted logs, the offset up to which each is clean.
    #[must_use]
    pub fn clean_offsets(&self) -> Vec<NamedOffset> {
        self.named(self.cleaner.clean_offsets())
    }

    /// The offsets of the current generations of open logs, with their names.
    fn named(&self, offsets: &LogOffsets) -> Vec<NamedOffset> {
        let open = offsets.iter().filter_map(|(log, offset)| {
            let partition = self.partition(log.partition)?;
            let is_current = partition.log_id() == *log;
            is_current.then(|| (Arc::clone(&partition.topic), *log, *offset))
        });
        open.collect()
    }

    /// A disk is full, on this shard or another one: applies retention at once. If it is the shard's own disk, the
    /// write-ahead log stops growing for a while.
    pub(super) fn on_disk_full(&mut self, now: Clock, is_own: bool) {
        self.deadlines.check_retention(now.monotonic);
        if is_own {
            self.deadlines.hold_wal_growth(now.monotonic);
            self.commits.wal.block_growth();
        }
    }

    /// Forgets idempotent producers that are idle.
    fn expire_producers(&mut self, now: Clock) {
        let expiration_ms = self.dynamic_settings.producer_expiration_ms;
        for state in self.partitions.values_mut() {
            if let PartitionState::Open(partition) = state {
                partition.producers.expire(now.wall_ms, expiration_ms);
            }
        }
    }

    /// Whether the partition is about to be handed over. On a full disk, that may have to wait until retention frees space.
    fn must_keep_log(&self, id: TopicPartition) -> bool {
        self.moves.is_closed(id) && !self.deadlines.is_disk_full(id)
    }

    /// Deletes the segments that retention no longer keeps. An expired active segment is rolled first, and deleted soon
    /// after it was sealed.
    fn apply_retention(&mut self, now: Clock, id: TopicPartition, effects: &mut Vec<Effect>) {
        if self.must_keep_log(id) {
            return;
        }
        let can_write = !self.is_offline && !self.deadlines.is_disk_full(id);
        if can_write
            && let Some(partition) = self.partition_mut(id)
            && partition.roll_if_expired(now.wall_ms)
        {
            if partition.can_write() && !partition.is_dirty() {
                effects.push(flush_and_trim(id, partition));
            }
            let soon = now.monotonic.plus_ms(ROLLED_SEGMENT_CHECK_MS);
            self.deadlines.rolled_segment_check.get_or_insert(soon);
        }
        self.delete_expired_segments(now, id, effects);
    }

    /// Deletes the sealed segments that retention no longer keeps.
    pub(super) fn delete_expired_segments(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        if self.must_keep_log(id) {
            return;
        }
        let Some(partition) = self.partition_mut(id) else { return };
        let segments = partition.take_expired_segments(now.wall_ms);
        self.announce_to_followers(id, effects);
        let Some(partition) = self.partition(id).filter(|_| !segments.is_empty()) else { return };
        tracing::info!(topic = %partition.topic, partition = id.partition, count = segments.len(),
            log_start_offset = partition.offsets.log_start(), "deleting old segments");
        let delay_ms = u64::try_from(partition.config.file_delete_delay_ms).unwrap_or_default();
        let (dir, at) = (partition.dir.clone(), now.monotonic.plus_ms(delay_ms));
        effects.push(Effect::Run(Job::DeleteSegments { dir, segments, at }));
    }
}

/// Writes the end of a log to its segment files. The active file is truncated to its content, unless space is
/// reserved after it.
pub(super) fn flush_and_trim(
    id: TopicPartition,
    partition: &mut Partition<PendingAppend>,
) -> Effect {
    let truncate_to_content = !partition.has_reserved_space();
    let (dir, writes) = (partition.dir.clone(), partition.flush_and_trim());
    let (fsync, priority) = (true, WritePriority::Background);
    Effect::Run(Job::Flush { partition: id, dir, writes, truncate_to_content, fsync, priority })
}
