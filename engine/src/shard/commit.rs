//! Commits make appended records durable, either through the write-ahead log or directly in segment files.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::event::{Commit, Effect, Job, StorageError, WalWrite, WritePriority, WrittenSegment};
use super::write_path::WritePath;
use super::{PartitionState, PendingAppend, Shard};
use crate::limits::{
    DIRECT_APPEND_BYTES_MAX, FLUSH_BYTES, URGENT_FLUSH_BYTES, URGENT_RECLAIM_FLUSHES,
    WAL_ENTRY_BYTES_MAX,
};
use crate::partition::append::Clock;
use crate::partition::commit::{CommitPlan, SegmentWrite, WalRange};
use crate::partition::{AppendError, Partition};
use crate::types::{LogId, Nanos, Offset, TopicPartition};
use crate::wal::allocator::{Wal, WalFileId, WalPosition};
use crate::wal::entry::{EntryBuilder, EntrySize, RedoRange};

/// The write-ahead log, and the appends on their way to it.
#[derive(Debug)]
pub struct CommitPipeline {
    pub(super) wal: Wal,
    /// Whether the WAL files of the previous run are no longer needed, so that new ones may take disk space.
    pub(super) may_grow_wal: bool,
    /// Partitions with appends that are not part of a commit yet.
    pub(super) dirty: BTreeSet<TopicPartition>,
    pub(super) running: RunningCommit,
    path: WritePath,
}

/// The commit that several partitions share. The next one starts when all of its writes have ended, so that it has
/// as many appends as possible.
#[derive(Debug, Default)]
pub struct RunningCommit {
    /// While an entry of the write-ahead log is being written: its partitions, and the offset up to which each becomes
    /// durable.
    logged: Option<Vec<(TopicPartition, Offset)>>,
    /// Partitions whose appends are being written directly to their segments.
    direct: BTreeSet<TopicPartition>,
}

impl RunningCommit {
    pub(super) fn is_finished(&self) -> bool {
        self.logged.is_none() && self.direct.is_empty()
    }
}

impl CommitPipeline {
    pub(super) fn new(wal: Wal, may_grow_wal: bool) -> Self {
        let (running, path) = (RunningCommit::default(), WritePath::default());
        Self { wal, may_grow_wal, dirty: BTreeSet::new(), running, path }
    }

    /// Removes a partition that was closed. Its files of the write-ahead log stay pinned.
    pub(super) fn remove_partition(&mut self, id: TopicPartition) {
        self.dirty.remove(&id);
        if let Some(logged) = &mut self.running.logged {
            logged.retain(|(partition, _)| *partition != id);
        }
    }
}

impl Shard {
    /// Ends an iteration of the event loop: commits what was appended, unless a commit is running.
    pub fn end_iteration(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        // In this order: appends that wait for the memory released here are not woken separately.
        self.reclaim_memory(effects);
        self.retry_deferred_appends(now, effects);
        self.retry_deferred_replications(now, effects);
        self.report_leaders(effects);
        self.start_conversions(effects);
        self.stages.admitted(now.monotonic, &mut self.appends);
        self.notify_followers(effects);
        if !self.is_offline && !self.commits.dirty.is_empty() {
            self.begin_commit(now.monotonic, effects);
        }
        self.reclaim_wal(effects);
        if self.commits.may_grow_wal
            && !self.is_offline
            && self.deadlines.may_create_wal_file(now.monotonic)
            && let Some(file) = self.commits.wal.next_file_to_create()
        {
            effects.push(Effect::Run(Job::CreateWalFile(file)));
        }
        self.save_log_starts(effects);
        self.save_clean_offsets(effects);
        self.stages.begin(now.monotonic, effects);
    }

    /// Decides which partitions wait for a later joint commit than the one that starts now.
    fn choose_skipped(&mut self) {
        let ready = self.commits.dirty.iter().filter_map(|id| {
            let PartitionState::Open(partition) = self.partitions.get(id)? else { return None };
            let is_ready = partition.can_write()
                && !partition.is_catching_up()
                && !self.deadlines.is_disk_full(*id);
            is_ready.then(|| (*id, partition.unscheduled_bytes()))
        });
        self.commits.path.choose_skipped(ready);
    }

