//! The coordinators of this shard: reads and appends to their logs on behalf of their runtime.

pub mod controller_host;
mod kinds;
pub mod metadata_follower;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;
pub use kinds::GroupCoordinators;
use kinds::{Kind, Runtimes, each_runtime, update_runtimes};
use millrace_base::inject_fault;
use millrace_coordinators::coordinator::{
    Coordinator, CoordinatorRuntime, LoadId, MovingCoordinator, Operation, SendError, SendId, Token,
};
use millrace_coordinators::group::{GroupCall, GroupCoordinator, GroupReply};
use millrace_coordinators::share::coordinator::ShareCoordinator;
use millrace_coordinators::transaction::{TransactionCoordinator, TransactionStats};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::{Clock, Nanos, ShardId, TopicPartition};
use millrace_metadata::controller::topic_name::CONSUMER_OFFSETS;
use millrace_metadata::delta::MetadataDelta;

use crate::partition::Partition;
use crate::partition::append::produce_rules;
use crate::shard::call::{CallGroup, Caller, CoordinatorError};
use crate::shard::event::{Effect, Job, StorageError};
use crate::shard::opening::QueuedItem;
use crate::shard::{PartitionState, PendingAppend, Shard};

/// The coordinators of a shard. Other parts of the shard tell them about partitions, and do not know their kinds.
#[derive(Debug, Default)]
pub(super) struct Coordinators {
    runtimes: Runtimes,
    /// The load for which the log of a partition is being read, which may have been cancelled. Its successor reads afterwards, so
    /// a leader that changes back and forth cannot pile up reads.
    reads: BTreeMap<TopicPartition, LoadId>,
}

/// What the runtimes have of a partition that moves to another shard.
#[derive(Debug)]
pub(super) struct MovingCoordinators {
    group: MovingCoordinator<GroupCoordinator>,
    transaction: MovingCoordinator<TransactionCoordinator>,
    share: MovingCoordinator<ShareCoordinator>,
}

impl Coordinators {
    /// Whether the log of a partition is being read, also for a load that was cancelled.
    pub fn is_reading(&self, id: TopicPartition) -> bool {
        self.reads.contains_key(&id)
    }

    /// Takes the coordinator of a partition away. Calls that wait in it get their replies from the next shard.
    pub fn take(&mut self, id: TopicPartition) -> MovingCoordinators {
        let Runtimes { groups, transactions, shares } = &mut self.runtimes;
        MovingCoordinators {
            group: groups.take(id),
            transaction: transactions.take(id),
            share: shares.take(id),
        }
    }

    pub fn adopt(&mut self, id: TopicPartition, moving: MovingCoordinators) {
        self.runtimes.groups.adopt(id, moving.group);
        self.runtimes.transactions.adopt(id, moving.transaction);
        self.runtimes.shares.adopt(id, moving.share);
    }

    /// The partitions that have a coordinator.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        each_runtime!(&self.runtimes, |runtime| runtime.partitions().collect::<Vec<_>>())
            .into_iter()
            .flatten()
    }

    /// The group coordinators that are loaded, from that of partition `first` on.
    pub fn groups_from(
        &self,
        first: Option<TopicPartition>,
    ) -> impl Iterator<Item = (TopicPartition, &GroupCoordinator)> {
        self.runtimes.groups.loaded_from(first)
    }

    /// The share coordinators that are loaded, from that of partition `first` on.
    pub fn shares_from(
        &self,
        first: Option<TopicPartition>,
    ) -> impl Iterator<Item = (TopicPartition, &ShareCoordinator)> {
        self.runtimes.shares.loaded_from(first)
    }

    /// The transactions of all coordinators that are loaded.
    pub fn transaction_stats(&self) -> TransactionStats {
        let loaded = self.runtimes.transactions.loaded_from(None);
        loaded.fold(TransactionStats::default(), |all, (_, it)| all.merge(it.stats()))
    }

    /// Whether the coordinator of a partition is replaying its log. It would miss a marker that is appended now.
    pub fn is_loading(&self, id: TopicPartition) -> bool {
        each_runtime!(&self.runtimes, |runtime| runtime.is_loading(id)).contains(&true)
    }

    /// Tells the coordinator of a partition, if it has one, about the batch that was just appended, if that is a marker.
    pub fn note_marker(&mut self, now: Clock, log: &mut Partition<PendingAppend>, batch: &[u8]) {
        let Some(load) = self.runtimes.current_load(log.id) else { return };
        let Ok(header) = BatchHeader::parse(batch) else { return };
        let Some(end) = EndTransactionMarker::from_batch(&header, batch) else { return };
        each_runtime!(&mut self.runtimes, |runtime| {
            runtime.on_marker(now, log.id, header.producer_id, end.commit);
        });
        log.acks.wait_for_all(log.offsets.log_end(), PendingAppend::Coordinator(load));
    }

    pub fn next_deadline(&self, now: Nanos) -> Nanos {
        each_runtime!(&self.runtimes, |runtime| runtime.next_deadline(now))
            .into_iter()
            .fold(Nanos::NEVER, Ord::min)
    }

    /// A partition that a full disk blocked has been written.
    pub fn on_disk_available(&mut self, id: TopicPartition) {
        each_runtime!(&mut self.runtimes, |runtime| runtime.on_disk_available(id));
    }

    /// Refuses calls from now on, because the log directory has failed.
    pub fn go_offline(&mut self) {
        each_runtime!(&mut self.runtimes, |runtime| runtime.go_offline());
    }

    /// Refuses calls from now on, because the broker is shutting down.
    pub fn close(&mut self) {
        each_runtime!(&mut self.runtimes, |runtime| runtime.close());
    }

    /// Whether the coordinator that started a read or an append is still there to get its result.
    fn is_current(&self, id: TopicPartition, load: LoadId) -> bool {
        self.runtimes.current_load(id) == Some(load)
    }
}

