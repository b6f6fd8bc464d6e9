//! Appends of clients: each batch waits on its own for its partition to open, for memory, for its conversion, and for
//! durability.

use millrace_base::Few;
use millrace_base::inject_fault;
use millrace_coordinators::coordinator::budget::Growth;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::{Nanos, TopicPartition};

use super::stages::AppendTimes;
use crate::partition::append::{Clock, produce_rules, stored_compression};
use crate::partition::{AppendError, Partition};
use crate::shard::call::{Acks, Append, AppendItem, AppendOrigin, AppendReply, Appended, ReplyTo};
use crate::shard::event::{Conversion, ConvertedBatch, Effect};
use crate::shard::opening::QueuedItem;
use crate::shard::partitions::admission::Refusal;
use crate::shard::partitions::memory_budget::PartitionMemory;
use crate::shard::pending::CallItem;
use crate::shard::{PartitionState, PendingAppend, Shard};

/// A batch of a client that is not in its partition's log yet.
#[derive(Debug)]
pub struct QueuedAppend {
    pub(super) place: CallItem,
    item: AppendItem,
    acks: Acks,
    timeout_ms: u64,
    origin: AppendOrigin,
    /// The batch with the compression of its topic, if that differs from the producer's.
    pub(super) converted: Option<Box<Result<ConvertedBatch, AppendError>>>,
}

impl QueuedAppend {
    pub(super) const fn partition(&self) -> TopicPartition {
        self.item.partition
    }

    /// Checks what does not depend on the validation of the batch.
    fn check(
        &self,
        partition: &mut Partition<PendingAppend>,
        memory: &PartitionMemory,
        now: Clock,
    ) -> Result<(), AppendError> {
        if partition.unrecoverable_tail.is_some() || partition.awaits_remote_end() {
            return Err(AppendError::Storage);
        }
        if partition.config.is_mirrored && !inject_fault!(WriteToMirror) {
            return Err(AppendError::Mirrored);
        }
        if self.acks == Acks::All && !partition.has_enough_in_sync() {
            return Err(AppendError::NotEnoughReplicas);
        }
        if let AppendOrigin::Transaction { verification, .. } = self.origin
            && let Ok(header) = BatchHeader::parse(&self.item.records)
        {
            partition.producers.check_verified_batch(&header, verification)?;
        }
        if !memory.producers.budget.has_room(Growth::Newcomer, 1)
            && let Ok(header) = BatchHeader::parse(&self.item.records)
        {
            let growth = match self.origin {
                AppendOrigin::Client { .. } => memory.known_producers.growth(header.producer_id),
                AppendOrigin::Transaction { .. } => Growth::FurtherPartition,
                AppendOrigin::Coordinator { .. } => return Ok(()),
            };
            if !memory.producers.budget.has_room(growth, 1) {
                partition.producers.check_known(&header, now.wall_ms)?;
            }
        }
        Ok(())
    }
}

impl Shard {
    pub(in crate::shard) fn on_append(
        &mut self,
        now: Clock,
        reply: ReplyTo<Append>,
        append: Append,
        effects: &mut Vec<Effect>,
    ) {
        if inject_fault!(ReorderWhileOpening) {
            let mut partitions = append.items.iter().map(|item| item.partition);
            if let Some(id) = partitions.find(|id| self.is_opening(*id)) {
                let retry = move |shard: &mut Self, now, effects: &mut _| {
                    shard.on_append(now, reply, append, effects);
                };
                return self.wait_until_open(id, QueuedItem::other(retry), effects);
            }
        }
        let Append { items, acks, timeout_ms, origin } = append;
        let call = self.commits.calls.next();
        let mut results = Few::with_capacity(items.len());
        for (slot, item) in items.into_iter().enumerate() {
            let place = CallItem { call, slot };
            let append = QueuedAppend { place, item, acks, timeout_ms, origin, converted: None };
            if !self.commits.deferred.is_empty() || self.is_memory_full() {
                // Batches of one partition must not overtake each other.
                self.commits.deferred.push_back(append);
                results.push(None);
            } else {
                results.push(self.append_item(now, append, effects));
            }
        }
        let times = AppendTimes::queued(now.monotonic);
        if let Some((reply, results)) = self.commits.calls.add(reply, times, results) {
            effects.push(reply.with(AppendReply { results, times: None }));
        }
    }

    /// Appends batches that waited for memory, or for their partition to open. Stops when memory is full, unless
    /// waiting is pointless: the broker is stopping, or the disk cannot take what fills the memory. Then the
    /// appends are refused.
    pub(super) fn retry_deferred_appends(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        while !self.commits.deferred.is_empty()
            && !self.must_wait_for_memory()
            && let Some(append) = self.commits.deferred.pop_front()
        {
            let place = append.place;
            if let Some(times) = self.commits.calls.context_mut(place.call) {
                *times = AppendTimes::queued(now.monotonic);
            }
            if let Some(result) = self.append_item(now, append, effects) {
                self.complete_append_item(place, result, None, effects);
            }
        }
    }

