//! The log cleaner: decides which compacted log to clean next, and keeps track of how far each log is clean.
//!
//! A shard cleans one log at a time, the one with the largest dirty part first, by the rules of Apache Kafka's
//! `LogCleanerManager`. Only a few shards clean at once, so that each has a large offset map.

use std::collections::{BTreeMap, BTreeSet};

use millrace_base::limits::CLEANER_BACKOFF_MS_MIN;
use millrace_formats::types::{LogId, Nanos, Offset, TimestampMs, TopicPartition};
use millrace_metadata::cleaner_settings::CleaningLimits;

use crate::log::offset_checkpoint::LogOffsets;
use crate::log::segment::SealedSegment;
use crate::partition::append::Clock;
use crate::partition::cleaning::DirtyLog;
use crate::shard::event::{
    CheckpointFile, Compaction, CompactionSummary, Effect, Job, StorageError,
};
use crate::shard::{PartitionState, Shard, ShardSettings};

/// The log cleaner of a shard.
#[derive(Debug, Default)]
pub struct LogCleaner {
    /// When to look for a log to clean.
    at: Option<Nanos>,
    pub(super) wants_turn: bool,
    running: Option<RunningCleaning>,
    /// How many shards of the broker are cleaning.
    running_in_broker: usize,
    /// For each log, the offset up to which it is clean.
    clean_offsets: LogOffsets,
    /// Whether `clean_offsets` has changed since it was written to disk.
    has_unsaved_offsets: bool,
    /// Partitions that cannot be cleaned because they have corrupt records.
    uncleanable: BTreeSet<TopicPartition>,
    /// When the tombstones can be removed that the last cleaning of a log has left.
    delete_horizons: BTreeMap<TopicPartition, TimestampMs>,
    stats: CleanerStats,
}

#[derive(Debug)]
struct RunningCleaning {
    partition: TopicPartition,
    first_dirty_offset: Offset,
    started: Nanos,
    /// The partition was removed or truncated meanwhile.
    is_cancelled: bool,
}

/// What a cleaner knows of a log that moves to another shard.
#[derive(Debug)]
pub(in crate::shard) struct CleaningState {
    clean_offset: Option<Offset>,
    delete_horizon_ms: Option<TimestampMs>,
    is_uncleanable: bool,
}

/// Counters and gauges of a shard's log cleaner.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CleanerStats {
    /// Completed cleanings since the start.
    pub cleanings: u64,
    /// Size of the segments that were cleaned since the start. Bytes.
    pub bytes_read: u64,
    /// Size of the segments that replaced them. Bytes.
    pub bytes_written: u64,
    /// Records that were removed since the start.
    pub records_removed: u64,
    /// Duration of the last cleaning. Milliseconds.
    pub last_duration_ms: u64,
    /// The largest dirty part of a log when the cleaner last looked. Percent.
    pub max_dirty_percent: u64,
    /// Partitions that cannot be cleaned because they have corrupt records.
    pub uncleanable_partitions: usize,
}

impl LogCleaner {
    /// A cleaner that knows how far the logs were cleaned before the broker was started.
    #[must_use]
    pub fn new(clean_offsets: LogOffsets) -> Self {
        Self { clean_offsets, ..Self::default() }
    }

    /// When to look for a log to clean.
    #[must_use]
    pub fn next(&self) -> Nanos {
        self.at.unwrap_or(Nanos::NEVER)
    }

    /// Forgets when to look for a log to clean, because the settings have changed.
    pub(in crate::shard) const fn reschedule(&mut self) {
        self.at = None;
    }

    /// Whether a log is being cleaned, which takes memory from recent records.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The counters and gauges.
    #[must_use]
    pub fn stats(&self) -> CleanerStats {
        CleanerStats { uncleanable_partitions: self.uncleanable.len(), ..self.stats }
    }

    /// For each log, the offset up to which it is clean.
    #[must_use]
    pub fn clean_offsets(&self) -> &LogOffsets {
        &self.clean_offsets
    }

    /// Whether the running cleaning is one of this partition, and not of an earlier one in the same directory.
    pub(super) fn is_cleaning(&self, id: TopicPartition) -> bool {
        self.running
            .as_ref()
            .is_some_and(|running| running.partition == id && !running.is_cancelled)
    }

    /// Corrupt records of a log have been repaired.
    pub(in crate::shard) fn retry(&mut self, id: TopicPartition) {
        self.uncleanable.remove(&id);
    }

    /// Notes how far a log is clean that was moved here.
    pub(super) fn set_clean_offset(&mut self, log: LogId, clean_offset: Offset) {
        self.clean_offsets.insert(log, clean_offset);
        self.has_unsaved_offsets = true;
    }

    pub(in crate::shard) fn state_of(&self, log: LogId) -> CleaningState {
        CleaningState {
            clean_offset: self.clean_offsets.get(&log).copied(),
            delete_horizon_ms: self.delete_horizons.get(&log.partition).copied(),
            is_uncleanable: self.uncleanable.contains(&log.partition),
        }
    }