/// A coordinator's token is the shard of the caller and, in the lower bits, the token of that shard.
const TOKEN_BITS: u32 = 48;

fn coordinator_token(caller: Caller) -> Token {
    Token(u64::from(caller.shard) << TOKEN_BITS | caller.token.0)
}

fn caller_of(token: Token) -> Caller {
    let shard = ShardId::try_from(token.0 >> TOKEN_BITS).expect("the upper 16 bits are a shard");
    Caller { shard, token: Token(token.0 & ((1 << TOKEN_BITS) - 1)) }
}

impl Shard {
    /// Loads the coordinators once the controllers have replaced the registration of the previous run.
    ///
    /// Until then, the metadata may name this broker as the leader in an epoch whose last records it has lost in a crash, while followers
    /// have them. Coordinators append without any request, and replicas cannot detect different records with the same offset and epoch.
    pub(super) fn load_coordinators_if_registered(
        &mut self,
        now: Clock,
        effects: &mut Vec<Effect>,
    ) {
        let epoch = self.image.cluster.broker(self.settings.node_id).map(|broker| broker.epoch);
        if self.recovery.replace_registration(epoch) {
            for id in self.partition_ids() {
                self.load_coordinator(now, id, effects);
            }
        }
    }

    /// Loads the coordinator of a partition that has been opened, if it is the log of one.
    pub(super) fn load_coordinator(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        let Some(PartitionState::Open(partition)) = self.partitions.get(&id) else { return };
        if !partition.is_leader()
            || self.recovery.has_old_registration()
            || self.moves.is_closed(id)
            || self.coordinators.runtimes.load(&partition.topic, id, &self.settings).is_none()
        {
            return;
        }
        self.read_coordinator_log(id, effects);
        self.configure_coordinator(id);
        self.update_coordinator_replicas(now, id, effects);
    }

    /// Starts to read the log for a new coordinator, unless the read of a cancelled load is still running.
    fn read_coordinator_log(&mut self, id: TopicPartition, effects: &mut Vec<Effect>) {
        let Some(PartitionState::Open(partition)) = self.partitions.get(&id) else { return };
        let Some(load) = self.coordinators.runtimes.current_load(id) else { return };
        let Entry::Vacant(read) = self.coordinators.reads.entry(id) else { return };
        read.insert(load);
        // Segments that have been pruned may be deleted during the read.
        let start = partition.offsets.log_start();
        let kept = || partition.open_segments().filter(move |open| open.next_offset > start);
        let sealed = partition.sealed().iter().filter(|segment| segment.next_offset > start);
        let sealed = sealed.map(|segment| (segment.base_offset, segment.bytes));
        // A replica that becomes the leader has batches that are only in memory.
        let open = kept().map(|open| (open.base_offset, open.tail.start()));
        let recent = kept().filter_map(|open| {
            let slices = open.tail.slices(open.tail.start(), open.tail.end());
            (!slices.is_empty()).then(|| (open.base_offset, slices.concat().into()))
        });
        effects.push(Effect::Run(Job::ReadCoordinatorLog {
            partition: id,
            dir: partition.dir.clone(),
            segments: sealed.filter(|(_, bytes)| *bytes > 0).chain(open).collect(),
            recent: recent.collect(),
        }));
    }

