//! Commits make appended records durable, either through the write-ahead log or directly in segment files.

pub mod append;
mod commit_strategy;
pub mod conversion;
mod fetch_wait;
pub(super) mod flush;
mod handover;
mod peers;
pub mod policy;
pub mod shared_wal;
pub mod stages;
pub mod turns;
pub(super) mod verification;
mod wal_commit;
pub(super) mod wal_erasure;
mod wal_files;
pub mod write_path;
mod writers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use append::QueuedAppend;
pub use commit_strategy::CommitStrategy;
use conversion::Conversions;
use fetch_wait::FetchWait;
pub(super) use handover::WalOrder;
use millrace_base::Few;
use millrace_base::inject_fault;
use millrace_base::limits::{DIRECT_APPEND_BYTES_MAX, WAL_ENTRY_BYTES_MAX};
use millrace_formats::types::{Nanos, Offset, TopicPartition, Uuid};
use millrace_metadata::controller::topic_name::SHARE_GROUP_STATE;
use millrace_metadata::placement::LogDirs;
use peers::Role;
use policy::Policy;
use shared_wal::guest::{Guest, LogEnds};
use shared_wal::host::Host;
use turns::{Turn, TurnClaim};
use wal_commit::wal_range;
use wal_files::{WalGrowth, WalVolume};
use write_path::{Arrival, TurnEnd, WritePath};
use writers::Writers;

use crate::partition::append::Clock;
use crate::partition::commit::{CommitPlan, SegmentWrite, WalRange};
use crate::partition::{AppendError, Partition};
use crate::shard::call::{Fetched, Replicate, ReplicateItem, Reply};
use crate::shard::controller_host::METADATA_PARTITION;
use crate::shard::event::{Effect, Job, WritePriority};
use crate::shard::pending::PendingAppends;
use crate::shard::timers::Deadline;
use crate::shard::{PartitionState, Shard, ShardSettings};
use crate::wal::allocator::Wal;
use crate::wal::entry::EntrySize;
use crate::wal::format::EntryHeader;

/// Appends from their arrival until they are durable, and the write-ahead log.
#[derive(Debug)]
pub struct CommitPipeline {
    /// Calls whose appends have not all completed.
    calls: PendingAppends,
    /// Appends that wait for memory, in order of arrival.
    deferred: VecDeque<QueuedAppend>,
    /// Appends that wait until a batch has the compression of its topic.
    conversions: Conversions,
    wal: Wal,
    /// That of the last entry, for its memory.
    entry_header: EntryHeader,
    wal_growth: WalGrowth,
    wal_volume: Option<WalVolume>,
    /// When the write-ahead log is used again after a write to it found the disk full.
    wal_retry_at: Nanos,
    /// When the write-ahead log is erased, because it may have deleted records.
    wal_erasure: Deadline,
    /// Partitions with appends that are not part of a commit yet.
    dirty: BTreeMap<TopicPartition, Arrival>,
    last_arrival: Arrival,
    running: RunningCommit,
    path: WritePath,
    role: Role,
    /// The parts of other shards. Only the first shard of a log directory gets any.
    host: Host,
    /// See [`Policy`].
    shares_wal: bool,
    turn: Turn,
    fetch_wait: FetchWait,
    iteration_ended: Nanos,
    writers: Writers,
}

/// The commit that several partitions share. The next one starts when all of its writes have ended, so that it has
/// as many appends as possible.
#[derive(Debug, Default)]
pub struct RunningCommit {
    /// While an entry of the write-ahead log is being written: its partitions, and the offset up to which each becomes
    /// durable.
    logged: Option<LogEnds>,
    /// Partitions whose appends are being written directly to their segments.
    direct: BTreeSet<TopicPartition>,
}

impl RunningCommit {
    fn is_finished(&self) -> bool {
        self.logged.is_none() && self.direct.is_empty()
    }
}

impl CommitPipeline {
    pub(super) fn new(
        wal: Wal,
        wal_id: Option<Uuid>,
        may_grow_wal: bool,
        settings: &ShardSettings,
        log_dirs: &LogDirs,
    ) -> Self {
        let policy = Policy::initial(settings.commit_strategy, settings.shares_wal);
        Self {
            calls: PendingAppends::default(),
            deferred: VecDeque::new(),
            conversions: Conversions::default(),
            wal,
            entry_header: EntryHeader::default(),
            wal_growth: WalGrowth::new(may_grow_wal),
            wal_volume: wal_id.map(WalVolume::new),
            wal_retry_at: Nanos::default(),
            wal_erasure: Deadline::default(),
            dirty: BTreeMap::new(),
            last_arrival: 0,
            running: RunningCommit::default(),
            path: WritePath::new(policy.strategy),
            role: Role::new(settings, log_dirs),
            host: Host::default(),
            shares_wal: policy.shares_wal,
            turn: Turn::None,
            fetch_wait: FetchWait::default(),
            iteration_ended: Nanos::default(),
            writers: Writers::default(),
        }
    }

