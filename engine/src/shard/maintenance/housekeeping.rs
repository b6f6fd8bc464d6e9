//! Periodic work on all partitions: retention, expiry of producers, and the tails of idle partitions.

use std::sync::Arc;

use millrace_base::limits::{IDLE_FREE_BYTES, IDLE_MS, ROLLED_SEGMENT_CHECK_MS};
use millrace_formats::types::{LogId, Nanos, Offset, TopicPartition};

use crate::partition::append::Clock;
use crate::shard::commit::flush::flush_and_trim;
use crate::shard::event::{Effect, Job};
use crate::shard::tiering::TieredLogs;
use crate::shard::timers::{Deadline, Timer};
use crate::shard::{PartitionState, Shard};

/// An offset of a log, and the name of its topic.
pub type NamedOffset = (Arc<str>, LogId, Offset);

/// When each kind of work is due.
#[derive(Debug, Default)]
pub(in crate::shard) struct Housekeeping {
    idle: Deadline,
    retention: Deadline,
    /// When to delete expired segments that were rolled only because they had expired.
    rolled_segments: Deadline,
    producers: Deadline,
}

impl Housekeeping {
    /// Applies retention at `at` instead of waiting for the regular interval.
    pub fn apply_retention_at(&mut self, at: Nanos) {
        self.retention.advance_to(at);
    }
}

pub(in crate::shard) const RETENTION: Timer = Timer {
    schedule: |shard, now| {
        if !shard.partitions.is_empty() {
            shard.housekeeping.retention.start(now.monotonic, shard.settings.retention_check_ms);
        }
    },
    deadline: |shard| shard.housekeeping.retention.get(),
    run: |shard, now, effects| {
        shard.housekeeping.retention.clear();
        for id in shard.partition_ids() {
            shard.apply_retention(now, id, effects);
        }
    },
};

pub(in crate::shard) const ROLLED_SEGMENTS: Timer = Timer::on_demand(
    |shard| shard.housekeeping.rolled_segments.get(),
    |shard, now, effects| {
        shard.housekeeping.rolled_segments.clear();
        for id in shard.partition_ids() {
            shard.delete_expired_segments(now, id, effects);
        }
    },
);

pub(in crate::shard) const PRODUCER_EXPIRY: Timer = Timer {
    schedule: |shard, now| {
        if !shard.partitions.is_empty() {
            let interval_ms = shard.settings.producer_expiration_check_ms;
            shard.housekeeping.producers.start(now.monotonic, interval_ms);
        }
    },
    deadline: |shard| shard.housekeeping.producers.get(),
    run: |shard, now, _| {
        shard.housekeeping.producers.clear();
        shard.expire_producers(now);
    },
};

pub(in crate::shard) const IDLE_PARTITIONS: Timer = Timer {
    schedule: |shard, now| {
        if shard.memory.bytes() > 0 {
            shard.housekeeping.idle.start(now.monotonic, IDLE_MS);
        }
    },
    deadline: |shard| shard.housekeeping.idle.get(),
    run: |shard, now, effects| {
        shard.housekeeping.idle.clear();
        shard.survey_partitions(now.monotonic, effects);
        // Some memory stays in use for logs that get records from time to time, such as the metadata log.
        if shard.memory.bytes() < IDLE_FREE_BYTES {
            shard.pool.release_idle(IDLE_FREE_BYTES);
        }
    },
};

impl Shard {
    /// Finds the idle partitions, and measures what grows with each append, in one pass.
    fn survey_partitions(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        let (mut idle, mut index_bytes) = (Vec::new(), 0);
        // Records will get this space although it is not free now. Idle partitions are about to free theirs.
        let mut returnable_bytes = self.optional_wal_bytes();
        for partition in self.open_partitions() {
            index_bytes += partition.index_bytes();
            if now.ms_since(partition.last_append) >= IDLE_MS {
                let is_settled = partition.memory_bytes() == 0 && !partition.needs_flush_or_trim();
                idle.extend((!is_settled && !partition.is_dirty()).then_some(partition.id));
            } else if !partition.has_reserved_space() {
                returnable_bytes += partition.preallocated_bytes();
            }
        }
        self.flush_idle(now, &idle, effects);
        self.set_index_bytes(index_bytes);
        effects.push(Effect::ReturnableSpace(returnable_bytes));
    }