    /// Passes the settings of its topic, and those of the broker that can change, on to the coordinator of a partition, if it has one.
    pub(super) fn configure_coordinator(&mut self, id: TopicPartition) {
        let Some(partition) = self.partition(id) else { return };
        let bytes_max = produce_rules(&partition.config, false, true).batch_bytes_max;
        each_runtime!(&mut self.coordinators.runtimes, |runtime| {
            if let Some(coordinator) = runtime.coordinator_mut(id) {
                coordinator.set_batch_bytes_max(bytes_max);
            }
        });
        if let Some(groups) = self.coordinators.runtimes.groups.coordinator_mut(id) {
            groups.set_assignment_intervals_ms(
                self.dynamic_settings.assignment_interval_ms,
                self.dynamic_settings.streams_assignment_interval_ms,
                self.dynamic_settings.share_assignment_interval_ms,
            );
        }
    }

    /// Tells the coordinator of a partition, if it has one, whether enough replicas of its log are in sync.
    pub(super) fn update_coordinator_replicas(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        let Some(partition) = self.partition(id) else { return };
        let has_enough = partition.has_enough_in_sync();
        update_runtimes!(self, now, effects, |runtime, operations| {
            runtime.on_replicas_changed(id, has_enough, operations);
        });
    }

    /// Handles the next part of a coordinator's log, its end, or a failure to read it.
    pub(super) fn on_coordinator_log_read(
        &mut self,
        now: Clock,
        id: TopicPartition,
        result: Result<Option<Bytes>, StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(&load) = self.coordinators.reads.get(&id) else { return };
        let has_ended = !matches!(result, Ok(Some(_)));
        if has_ended {
            self.coordinators.reads.remove(&id);
        }
        if !self.coordinators.is_current(id, load) && !inject_fault!(ReplayCancelledLoad) {
            if has_ended {
                self.read_coordinator_log(id, effects);
            }
            return;
        }
        match result {
            Ok(Some(batches)) => {
                each_runtime!(&mut self.coordinators.runtimes, |runtime| runtime
                    .replay(id, &batches));
            }
            Ok(None) => {
                let image = Arc::clone(&self.image);
                update_runtimes!(self, now, effects, |runtime, operations| {
                    runtime.on_loaded(now, id, &image, operations);
                });
            }
            Err(error) => {
                tracing::error!(%error, partition = id.partition, "cannot load the coordinator");
                self.unload_coordinator(now, id, effects);
                self.hand_over_unreadable(&error, effects);
            }
        }
    }

    pub(super) fn on_group_call(
        &mut self,
        now: Clock,
        caller: Caller,
        call: CallGroup,
        effects: &mut Vec<Effect>,
    ) {
        let Some(topic_id) = self.image.topics.id_of(CONSUMER_OFFSETS) else {
            let refusal = Err(CoordinatorError::NotCoordinator);
            return effects.push(GroupCoordinator::reply(caller, refusal));
        };
        let partition = TopicPartition { topic_id, partition: call.partition };
        if let GroupCall::TxnOffsetCommit(commit) = &*call.call {
            // The call must not be queued, because a marker could overtake it after the check.
            if self.is_opening(partition) || self.coordinators.is_loading(partition) {
                let refusal = Err(CoordinatorError::LoadInProgress);
                return effects.push(GroupCoordinator::reply(caller, refusal));
            }
            if let Err(error) = self.check_transactional_commit(partition, commit) {
                let refusal = Ok(GroupReply::TxnOffsetCommit(Err(error)));
                return effects.push(GroupCoordinator::reply(caller, refusal));
            }
        }
        self.call_coordinator::<GroupCoordinator>(now, caller, partition, *call.call, effects);
    }

    pub(super) fn call_coordinator<C: Kind>(
        &mut self,
        now: Clock,
        caller: Caller,
        partition: TopicPartition,
        call: C::Call,
        effects: &mut Vec<Effect>,
    ) {
        if self.is_opening(partition) {
            let retry = move |shard: &mut Self, now, effects: &mut _| {
                shard.call_coordinator::<C>(now, caller, partition, call, effects);
            };
            return self.wait_until_open(partition, QueuedItem::other(retry), effects);
        }
        self.update_runtime::<C>(now, effects, |runtime, operations| {
            runtime.call(now, partition, coordinator_token(caller), call, operations);
        });
    }