    /// Includes the partition in the next commit if it has new records.
    pub(super) fn note_appends<W>(&mut self, partition: &Partition<W>) {
        if partition.is_dirty() {
            self.mark_dirty(partition.id);
            self.writers.note_append(Nanos(self.last_arrival), &partition.topic);
        }
    }

    pub(super) fn has_only_share_state(&self) -> bool {
        self.writers.are_only_share_groups()
    }

    /// The appends of one event arrive together. The time lets the arrivals of different shards be compared.
    pub(super) fn begin_event(&mut self, now: Nanos) {
        self.last_arrival = (self.last_arrival + 1).max(now.0);
    }

    fn mark_dirty(&mut self, id: TopicPartition) {
        self.dirty.entry(id).or_insert(self.last_arrival);
    }

    /// A follower has brought what it has fetched.
    pub(super) fn note_fetched(&mut self, now: Nanos, call: &Replicate) {
        let has_records = |item: &ReplicateItem| matches!(&item.fetched, Fetched::Records { records, .. } if !records.is_empty());
        self.fetch_wait.fetcher_returned(now, call.items.iter().any(has_records));
    }

    /// Notes the followers that these effects of an event tell to fetch again.
    pub(super) fn note_fetching(&mut self, effects: &[Effect]) {
        let continues = |effect: &&Effect| matches!(effect, Effect::Reply(_, Reply::Replicate(_)));
        self.fetch_wait.fetchers_left(effects.iter().filter(continues).count());
    }

    /// When a commit that waits for fetched records starts without them.
    pub(super) fn next_deadline(&self) -> Nanos {
        self.fetch_wait.deadline()
    }

    /// Whether the write-ahead log is on another volume than the segments.
    pub(super) fn has_wal_volume(&self) -> bool {
        self.wal_volume.is_some()
    }

    /// How medium-sized appends are committed at present.
    pub(super) fn strategy(&self) -> CommitStrategy {
        self.path.strategy
    }

    /// Whether small appends go to the log of another shard at present.
    pub(super) fn uses_shared_wal(&self) -> bool {
        self.sends_parts(self.iteration_ended)
    }

    /// Partitions with appends that are not part of a commit yet.
    pub(super) fn dirty(&self) -> impl Iterator<Item = TopicPartition> {
        self.dirty.keys().copied()
    }

    /// Lets these appends continue at the end of the iteration, before those that wait for memory, which arrived later.
    pub(super) fn resume(&mut self, appends: impl DoubleEndedIterator<Item = QueuedAppend>) {
        for append in appends.rev() {
            self.deferred.push_front(append);
        }
    }

    /// Number of batches that wait for memory.
    pub(super) fn deferred_count(&self) -> usize {
        self.deferred.len()
    }

    /// Whether an append waits for memory or for its conversion.
    pub(super) fn has_queued(&self) -> bool {
        !self.deferred.is_empty() || !self.conversions.is_empty()
    }

    /// Whether a joint commit is being written, also one of another shard.
    pub(super) fn is_running(&self) -> bool {
        self.is_committing() || self.host.is_writing() || self.host.has_waiting_parts()
    }

    /// Whether a joint commit of this shard's partitions is being written.
    fn is_committing(&self) -> bool {
        !self.running.is_finished() || self.role.guest().is_some_and(Guest::is_waiting)
    }

    fn end_commit_if_finished(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        if !self.is_committing() {
            self.path.commit_ended(now);
            self.fetch_wait.commit_ended(now);
            self.update_policy(now, None, effects);
        }
    }

    /// Partitions whose records only the write-ahead log has on disk, starting with the oldest records.
    pub(super) fn pinning_wal(&self) -> impl Iterator<Item = TopicPartition> {
        self.wal.pinned_by()
    }

    /// The partition needs nothing from the write-ahead log any more.
    pub(super) fn release_wal(&mut self, id: TopicPartition) {
        self.wal.release_all(id);
    }

    /// Removes a partition that was closed. Its files of the write-ahead log stay pinned.
    pub(super) fn remove_partition(&mut self, id: TopicPartition) {
        self.dirty.remove(&id);
        if let Some(logged) = &mut self.running.logged {
            logged.retain(|(partition, _)| *partition != id);
        }
        if let Some(guest) = self.role.guest_mut() {
            guest.remove_partition(id);
        }
    }
}