    pub(in crate::shard) fn adopt(&mut self, log: LogId, state: CleaningState) {
        if let Some(clean_offset) = state.clean_offset {
            self.set_clean_offset(log, clean_offset);
        }
        self.delete_horizons.extend(state.delete_horizon_ms.map(|at| (log.partition, at)));
        self.uncleanable.extend(state.is_uncleanable.then_some(log.partition));
    }

    /// Removes what is known of a partition's log. Returns the offset up to which it was clean.
    fn forget(&mut self, id: TopicPartition) -> Option<Offset> {
        if let Some(running) = self.running.as_mut().filter(|running| running.partition == id) {
            running.is_cancelled = true;
        }
        self.uncleanable.remove(&id);
        self.delete_horizons.remove(&id);
        let logs: Vec<_> =
            self.clean_offsets.range(LogId::generations_of(id)).map(|(log, _)| *log).collect();
        self.has_unsaved_offsets |= !logs.is_empty();
        logs.into_iter().filter_map(|log| self.clean_offsets.remove(&log)).max()
    }
}

impl Shard {
    pub(super) fn cleaning_limits(&self) -> CleaningLimits {
        let ShardSettings { shards, memory_bytes, .. } = self.settings;
        self.dynamic_settings.cleaner.limits.divide(shards, self.log_dirs.count(), memory_bytes)
    }

    /// Notes how many shards of the broker are cleaning.
    pub(crate) const fn set_running_cleanings(&mut self, count: usize) {
        self.cleaner.running_in_broker = count;
    }

    /// What this shard contributes to the offset maps of all running cleanings. Bytes.
    pub(in crate::shard) fn cleaner_memory_bytes(&self) -> usize {
        let running = self.cleaner.running_in_broker.max(self.cleaner.is_running().into());
        if running == 0 {
            return 0;
        }
        let CleaningLimits { in_broker, each, .. } = self.cleaning_limits();
        each.dedupe_buffer_bytes * running.min(in_broker) / usize::from(self.settings.shards)
    }

    pub(in crate::shard) fn schedule_cleaning(&mut self, now: Clock) {
        let is_idle =
            self.cleaner.at.is_none() && !self.cleaner.wants_turn && !self.cleaner.is_running();
        let settings = &self.dynamic_settings.cleaner;
        if settings.is_enabled && is_idle && !self.is_offline && !self.partitions.is_empty() {
            let backoff_ms = settings.backoff_ms.max(CLEANER_BACKOFF_MS_MIN);
            self.cleaner.at = Some(now.monotonic.plus_ms(backoff_ms));
        }
    }

    pub(in crate::shard) fn look_for_dirty_log(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        self.cleaner.at = None;
        if self.settings.shards == 1 {
            return self.clean_next_log(now, effects);
        }
        self.cleaner.wants_turn = self.find_filthiest_log(now.wall_ms).is_some();
    }

    pub(super) fn clean_next_log(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        self.cleaner.wants_turn = false;
        if !self.is_offline
            && !self.is_closing
            && let Some((id, dirty)) = self.find_filthiest_log(now.wall_ms)
        {
            self.begin_cleaning(now, id, &dirty, effects);
        }
    }

    /// The log with the largest dirty part, among those that have to be cleaned.
    fn find_filthiest_log(&mut self, now_ms: TimestampMs) -> Option<(TopicPartition, DirtyLog)> {
        let (mut filthiest, mut max_ratio) = (None::<(TopicPartition, DirtyLog)>, 0.0_f64);
        for (id, state) in self.partitions.iter() {
            let PartitionState::Open(partition) = state else { continue };
            let is_busy = self.moves.is_moving(*id)
                || self.departures.is_prepared(*id)
                || partition.is_replacing();
            if self.cleaner.uncleanable.contains(id) || is_busy {
                continue;
            }
            let clean_offset = self.cleaner.clean_offsets.get(&partition.log_id()).copied();
            let Some(dirty) = partition.dirty_log(clean_offset, now_ms) else { continue };
            let ratio = dirty.dirty_ratio();
            max_ratio = max_ratio.max(ratio);
            let has_old_tombstones = dirty.cleanable_bytes == 0
                && dirty.clean_bytes > 0
                && self.cleaner.delete_horizons.get(id).is_some_and(|horizon| *horizon < now_ms);
            let must_clean = ratio > partition.config.min_cleanable_dirty_ratio
                || (dirty.overdue_ms > 0 && dirty.cleanable_bytes > 0)
                || has_old_tombstones;
            if must_clean && filthiest.is_none_or(|(_, other)| ratio > other.dirty_ratio()) {
                filthiest = Some((*id, dirty));
            }
        }
        self.cleaner.stats.max_dirty_percent = (max_ratio * 100.0) as u64;
        filthiest
    }