    /// The oldest pending append of a coordinator is committed, or failed.
    pub(super) fn on_coordinator_append(
        &mut self,
        now: Clock,
        (id, load): (TopicPartition, LoadId),
        is_committed: bool,
        effects: &mut Vec<Effect>,
    ) {
        if !self.coordinators.is_current(id, load) {
            return;
        }
        update_runtimes!(self, now, effects, |runtime, operations| {
            if is_committed {
                runtime.on_committed(now, id, operations);
            } else {
                runtime.on_append_failed(id, operations);
            }
        });
    }

    /// Partitions have committed the markers of a coordinator, or some could not.
    pub(super) fn on_coordinator_sent(
        &mut self,
        now: Clock,
        id: SendId,
        result: Result<(), SendError>,
        effects: &mut Vec<Effect>,
    ) {
        update_runtimes!(self, now, effects, |runtime, operations| {
            runtime.on_sent(now, id, result.clone(), operations);
        });
    }

    /// A write of a partition found the disk full.
    pub(super) fn block_coordinator(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        update_runtimes!(self, now, effects, |runtime, operations| runtime
            .on_disk_full(id, operations));
    }

    /// Fails the calls to the coordinator of a partition that have waited too long for followers.
    pub(super) fn time_out_coordinator_calls(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        let Some(partition) = self.partition(id) else { return };
        let timeout_ms = self.settings.commit_timeout_ms(&partition.topic);
        update_runtimes!(self, now, effects, |runtime, operations| {
            runtime.time_out(now, id, timeout_ms, operations);
        });
    }

    /// Handles the deadlines of coordinators that have passed.
    pub(super) fn tick_coordinators(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        update_runtimes!(self, now, effects, |runtime, operations| runtime.tick(now, operations));
    }

    /// Tells the coordinators that are loaded about an update of the metadata.
    pub(super) fn update_coordinator_metadata(
        &mut self,
        now: Clock,
        delta: &MetadataDelta,
        effects: &mut Vec<Effect>,
    ) {
        let image = Arc::clone(&self.image);
        update_runtimes!(self, now, effects, |runtime, operations| {
            runtime.update_all(now, operations, |coordinator, actions| {
                coordinator.on_metadata(now, &image, delta, actions);
            });
        });
    }

    /// Unloads the coordinator of a partition that leaves this shard, if it has one.
    pub(super) fn unload_coordinator(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        update_runtimes!(self, now, effects, |runtime, operations| runtime.unload(id, operations));
    }

    /// Calls the runtime of one kind and does what it returns.
    fn update_runtime<C: Kind>(
        &mut self,
        now: Clock,
        effects: &mut Vec<Effect>,
        update: impl FnOnce(&mut CoordinatorRuntime<C>, &mut Vec<Operation<C::Reply>>),
    ) {
        let mut operations = Vec::new();
        update(C::runtime(&mut self.coordinators.runtimes), &mut operations);
        for operation in operations {
            match operation {
                Operation::Reply(token, result) => effects.push(C::reply(caller_of(token), result)),
                Operation::Append { partition, batch } => {
                    let load = self.coordinators.runtimes.current_load(partition);
                    let pending = PendingAppend::Coordinator(load.unwrap_or_default());
                    self.append_internal(now, partition, &batch, pending);
                }
                Operation::Send { id, markers } => effects.push(Effect::Send { id, markers }),
                Operation::DeleteBefore(id, offset) => {
                    self.advance_log_start(now, id, offset, effects)
                }
            }
        }
    }

    /// Appends a batch that a coordinator or the controller has built.
    pub(super) fn append_internal(
        &mut self,
        now: Clock,
        id: TopicPartition,
        batch: &Bytes,
        pending: PendingAppend,
    ) {
        let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else { return };
        let admitted =
            self.memory.track(partition, |log| log.append_internal(&self.pool, now, batch));
        partition.acks.wait_for_all(admitted.end, pending);
        if partition.followers().is_some() {
            let timeout_ms = self.settings.commit_timeout_ms(&partition.topic);
            self.in_sync.expect_timeout(now.monotonic.plus_ms(timeout_ms));
        }
        self.commits.note_appends(partition);
    }
}