/// Whether a log is flushed with `millrace.durability=written` too. Apache Kafka also flushes its metadata. Share state is deleted once
/// a later snapshot replaces it, so the loss of the newest records could leave none.
fn is_always_flushed(id: TopicPartition, topic: &str) -> bool {
    id == METADATA_PARTITION || topic == SHARE_GROUP_STATE
}

impl Shard {
    /// Ends an iteration of the event loop: commits what was appended, unless a commit is running.
    pub fn end_iteration(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        // In this order: appends that wait for the memory released here are not woken separately.
        self.reclaim_memory(now.monotonic, effects);
        self.retry_deferred_appends(now, effects);
        self.retry_deferred_replications(now, effects);
        self.report_leaders(effects);
        self.start_conversions(effects);
        self.stages.admitted(now.monotonic, &mut self.commits.calls);
        self.refresh_idle_followers();
        self.commits.iteration_ended = now.monotonic;
        if self.commits.release_shared_files(effects) {
            self.checkpointing.make_urgent();
        }
        self.commits.report_to_host(now.monotonic, effects);
        self.clear_wal_files(effects);
        let has_work = !self.commits.dirty.is_empty() || self.commits.host.has_waiting_parts();
        // A shard that stops runs no timers.
        if !self.commits.fetch_wait.holds(now.monotonic, has_work && !self.is_closing)
            && (has_work || self.commits.has_turns())
        {
            self.begin_commit(now.monotonic, effects);
        }
        if self.commits.is_committing() {
            self.commits.fetch_wait.commit_started(now.monotonic);
        }
        if self.commits.may_reclaim() {
            for id in self.commits.take_reclaims(effects) {
                self.flush_to_reclaim(id, effects);
            }
        }
        self.grow_wal(now.monotonic, effects);
        self.log_starts.save(effects);
        self.save_clean_offsets(effects);
        self.stages.begin(now.monotonic, effects);
        if cfg!(debug_assertions) {
            self.assert_invariants();
        }
    }

    /// See [`WritePath::next_turn`].
    fn next_turn(&self) -> Option<(TurnClaim, TurnEnd)> {
        // A shard that stops must not wait for the turn of one that has stopped.
        if self.is_offline || self.is_closing || self.commits.is_committing() {
            return None;
        }
        let ready = self.commits.dirty.iter().filter_map(|(id, arrival)| {
            let partition = self.partition(*id)?;
            let is_ready =
                partition.can_write() && !partition.is_catching_up() && !self.full_disk.blocks(*id);
            is_ready.then(|| (*arrival, *id, partition.unscheduled_bytes()))
        });
        self.commits.path.next_turn(ready)
    }

    /// Starts to commit what was appended. Large amounts are written directly to their segments, each partition on
    /// its own. All others share a commit, of which only one runs at a time: most are in one entry of the write-ahead log.
    fn begin_commit(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        let is_usable = !self.is_offline && self.commits.wal_retry_at <= now;
        let mut size = EntrySize::default();
        if self.commits.host.has_waiting_parts() && !self.commits.is_writing_wal() {
            let CommitPipeline { host, wal, writers, .. } = &mut self.commits;
            writers.note_other(now);
            match is_usable {
                true => size = host.choose_parts(wal, effects),
                false => host.refuse_all(wal, effects),
            }
        }
        let ranges = self.plan_commit(now, &mut size, effects);
        if ranges.is_empty() && !self.commits.host.has_chosen_parts() {
            return;
        }
        if self.commits.sends_parts(now) {
            self.commits.send_part(&self.partitions, &ranges, effects);
        } else if !(is_usable && self.write_entry(now, &ranges, size, effects)) {
            return self.commit_without_wal(now, &ranges, effects);
        }
        for (_, range) in &ranges {
            self.commits.path.joint_write_started(now, range.to - range.from);
        }
    }