    fn begin_cleaning(
        &mut self,
        now: Clock,
        id: TopicPartition,
        dirty: &DirtyLog,
        effects: &mut Vec<Effect>,
    ) {
        let limits = self.cleaning_limits().each;
        let Some(partition) = self.partition_mut(id) else { return };
        let compaction = Compaction {
            partition: id,
            dir: partition.dir.clone(),
            segments: partition.begin_cleaning(dirty),
            first_dirty_offset: dirty.first_dirty_offset,
            config: partition.config.clone(),
            now_ms: now.wall_ms,
            producers: partition.last_records_of_producers(),
            recently_aborted: partition.recently_aborted(0..dirty.first_uncleanable_offset),
            limits,
        };
        self.cleaner.running = Some(RunningCleaning {
            partition: id,
            first_dirty_offset: dirty.first_dirty_offset,
            started: now.monotonic,
            is_cancelled: false,
        });
        effects.push(Effect::Run(Job::Compact(Box::new(compaction))));
    }

    /// A part of the log that is being cleaned was replaced.
    pub(in crate::shard) fn on_segments_replaced(
        &mut self,
        id: TopicPartition,
        segment: SealedSegment,
    ) {
        if self.cleaner.is_cleaning(id)
            && let Some(partition) = self.partition_mut(id)
        {
            partition.replace_segments(segment);
        }
    }

    /// A cleaning ended. `result` is none if it was stopped early.
    pub(in crate::shard) fn on_compacted(
        &mut self,
        now: Clock,
        id: TopicPartition,
        result: Result<Option<CompactionSummary>, StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(running) = self.cleaner.running.take() else { return };
        if running.is_cancelled {
            return;
        }
        let Some(partition) = self.partition_mut(id) else { return };
        partition.finish_cleaning();
        match result {
            Ok(Some(summary)) => self.record_cleaning(now, &running, &summary),
            Ok(None) => {}
            Err(failure) if failure.is_corruption || failure.is_read_error => {
                tracing::error!(topic = %partition.topic, partition = id.partition, %failure,
                    "cannot clean a log with unreadable records: it is not compacted until the broker restarts");
                self.cleaner.uncleanable.insert(id);
                self.hand_over_unreadable(&failure, effects);
            }
            Err(failure) => {
                if failure.is_full {
                    tracing::warn!(topic = %partition.topic, partition = id.partition, %failure,
                        "disk full: the log is cleaned later");
                }
                self.on_failure(&failure, effects);
            }
        }
    }

    fn record_cleaning(
        &mut self,
        now: Clock,
        running: &RunningCleaning,
        summary: &CompactionSummary,
    ) {
        let id = running.partition;
        let Some(partition) = self.partition(id) else { return };
        let log = partition.log_id();
        let duration_ms = now.monotonic.ms_since(running.started);
        let records_removed = summary.records_before.saturating_sub(summary.records_after);
        tracing::info!(
            topic = %partition.topic,
            partition = id.partition,
            from_offset = running.first_dirty_offset,
            to_offset = summary.clean_offset,
            records_removed,
            records_left = summary.records_after,
            bytes_before = summary.bytes_before,
            bytes_after = summary.bytes_after,
            spilled_bytes = summary.spilled_bytes,
            duration_ms,
            "log cleaned"
        );
        let LogCleaner { clean_offsets, delete_horizons, stats, .. } = &mut self.cleaner;
        clean_offsets.insert(log, summary.clean_offset);
        match summary.last_delete_horizon_ms {
            Some(horizon) => delete_horizons.insert(id, horizon),
            None => delete_horizons.remove(&id),
        };
        stats.cleanings += 1;
        stats.bytes_read += summary.bytes_before;
        stats.bytes_written += summary.bytes_after;
        stats.records_removed += records_removed;
        stats.last_duration_ms = duration_ms;
        self.cleaner.has_unsaved_offsets = true;
        if summary.clean_offset > running.first_dirty_offset {
            // There may be more to clean, in this log or another one.
            self.cleaner.at = Some(now.monotonic);
        }
    }

    /// A partition was removed.
    pub(in crate::shard) fn forget_cleaning(&mut self, id: TopicPartition) {
        self.cleaner.forget(id);
    }

    /// A log has a new generation, because its end was removed. The rest is as clean as it was.
    pub(in crate::shard) fn truncate_clean_offset(&mut self, id: TopicPartition) {
        let clean_offset = self.cleaner.forget(id);
        if let Some(partition) = self.partition(id)
            && let Some(clean_offset) = clean_offset
        {
            let (log, end) = (partition.log_id(), partition.offsets.log_end());
            self.cleaner.clean_offsets.insert(log, clean_offset.min(end));
        }
    }

    /// Writes the offsets up to which the logs are clean, if any has changed.
    pub(in crate::shard) fn save_clean_offsets(&mut self, effects: &mut Vec<Effect>) {
        if std::mem::take(&mut self.cleaner.has_unsaved_offsets) {
            let entries = self.cleaner.clean_offsets.clone();
            let file = CheckpointFile::CleanOffsets;
            effects.push(Effect::Run(Job::WriteCheckpoint { file, entries, is_awaited: false }));
        }
    }
}