    /// Starts to commit what was appended. Large amounts are written directly to their segments, each partition on
    /// its own. All others share a commit, of which only one runs at a time: most are in one entry of the write-ahead log.
    fn begin_commit(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        let can_join = self.commits.running.is_finished();
        let is_serial = self.commits.path.is_serial();
        if can_join {
            self.choose_skipped();
        } else if is_serial {
            return;
        }
        let direct_bytes = self.commits.path.direct_append_bytes();
        let delays_separate = self.commits.path.delays_separate_writes();
        let mut ranges: Vec<(TopicPartition, WalRange)> = Vec::new();
        let mut size = EntrySize::default();
        for id in std::mem::take(&mut self.commits.dirty) {
            let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else {
                continue;
            };
            if self.deadlines.is_disk_full(id) {
                // Its earlier write is retried after a delay, and later records must not overtake it.
                continue;
            }
            let bytes = partition.unscheduled_bytes();
            let is_delayed =
                delays_separate && bytes >= DIRECT_APPEND_BYTES_MAX && !partition.is_catching_up();
            let plan = match is_delayed || self.commits.path.is_skipped(id) {
                true => CommitPlan::Later,
                false => partition.plan_commit(can_join, direct_bytes),
            };
            match plan {
                CommitPlan::Later => {
                    self.commits.dirty.insert(id);
                }
                CommitPlan::Segments(writes) => {
                    let dir = partition.dir.clone();
                    let written: u64 = writes.iter().map(SegmentWrite::bytes).sum();
                    let takes_turns = is_serial && !partition.is_catching_up();
                    let priority = if can_join && (takes_turns || written < DIRECT_APPEND_BYTES_MAX)
                    {
                        self.commits.running.direct.insert(id);
                        self.commits.path.joint_write_started(now, bytes);
                        WritePriority::Urgent
                    } else {
                        self.begin_separate_write(now, id, bytes)
                    };
                    effects.push(self.segment_write(id, dir, writes, priority));
                }
                CommitPlan::Wal(range) => {
                    let larger = size.with(&wal_range(partition.log_id(), range));
                    if larger.bytes() > WAL_ENTRY_BYTES_MAX {
                        partition.unschedule(range);
                        self.commits.dirty.insert(id);
                    } else {
                        size = larger;
                        ranges.push((id, range));
                    }
                }
            }
        }
        if !ranges.is_empty() {
            self.commit_to_wal(now, &ranges, size, effects);
        }
    }

    fn commit_to_wal(
        &mut self,
        now: Nanos,
        ranges: &[(TopicPartition, WalRange)],
        size: EntrySize,
        effects: &mut Vec<Effect>,
    ) {
        let Some(wal) = self.wal_write(ranges, size) else {
            self.commit_without_wal(now, ranges, effects);
            return;
        };
        for (_, range) in ranges {
            self.commits.path.joint_write_started(now, range.to - range.from);
        }
        let logged = ranges.iter().map(|&(id, range)| (id, range.to_offset)).collect();
        self.commits.running.logged = Some(logged);
        let fsync = self.settings.fsync;
        effects.push(Effect::Run(Job::Commit(Commit { wal, fsync })));
    }

    /// Commits without the write-ahead log, which is full: directly to segment files if possible, or later.
    fn commit_without_wal(
        &mut self,
        now: Nanos,
        ranges: &[(TopicPartition, WalRange)],
        effects: &mut Vec<Effect>,
    ) {
        for &(id, range) in ranges {
            let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else {
                continue;
            };
            partition.unschedule(range);
            if partition.can_write() {
                let (dir, writes) = (partition.dir.clone(), partition.commit_to_segments());
                let priority = self.begin_separate_write(now, id, range.to - range.from);
                effects.push(self.segment_write(id, dir, writes, priority));
            } else {
                self.commits.dirty.insert(id);
            }
        }
    }

    /// Notes that a partition commits this many bytes on its own, and returns how the write shares the disk.
    fn begin_separate_write(
        &mut self,
        now: Nanos,
        id: TopicPartition,
        bytes: u64,
    ) -> WritePriority {
        if self.partition(id).is_some_and(Partition::is_catching_up) {
            return WritePriority::CatchUp;
        }
        let path = &mut self.commits.path;
        path.separate_write_started(id, bytes);
        if path.expects_small_appends(now) { WritePriority::Urgent } else { WritePriority::Bulk }
    }

    fn segment_write(
        &self,
        partition: TopicPartition,
        dir: Arc<Path>,
        writes: Vec<SegmentWrite>,
        priority: WritePriority,
    ) -> Effect {
        let fsync = self.settings.fsync;
        let truncate_to_content = false;
        Effect::Run(Job::Flush { partition, dir, writes, truncate_to_content, fsync, priority })
    }

    /// Builds the entry of the write-ahead log for these ranges. None if the log is full.
    fn wal_write(
        &mut self,
        ranges: &[(TopicPartition, WalRange)],
        size: EntrySize,
    ) -> Option<WalWrite> {
        let place = self.commits.wal.allocate(size.bytes())?;
        if place.begins_file {
            self.checkpointing.make_urgent();
        }
        for &(id, range) in ranges {
            self.commits.wal.pin(id, place.file_sequence, range.to_offset);
        }
        Some(self.wal_entry(place, ranges, size))
    }