    /// Appends one batch. None means that its call is completed later.
    fn append_item(
        &mut self,
        now: Clock,
        append: QueuedAppend,
        effects: &mut Vec<Effect>,
    ) -> Option<Result<Appended, AppendError>> {
        let id = append.item.partition;
        if let Some(queue) = self.commits.conversions.queue_mut(id) {
            queue.push_back(append);
            return None;
        }
        let refusal = self.refusal(id);
        let partition = match self.partitions.get_mut(&id) {
            _ if refusal == Some(Refusal::Closing) => return Some(Err(AppendError::NotLeader)),
            Some(PartitionState::Opening(_)) => {
                self.wait_until_open(id, QueuedItem::Append(append), effects);
                return None;
            }
            Some(PartitionState::Open(partition))
                if (!partition.is_leader() && !inject_fault!(AppendAsFollower))
                    || refusal == Some(Refusal::Moving) =>
            {
                return Some(Err(AppendError::NotLeader));
            }
            Some(PartitionState::Open(partition)) if refusal.is_none() => partition,
            Some(_) => return Some(Err(AppendError::Storage)),
            None => return Some(Err(AppendError::NotLeader)),
        };
        if let Err(error) = append.check(partition, &self.memory, now) {
            return Some(Err(error));
        }
        let records = &append.item.records;
        let result = match (append.origin, append.converted.as_deref()) {
            (AppendOrigin::Coordinator { .. }, _) if self.coordinators.is_loading(id) => {
                Err(AppendError::NotLeader)
            }
            (AppendOrigin::Coordinator { transaction_version: version }, _) => self
                .memory
                .track(partition, |log| {
                    log.append_from_coordinator(&self.pool, now, records, version)
                })
                .inspect(|_| self.coordinators.note_marker(now, partition, records)),
            (_, Some(Err(error))) => Err(error.clone()),
            (_, Some(Ok(ConvertedBatch { records, validated }))) => self
                .memory
                .track(partition, |log| log.append_validated(&self.pool, now, records, validated)),
            (
                AppendOrigin::Client { zstd_allowed }
                | AppendOrigin::Transaction { zstd_allowed, .. },
                None,
            ) => {
                let validate_records = self.settings.validate_records;
                let rules = produce_rules(&partition.config, validate_records, zstd_allowed);
                let target = stored_compression(&partition.config);
                if let Some(target) = target.filter(|target| target.differs_from(records)) {
                    let (records, now_ms) = (records.clone(), now.wall_ms);
                    let conversion = Conversion { partition: id, records, rules, target, now_ms };
                    self.commits.conversions.add(append, conversion);
                    return None;
                }
                self.memory.track(partition, |log| log.append(&self.pool, now, records, &rules))
            }
        };
        let admitted = match result {
            Ok(admitted) => admitted,
            Err(error) => return Some(Err(error)),
        };
        let appended = Appended {
            base_offset: admitted.base_offset,
            log_append_time_ms: admitted.log_append_time_ms,
            log_start_offset: partition.offsets.log_start(),
        };
        self.commits.note_appends(partition);
        let (end, acks) = (admitted.end, append.acks);
        let deadline = match partition.followers() {
            Some(_) if acks == Acks::All => now.monotonic.plus_ms(append.timeout_ms),
            _ => Nanos::NEVER,
        };
        let waiter = PendingAppend::Produce { place: append.place, acks, deadline, appended };
        match acks {
            Acks::Leader if end > partition.offsets.durable() => {
                partition.acks.wait_for_leader(end, waiter);
            }
            Acks::All if end > partition.offsets.high_watermark() => {
                partition.acks.wait_for_all(end, waiter);
                self.in_sync.expect_timeout(deadline);
                if deadline != Nanos::NEVER {
                    self.timeline.appended(now.monotonic, id, end);
                }
            }
            Acks::None | Acks::Leader | Acks::All => return Some(Ok(appended)),
        }
        None
    }

    /// Tells a waiter that its append is durable or has failed.
    pub(in crate::shard) fn complete_append(
        &mut self,
        now: Clock,
        id: TopicPartition,
        waiter: PendingAppend,
        result: Result<(), AppendError>,
        effects: &mut Vec<Effect>,
    ) {
        match waiter {
            PendingAppend::Produce { place, appended, .. } => {
                let flushed = result.is_ok().then_some(now.monotonic);
                self.complete_append_item(place, result.map(|()| appended), flushed, effects);
            }
            PendingAppend::Coordinator(load) => {
                self.on_coordinator_append(now, (id, load), result.is_ok(), effects);
            }
            PendingAppend::Replication(place) => {
                self.complete_replication(now, id, place, result, effects)
            }
            PendingAppend::Mirror(place) => {
                self.complete_mirroring(now, id, place, result.is_ok(), effects)
            }
            PendingAppend::Controller => self.on_controller_written(now, result.is_ok(), effects),
        }
    }

    /// Notes the result of one batch and replies if it was the last one of its call. `flushed` is the time if
    /// the batch has just become durable.
    pub(super) fn complete_append_item(
        &mut self,
        place: CallItem,
        result: Result<Appended, AppendError>,
        flushed: Option<Nanos>,
        effects: &mut Vec<Effect>,
    ) {
        if let Some((reply, times, results)) = self.commits.calls.complete_item(place, result) {
            let times = flushed.map(|flushed| self.stages.durable(times, flushed));
            effects.push(reply.with(AppendReply { results, times }));
        }
    }
}