    /// Writes the tails of idle partitions to their segments, truncates the files to their content, and
    /// releases their memory unless consumers still read from it and other partitions have enough.
    fn flush_idle(&mut self, now: Nanos, idle: &[TopicPartition], effects: &mut Vec<Effect>) {
        let cache_bytes_max = self.cache_bytes_max();
        let is_recent = |time: Nanos| now.ms_since(time) < IDLE_MS;
        for id in idle {
            let Some(PartitionState::Open(partition)) = self.partitions.get_mut(id) else {
                continue;
            };
            let keeps_cache = partition.last_cache_hit.is_some_and(is_recent)
                && self.memory.bytes() <= cache_bytes_max;
            if partition.can_write() && partition.needs_flush_or_trim() {
                effects.push(flush_and_trim(*id, partition));
            } else if partition.unwritten_bytes() == 0 && !keeps_cache {
                self.memory.release(partition, 0);
            }
        }
    }

    /// Forgets idempotent producers that are idle.
    fn expire_producers(&mut self, now: Clock) {
        let expiration_ms = self.dynamic_settings.producer_expiration_ms;
        for state in self.partitions.values_mut() {
            if let PartitionState::Open(partition) = state {
                self.memory.track(partition, |it| it.expire_producers(now.wall_ms, expiration_ms));
            }
        }
    }

    /// Whether the partition is about to be handed over. On a full disk, that may have to wait until retention frees space.
    pub(in crate::shard) fn must_keep_log(&self, id: TopicPartition) -> bool {
        self.moves.is_closed(id) && !self.full_disk.blocks(id)
    }

    /// Deletes the segments that retention no longer keeps. An expired active segment is rolled first, and deleted soon
    /// after it was sealed.
    fn apply_retention(&mut self, now: Clock, id: TopicPartition, effects: &mut Vec<Effect>) {
        if self.must_keep_log(id) {
            return;
        }
        let can_write = !self.is_offline && !self.full_disk.blocks(id);
        if can_write
            && let Some(partition) = self.partition_mut(id)
            && partition.roll_if_expired(now.wall_ms)
        {
            if partition.can_write() && !partition.is_dirty() {
                effects.push(flush_and_trim(id, partition));
            }
            self.housekeeping.rolled_segments.start(now.monotonic, ROLLED_SEGMENT_CHECK_MS);
        }
        self.delete_expired_segments(now, id, effects);
    }

    /// Deletes the sealed segments that retention no longer keeps.
    pub(in crate::shard) fn delete_expired_segments(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        if self.must_keep_log(id) {
            return;
        }
        delete_expired(self, now, id, effects);
        TieredLogs::of(self, now, effects).save(id);
    }
}

/// Deletes the expired segments that need no further preparation.
pub(in crate::shard) fn delete_expired(
    shard: &mut Shard,
    now: Clock,
    id: TopicPartition,
    effects: &mut Vec<Effect>,
) {
    let Some(partition) = shard.partition_mut(id) else { return };
    let segments = partition.take_expired_segments(now.wall_ms);
    if segments.is_empty() {
        return;
    }
    tracing::info!(topic = %partition.topic, partition = id.partition, count = segments.len(),
        log_start_offset = partition.offsets.log_start(), "deleting old segments");
    let delay_ms = u64::try_from(partition.config.file_delete_delay_ms).unwrap_or_default();
    let (dir, at) = (partition.dir.clone(), now.monotonic.plus_ms(delay_ms));
    // Unflushed writes gain nothing from recycling, and internal logs may rely on reserved space.
    let recycles = !partition.topic.starts_with("__") && shard.settings.fsync;
    let recycle_ms = if recycles { shard.settings.recycle_ms } else { 0 };
    effects.push(Effect::Run(Job::DeleteSegments { dir, segments, at, recycle_ms }));
    shard.commits.note_deletion(now.monotonic, effects);
}