    fn wal_entry(
        &mut self,
        position: WalPosition,
        ranges: &[(TopicPartition, WalRange)],
        size: EntrySize,
    ) -> WalWrite {
        let mut entry = EntryBuilder::new(&self.pool, self.commits.wal.shard(), position, size);
        for &(id, range) in ranges {
            let partition = self.partition_mut(id).expect("a scheduled partition is open");
            let (run, WalRange { from, to, .. }) = (wal_range(partition.log_id(), range), range);
            if run.is_out_of_line() {
                let pieces = partition.scheduled_slices(range);
                let tail = &partition.active().tail;
                entry.add_out_of_line(&run, pieces, |crc| tail.append_checksum(crc, from, to));
            } else {
                let tail = &partition.active().tail;
                entry.add_inline(&run, |target| tail.copy_to(from, to, target));
            }
        }
        WalWrite { position, slices: entry.finish() }
    }

    pub(super) fn on_committed(
        &mut self,
        now: Clock,
        result: Result<(), StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(logged) = self.commits.running.logged.take() else { return };
        if let Err(failure) = result {
            // The file was written in full when it was created, so this cannot be a full disk. The entry may be
            // torn, and recovery would not reach later entries.
            self.on_failure(&StorageError { is_full: false, ..failure }, effects);
            return;
        }
        self.end_commit_if_finished(now.monotonic);
        for (id, end) in logged {
            self.on_durable(now, id, end, effects);
        }
    }

    fn end_commit_if_finished(&mut self, now: Nanos) {
        if self.commits.running.is_finished() {
            self.commits.path.commit_ended(now);
        }
    }

    pub(super) fn on_segments_written(
        &mut self,
        now: Clock,
        id: TopicPartition,
        written: &[WrittenSegment],
        result: Result<(), StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        self.commits.path.segment_write_ended(id);
        if self.commits.running.direct.remove(&id) {
            self.end_commit_if_finished(now.monotonic);
        }
        if let Err(failure) = result {
            self.on_write_failed(now, id, written, &failure, effects);
            return;
        }
        let had_no_room = self.deadlines.clear_disk_full(id);
        if had_no_room {
            self.groups.on_disk_available(id);
        }
        let Some(partition) = self.partition_mut(id) else { return };
        if had_no_room {
            tracing::info!(topic = %partition.topic, partition = id.partition,
                "the disk has free space again: the partition accepts appends");
        }
        let mut bytes = 0;
        for write in written {
            bytes += partition.write_completed(write.segment, write.end, write.end_offset);
        }
        let is_catching_up = partition.is_catching_up();
        let end = partition.written_offset();
        let dir = partition.dir.clone();
        let before = partition.memory_bytes();
        while let Some(seal) = partition.seal() {
            effects.push(Effect::Run(Job::Seal { dir: dir.clone(), seal }));
        }
        let freed = before - partition.memory_bytes();
        self.tail_bytes -= freed;
        self.checkpointing.written(bytes);
        if !is_catching_up {
            self.commits.path.segments_written(bytes);
        }
        self.commits.wal.release(id, end);
        self.trim_cache(now.monotonic, id);
        self.on_durable(now, id, end, effects);
    }

    fn on_write_failed(
        &mut self,
        now: Clock,
        id: TopicPartition,
        written: &[WrittenSegment],
        failure: &StorageError,
        effects: &mut Vec<Effect>,
    ) {
        self.on_failure(failure, effects);
        if !failure.is_full {
            return;
        }
        let Some(partition) = self.partition_mut(id) else { return };
        let durable = partition.offsets.durable();
        for write in written {
            partition.write_failed(write.segment);
        }
        if partition.scheduled_bytes() == 0 {
            // The file was only to be truncated, so there is nothing to retry.
            return;
        }
        // The bytes stay in memory and are written later. Waiting clients get an error, because the records are not durable.
        let is_news = self.deadlines.mark_disk_full(now.monotonic, id);
        let Some(partition) = self.partition_mut(id) else { return };
        // Coordinators wait until their records are durable after all.
        let is_client = |waiter: &PendingAppend| {
            matches!(waiter, PendingAppend::Produce { .. } | PendingAppend::Replication(_))
        };
        let waiters = partition.acks.release_matching(is_client);
        if is_news {
            tracing::warn!(%failure, topic = %partition.topic, partition = id.partition, durable,
                "disk full: appends to this partition are rejected until there is free space");
        }
        self.update_groups(now, effects, |groups, operations| groups.on_disk_full(id, operations));
        self.fail_uncommitted_calls(id, effects);
        for waiter in waiters {
            self.complete_append(now, id, waiter, Err(AppendError::Storage), effects);
        }
    }

