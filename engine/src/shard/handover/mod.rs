//! What a shard gives up and takes over when a partition moves to another shard of its log directory
//! (`docs/internals/decisions/0050-elastic-shards.md`). The driver decides when, and holds the calls back meanwhile.

pub mod call;
pub mod split;

use std::collections::BTreeMap;
use std::sync::Arc;

use call::{MeasuredWork, Reroute};
use millrace_base::inject_fault;
use millrace_formats::types::{Clock, LogId, Nanos, Offset, TopicPartition};
use millrace_metadata::owners::Owners;

use super::cleaner::CleaningState;
use super::commit::WalOrder;
use super::coordinators::MovingCoordinators;
use super::event::{Effect, Job, WritePriority};
use super::{PartitionState, PendingAppend, Shard};
use crate::partition::Partition;
use crate::partition::producers::ProducerStates;

/// A partition between two shards. All of its records are in segment files, and no call waits for it.
#[derive(Debug)]
pub(crate) struct MovingPartition {
    pub log: Box<Partition<PendingAppend>>,
    coordinators: MovingCoordinators,
    log_start: Option<Offset>,
    cleaning: CleaningState,
    wal_order: WalOrder,
    scrub_due: Option<Nanos>,
}

/// The partitions that leave a shard.
#[derive(Debug, Default)]
pub(super) struct Departures {
    /// No background work begins for these. Each has the time at which its scrub was due, because a scrub skips it from then on.
    prepared: BTreeMap<TopicPartition, Option<Nanos>>,
    /// These stay in the checkpoint files of this shard until those of their new shard have them.
    unsaved: BTreeMap<TopicPartition, DepartedLog>,
}

#[derive(Debug)]
struct DepartedLog {
    /// The number of its move.
    number: u64,
    log: LogId,
    recovery_point: Offset,
    high_watermark: Option<Offset>,
}

impl Departures {
    pub fn is_prepared(&self, id: TopicPartition) -> bool {
        self.prepared.contains_key(&id)
    }

    pub fn recovery_points(&self) -> impl Iterator<Item = (LogId, Offset)> {
        self.unsaved.values().map(|it| (it.log, it.recovery_point))
    }

    pub fn high_watermarks(&self) -> impl Iterator<Item = (LogId, Offset)> {
        self.unsaved.values().filter_map(|it| Some((it.log, it.high_watermark?)))
    }
}

impl Shard {
    pub(crate) fn measure_work(&self, now: Nanos) -> MeasuredWork {
        let mut measured = MeasuredWork::default();
        for partition in self.open_partitions() {
            let work = partition.work.at(now);
            measured.total += work;
            measured.movable.extend(self.may_leave(partition.id).map(|_| (partition.id, work)));
        }
        measured
    }

    pub(crate) fn has_partitions(&self) -> bool {
        !self.partitions.is_empty()
    }

    /// Notes how many shards of the broker have partitions.
    pub(crate) const fn set_active_shards(&mut self, count: usize) {
        self.active_shards = count;
    }

    /// Whether no log start offset waits for its write, which begins only after the previous one.
    pub(crate) fn has_saved_log_starts(&self) -> bool {
        self.log_starts.are_saved()
    }

    /// Returns a partition unless it has trouble, or work that takes long.
    pub(crate) fn may_leave(&self, id: TopicPartition) -> Option<&Partition<PendingAppend>> {
        let partition = self.partition(id)?;
        // Only this shard gets the decision on a proposal.
        let is_busy = partition.followers().is_some_and(|it| it.proposed().is_some())
            || partition.is_replacing()
            || self.moves.is_moving(id)
            || self.coordinators.is_reading(id);
        let has_trouble = self.is_offline
            || self.is_closing
            || self.full_disk.blocks(id)
            || partition.unrecoverable_tail.is_some();
        (!is_busy && !has_trouble && self.image.owners.placed(id).is_some()).then_some(partition)
    }

    /// Keeps the cleaner away from a partition, or ends that.
    pub(crate) fn set_leaving(&mut self, id: TopicPartition, is_leaving: bool) {
        match is_leaving {
            true => self.departures.prepared.insert(id, self.scrubbing.due(self.last_iteration)),
            false => self.departures.prepared.remove(&id),
        };
    }

    /// Starts to write what the segment files of a partition lack, unless a write is running.
    pub(crate) fn flush_to_leave(&mut self, id: TopicPartition, effects: &mut Vec<Effect>) {
        let is_due = |log: &Partition<_>| log.can_write() && log.scheduled_bytes() > 0;
        if self.partition(id).is_some_and(is_due)
            && !inject_fault!(MoveBeforeFlush)
            && let Some(log) = self.partition_mut(id)
        {
            effects.push(Effect::Run(Job::Flush {
                partition: id,
                dir: Arc::clone(&log.dir),
                writes: log.write_scheduled(),
                truncate_to_content: false,
                fsync: true,
                priority: WritePriority::Urgent,
            }));
        }
    }