    /// Starts the direct writes, and returns the ranges for the write-ahead log, which it adds to the `size` of the entry.
    fn plan_commit(
        &mut self,
        now: Nanos,
        size: &mut EntrySize,
        effects: &mut Vec<Effect>,
    ) -> Few<(TopicPartition, WalRange)> {
        let mut ranges = Few::None;
        let can_join = self.commits.can_join(now);
        let is_serial = self.commits.path.is_serial();
        let (request, last_in_turn) = self.next_turn().unzip();
        let may_begin = self.commits.take_turn(request, can_join, effects);
        if self.is_offline || (is_serial && !(can_join && may_begin)) {
            return ranges;
        }
        let direct_bytes = self.commits.path.direct_append_bytes();
        let delays_separate = self.commits.path.delays_separate_writes();
        let parts_bytes = size.bytes();
        let mut dirty = std::mem::take(&mut self.commits.dirty);
        dirty.retain(|&id, &mut arrival| {
            let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else {
                return false;
            };
            if self.full_disk.blocks(id) {
                // Its earlier write is retried after a delay, and later records must not overtake it.
                return false;
            }
            let bytes = partition.unscheduled_bytes();
            // The loss of a WAL volume, or of entries that were not flushed, must not take topics, users or producer ids with it.
            let avoids_wal = (id == METADATA_PARTITION && self.commits.has_wal_volume()
                || !self.settings.fsync && is_always_flushed(id, &partition.topic))
                && !inject_fault!(MetadataInWal);
            let direct_bytes = if avoids_wal { 1 } else { direct_bytes };
            let is_delayed = (delays_separate && bytes >= DIRECT_APPEND_BYTES_MAX.get())
                || (avoids_wal && !partition.can_write())
                || last_in_turn.is_some_and(|last| !last.includes(arrival, partition));
            let plan = match is_delayed && !partition.is_catching_up() {
                true => CommitPlan::Later,
                false => partition.plan_commit(can_join, direct_bytes),
            };
            match plan {
                CommitPlan::Later => return true,
                CommitPlan::Segments(writes) => {
                    let dir = partition.dir.clone();
                    let written: u64 = writes.iter().map(SegmentWrite::bytes).sum();
                    let takes_turns = is_serial && !partition.is_catching_up();
                    let priority =
                        if can_join && (takes_turns || written < DIRECT_APPEND_BYTES_MAX.get()) {
                            self.commits.running.direct.insert(id);
                            self.commits.path.joint_write_started(now, bytes);
                            self.commits.path.direct_write_started(written);
                            WritePriority::Urgent
                        } else {
                            self.begin_separate_write(now, id, bytes)
                        };
                    effects.push(self.segment_write(id, dir, writes, priority));
                }
                CommitPlan::Wal(range) => {
                    let larger = size.with(&wal_range(partition.log_id(), range));
                    if larger.bytes() > WAL_ENTRY_BYTES_MAX.get() {
                        partition.unschedule(range);
                        return true;
                    }
                    *size = larger;
                    ranges.push((id, range));
                }
            }
            false
        });
        self.commits.dirty = dirty;
        if !ranges.is_empty() {
            self.commits.path.wal_write_started(size.bytes() - parts_bytes);
        }
        ranges
    }

    /// Commits without the write-ahead log, which is full or cannot be overwritten: directly to segment files if possible, or later.
    fn commit_without_wal(
        &mut self,
        now: Nanos,
        ranges: &[(TopicPartition, WalRange)],
        effects: &mut Vec<Effect>,
    ) {
        let waits = self.waits_for_wal_file();
        for &(id, range) in ranges {
            let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else {
                continue;
            };
            partition.unschedule(range);
            if partition.can_write() && !waits {
                let (dir, writes) = (partition.dir.clone(), partition.commit_to_segments());
                let priority = self.begin_separate_write(now, id, range.to - range.from);
                effects.push(self.segment_write(id, dir, writes, priority));
            } else {
                self.commits.mark_dirty(id);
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
        let fsync = self.settings.fsync
            || self.partition(partition).is_some_and(|it| is_always_flushed(partition, &it.topic));
        let truncate_to_content = false;
        Effect::Run(Job::Flush { partition, dir, writes, truncate_to_content, fsync, priority })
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
        let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else { return };
        partition.advance_durable(end);
        self.timeline.flushed(now.monotonic, id, end);
        self.commits.note_appends(partition);
        self.complete_acknowledged(now, id, effects);
        self.flush_if_large(id, flush::threshold_bytes(id), effects);
    }

    /// Replies to appends that are durable or replicated as far as their `acks` require.
    pub(super) fn complete_acknowledged(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        while let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id)
            && let Some(waiter) = partition.acks.release(&partition.offsets)
        {
            self.timeline.acknowledged(now.monotonic, id, partition.offsets.high_watermark());
            self.complete_append(now, id, waiter, Ok(()), effects);
        }
    }

    /// Fails all appends that wait for durability.
    pub(super) fn fail_all_appends(&mut self, effects: &mut Vec<Effect>) {
        let now = Clock { monotonic: self.last_iteration, wall_ms: 0 };
        for id in self.partition_ids() {
            let Some(partition) = self.partition_mut(id) else { continue };
            let waiters: Vec<_> = partition.acks.release_all().collect();
            for waiter in waiters {
                self.complete_append(now, id, waiter, Err(AppendError::Storage), effects);
            }
        }
        for append in std::mem::take(&mut self.commits.deferred) {
            self.complete_append_item(append.place, Err(AppendError::Storage), None, effects);
        }
    }
}
