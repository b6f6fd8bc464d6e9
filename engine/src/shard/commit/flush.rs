//! Writes the tails of partitions to their segment files, and handles the results of all writes to segments.

use millrace_base::limits::{FLUSH_BYTES, URGENT_FLUSH_BYTES};
use millrace_formats::splitmix;
use millrace_formats::types::{Offset, TopicPartition};

use crate::partition::append::Clock;
use crate::partition::{AppendError, Partition};
use crate::shard::event::{Effect, Job, StorageError, WritePriority, WrittenRange, WrittenSegment};
use crate::shard::{PartitionState, PendingAppend, Shard};

/// How many bytes of a partition only the write-ahead log may have. Partitions that grow at the same rate would otherwise all be flushed
/// at once, and commits would wait for a write of each shard.
pub(super) fn threshold_bytes(id: TopicPartition) -> u64 {
    let hash = splitmix::mix(id.topic_id.0 as u64 ^ u64::from(id.partition.unsigned_abs()));
    FLUSH_BYTES.get() - hash % (FLUSH_BYTES.get() / 2)
}

impl Shard {
    /// Starts to write the end of a log to its segment files if at least `bytes` are missing there, or any bytes of
    /// a segment that is being sealed, or any that the write-ahead log could not take.
    pub(in crate::shard) fn flush_if_large(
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
        let is_awaited = partition.has_unlogged_records();
        let bytes = if is_rolling || is_awaited { 1 } else { bytes };
        if partition.scheduled_bytes() < bytes || !partition.can_write() {
            return;
        }
        let is_behind = partition.scheduled_bytes() >= URGENT_FLUSH_BYTES.get();
        let (dir, writes) = (partition.dir.clone(), partition.write_scheduled());
        // During this write, appends can only go through the log. If it is slower than they arrive, the next one follows at once, and
        // the partition never returns to direct commits.
        let is_urgent = is_behind
            || is_awaited
            || self.is_reclaiming_memory()
            || self.commits.path.prefers_direct()
            || self.commits.is_reclaim_urgent();
        effects.push(Effect::Run(Job::Flush {
            partition: id,
            dir,
            writes,
            truncate_to_content: false,
            fsync: true,
            priority: if is_urgent { WritePriority::Urgent } else { WritePriority::Background },
        }));
    }

    /// Starts to write a partition to its segment files, to free memory or files of the write-ahead log. After the
    /// disk was full, the write is retried only after a delay.
    pub(in crate::shard) fn flush_to_reclaim(
        &mut self,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        if !self.full_disk.blocks(id) {
            self.flush_if_large(id, 1, effects);
        }
    }

    pub(in crate::shard) fn on_segments_written(
        &mut self,
        now: Clock,
        id: TopicPartition,
        written: &[WrittenSegment],
        result: Result<(), StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        self.commits.path.segment_write_ended(id);
        if self.commits.running.direct.remove(&id) {
            self.commits.end_commit_if_finished(now.monotonic, effects);
        }
        if let Err(failure) = result {
            self.on_write_failed(now, id, written, &failure, effects);
            return;
        }
        let had_no_room = self.full_disk.unblock(id);
        if had_no_room {
            self.coordinators.on_disk_available(id);
        }
        let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else { return };
        if had_no_room {
            tracing::info!(topic = %partition.topic, partition = id.partition,
                "the disk has free space again: the partition accepts appends");
        }
        let mut bytes = 0;
        for write in written {
            let gained = partition.write_completed(write.segment, write.end, write.end_offset);
            bytes += gained;
            effects.extend(offer_to_cache(partition, write.segment, gained));
        }
        let is_catching_up = partition.is_catching_up();
        let end = partition.written_offset();
        let dir = partition.dir.clone();
        while let Some(seal) = self.memory.track(partition, Partition::seal) {
            effects.push(Effect::Run(Job::Seal { dir: dir.clone(), seal }));
        }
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
        let is_news = self.full_disk.block(now.monotonic, id);
        let Some(partition) = self.partition_mut(id) else { return };
        // Coordinators wait until their records are durable after all.
        let is_client = |waiter: &PendingAppend| {
            matches!(
                waiter,
                PendingAppend::Produce { .. }
                    | PendingAppend::Replication(_)
                    | PendingAppend::Mirror(_)
            )
        };
        let waiters = partition.acks.release_matching(is_client);
        if is_news {
            tracing::warn!(%failure, topic = %partition.topic, partition = id.partition, durable,
                "disk full: appends to this partition are rejected until there is free space");
        }
        self.block_coordinator(now, id, effects);
        self.fail_uncommitted_calls(id, effects);
        for waiter in waiters {
            self.complete_append(now, id, waiter, Err(AppendError::Storage), effects);
        }
    }
}

/// What the read cache can take after the file of a segment has gained this many bytes. The old records of a follower that is behind
/// would evict recent ones.
fn offer_to_cache<W>(partition: &Partition<W>, segment: Offset, gained: u64) -> Option<Effect> {
    if partition.is_catching_up() {
        return None;
    }
    let open = partition.open_segments().find(|open| open.base_offset == segment)?;
    let (position, slices) = open.newly_cacheable(gained)?;
    let dir = partition.dir.clone();
    Some(Effect::Cache(Box::new(WrittenRange { dir, segment, position, slices })))
}

/// Writes the end of a log to its segment files. The active file is truncated to its content, unless space is
/// reserved after it.
pub(in crate::shard) fn flush_and_trim(
    id: TopicPartition,
    partition: &mut Partition<PendingAppend>,
) -> Effect {
    let truncate_to_content = !partition.has_reserved_space();
    let (dir, writes) = (partition.dir.clone(), partition.flush_and_trim());
    let (fsync, priority) = (true, WritePriority::Background);
    Effect::Run(Job::Flush { partition: id, dir, writes, truncate_to_content, fsync, priority })
}