    /// Whether calls to a partition cannot complete unless its followers fetch.
    pub(crate) fn awaits_followers(&self, id: TopicPartition) -> bool {
        self.partition(id).is_some_and(|log| {
            log.followers().is_some()
                && (log.acks.awaits_all()
                    || self.commits.has_queued_for(id)
                    || self.deletions.has(id))
        })
    }

    /// Whether nothing on this shard refers to a partition any more, apart from its storage jobs.
    pub(crate) fn is_at_rest(&self, id: TopicPartition) -> bool {
        self.may_leave(id).is_some_and(|log| {
            (log.unwritten_bytes() == 0 || inject_fault!(MoveBeforeFlush))
                && log.can_write()
                && log.acks.iter().next().is_none()
                && !log.tier.is_saving()
                && !self.commits.is_committing_for(id)
                && !self.commits.has_queued_for(id)
                && !self.replication.has_deferred(id)
                && !self.deletions.has(id)
                && self.log_starts.is_saved(id)
        })
    }

    /// Gives up a partition that is at rest, in the move with this number.
    pub(crate) fn take_partition(
        &mut self,
        now: Clock,
        (id, number): (TopicPartition, u64),
        effects: &mut Vec<Effect>,
    ) -> MovingPartition {
        let Some(PartitionState::Open(log)) = self.partitions.remove(&id) else {
            unreachable!("a partition at rest is open");
        };
        let departed = DepartedLog {
            number,
            log: log.log_id(),
            recovery_point: self.recovery_point(&log),
            high_watermark: self.replicated_offset(&log),
        };
        let scrub_due = self.departures.prepared.remove(&id).flatten();
        self.departures.unsaved.insert(id, departed);
        self.memory.remove(&log);
        self.commits.release_wal(id);
        if log.appended_bytes > 0 {
            // If its records are deleted later, only the new shard notices.
            self.commits.note_deletion(now.monotonic, effects);
        }
        self.replication.leader_changed(id);
        MovingPartition {
            coordinators: self.coordinators.take(id),
            log_start: self.log_starts.offsets().get(&log.log_id()).copied(),
            cleaning: self.cleaner.state_of(log.log_id()),
            wal_order: self.commits.wal_order(),
            scrub_due: scrub_due.filter(|_| !log.sealed().is_empty()),
            log,
        }
    }

    /// Takes over a partition from a shard that has the same metadata.
    pub(crate) fn adopt_partition(&mut self, now: Clock, moving: MovingPartition) {
        let MovingPartition { mut log, coordinators, log_start, cleaning, wal_order, scrub_due } =
            moving;
        if inject_fault!(MoveWithoutProducers) {
            log.producers = ProducerStates::default();
        }
        let id = log.id;
        self.forget_departed(id);
        self.commits.continue_after(wal_order);
        self.coordinators.adopt(id, coordinators);
        if let Some(log_start) = log_start {
            self.log_starts.set(log.log_id(), log_start);
        }
        self.cleaner.adopt(log.log_id(), cleaning);
        self.scrubbing.adopt(scrub_due);
        if log.followers().is_some() {
            self.watch_followers(now.monotonic);
        }
        self.memory.adopt(&log);
        // Without a segment checkpoint, a recovery reads the whole active segment.
        self.checkpointing.replayed(log.active().bytes());
        self.replication.leader_changed(id);
        self.partitions.insert(id, PartitionState::Open(log));
        self.limit_indexes();
    }

    /// Applies a move to the table of owners. Returns the new one.
    pub(crate) fn reroute(&mut self, call: &Reroute) -> Owners {
        if self.image.owners.last_move() != call.step {
            Arc::make_mut(&mut self.image).owners.apply_move(&call.partitions, call.step);
            self.shard_assignments.apply_move(&call.partitions, call.step);
        }
        self.image.owners.clone()
    }

    /// Writes the checkpoint files that do not follow each change. Returns false if the log directory has failed.
    pub(crate) fn save_offsets(&mut self, now: Clock, effects: &mut Vec<Effect>) -> bool {
        self.write_checkpoints(now, effects);
        self.save_high_watermarks(effects);
        !self.is_offline
    }

    /// The new shards have saved the offsets of the partitions that left in these moves.
    pub(crate) fn forget_offsets(&mut self, numbers: &[u64]) {
        let saved = self.departures.unsaved.iter().filter(|(_, it)| numbers.contains(&it.number));
        for id in Vec::from_iter(saved.map(|(id, _)| *id)) {
            self.forget_departed(id);
        }
    }

    pub(super) fn forget_departed(&mut self, id: TopicPartition) {
        if self.departures.unsaved.remove(&id).is_some() {
            self.log_starts.remove(id);
            self.forget_cleaning(id);
            // The next start finds each partition in the recovery points of its shard.
            self.checkpointing.advanced();
            self.checkpointing.make_urgent();
        }
    }
}