    /// Every record of a partition before `end` is durable.
    fn on_durable(
        &mut self,
        now: Clock,
        id: TopicPartition,
        end: Offset,
        effects: &mut Vec<Effect>,
    ) {
        self.checkpointing.advanced();
        let Some(partition) = self.partition_mut(id) else { return };
        partition.advance_durable(end);
        if partition.is_dirty() {
            self.commits.dirty.insert(id);
        }
        self.complete_acknowledged(now, id, effects);
        self.complete_delayed_fetches(id, effects);
        self.announce_to_followers(id, effects);
        self.flush_if_large(id, FLUSH_BYTES, effects);
    }

    /// Replies to appends that are durable or replicated as far as their `acks` require.
    pub(super) fn complete_acknowledged(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        while let Some(partition) = self.partition_mut(id)
            && let Some(waiter) = partition.acks.release(&partition.offsets)
        {
            self.complete_append(now, id, waiter, Ok(()), effects);
        }
    }

    /// Starts to write the end of a log to its segment files if at least `bytes` are missing there, or any bytes of
    /// a segment that is being sealed.
    pub(super) fn flush_if_large(
        &mut self,
        id: TopicPartition,
        bytes: u64,
        effects: &mut Vec<Effect>,
    ) {
        if self.is_offline {
            return;
        }
        let Some(partition) = self.partition_mut(id) else { return };
        let is_rolling = partition.open_segments().count() > 1;
        let bytes = if is_rolling { 1 } else { bytes };
        if partition.scheduled_bytes() < bytes || !partition.can_write() {
            return;
        }
        let is_behind = partition.scheduled_bytes() >= URGENT_FLUSH_BYTES;
        let (dir, writes) = (partition.dir.clone(), partition.write_scheduled());
        // During this write, appends can only go through the log. If it is slower than they arrive, the next one follows at once, and
        // the partition never returns to direct commits.
        let is_urgent = is_behind
            || self.is_reclaiming_memory()
            || self.commits.path.prefers_direct()
            || self.commits.wal.flush_pressure() >= URGENT_RECLAIM_FLUSHES;
        effects.push(Effect::Run(Job::Flush {
            partition: id,
            dir,
            writes,
            truncate_to_content: false,
            fsync: true,
            priority: if is_urgent { WritePriority::Urgent } else { WritePriority::Background },
        }));
    }

    /// Writes records to segment files so that files of the write-ahead log can be reused. The fuller the log, the
    /// more partitions are written at a time; commits keep priority on the disk.
    fn reclaim_wal(&mut self, effects: &mut Vec<Effect>) {
        for id in self.commits.wal.oldest_pinned_by(self.commits.wal.flush_pressure()) {
            self.flush_to_reclaim(id, effects);
        }
    }

    /// Starts to write a partition to its segment files, to free memory or files of the write-ahead log. After the
    /// disk was full, the write is retried only after a delay.
    pub(super) fn flush_to_reclaim(&mut self, id: TopicPartition, effects: &mut Vec<Effect>) {
        if !self.deadlines.is_disk_full(id) {
            self.flush_if_large(id, 1, effects);
        }
    }

    pub(super) fn on_wal_file(
        &mut self,
        file: WalFileId,
        result: Result<(), StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        match result {
            Ok(()) => {
                self.commits.wal.add_file(file);
                self.deadlines.wal_file_created();
            }
            Err(failure) => {
                self.commits.wal.file_creation_failed();
                if failure.is_full && self.deadlines.wal_file_failed() {
                    tracing::warn!(%failure, "cannot extend the write-ahead log: disk full");
                }
                self.on_failure(&failure, effects);
            }
        }
    }

    /// Fails all appends that wait for durability.
    pub(super) fn fail_all_appends(&mut self, effects: &mut Vec<Effect>) {
        let now = Clock { monotonic: self.deadlines.last, wall_ms: 0 };
        let ids: Vec<_> = self.partitions.keys().copied().collect();
        for id in ids {
            let Some(partition) = self.partition_mut(id) else { continue };
            let waiters: Vec<_> = partition.acks.release_all().collect();
            for waiter in waiters {
                self.complete_append(now, id, waiter, Err(AppendError::Storage), effects);
            }
        }
        for append in std::mem::take(&mut self.deferred_appends) {
            self.complete_append_item(append.place, Err(AppendError::Storage), None, effects);
        }
    }
}

fn wal_range(log: LogId, range: WalRange) -> RedoRange {
    RedoRange { log, segment: range.segment, from: range.from, to: range.to }
}
