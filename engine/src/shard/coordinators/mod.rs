//! The coordinators of this shard: reads and appends to their logs on behalf of their runtime.

pub mod controller_host;
pub mod metadata_follower;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::{CoordinatorRuntime, LoadId, Operation, SendError, SendId, Token};
use crate::group::{GroupCoordinator, GroupReply};
use crate::metadata::controller::topic_name::CONSUMER_OFFSETS;
use crate::partition::append::produce_rules;
use crate::shard::call::{CallGroup, Caller, CoordinatorError, ReplyTo};
use crate::shard::event::{Effect, Job, StorageError};
use crate::shard::opening::QueuedItem;
use crate::shard::{PartitionState, PendingAppend, Shard};
use crate::types::{Clock, Nanos, ShardId, TopicId, TopicPartition};

/// The group coordinators of a shard.
pub type GroupCoordinators = CoordinatorRuntime<GroupCoordinator>;

/// The coordinators of a shard. Other parts of the shard tell them about partitions, and do not know their kinds.
#[derive(Debug, Default)]
pub(super) struct Coordinators {
    groups: GroupCoordinators,
    /// The load for which the log of a partition is being read, which may have been cancelled. Its successor reads afterwards, so
    /// a leader that changes back and forth cannot pile up reads.
    reads: BTreeMap<TopicPartition, LoadId>,
}

impl Coordinators {
    /// The partitions that have a coordinator.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.groups.partitions()
    }

    /// The group coordinators that are loaded, from that of partition `first` on.
    pub fn groups_from(
        &self,
        first: Option<TopicPartition>,
    ) -> impl Iterator<Item = (TopicPartition, &GroupCoordinator)> {
        self.groups.loaded_from(first)
    }

    pub fn next_deadline(&self, now: Nanos) -> Nanos {
        self.groups.next_deadline(now)
    }

    /// A partition that a full disk blocked has been written.
    pub fn on_disk_available(&mut self, id: TopicPartition) {
        self.groups.on_disk_available(id);
    }

    /// Refuses calls from now on, because the log directory has failed.
    pub fn go_offline(&mut self) {
        self.groups.go_offline();
    }

    /// Refuses calls from now on, because the broker is shutting down.
    pub fn close(&mut self) {
        self.groups.close();
    }

    /// Whether the coordinator that started a read or an append is still there to get its result.
    fn is_current(&self, id: TopicPartition, load: LoadId) -> bool {
        self.groups.current_load(id) == Some(load)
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
    /// The partition of `__consumer_offsets` with this index.
    fn consumer_offsets_partition(&self, partition: i32) -> Option<TopicPartition> {
        let topic = self.image.topics.by_name(CONSUMER_OFFSETS)?;
        Some(TopicPartition { topic_id: topic.id, partition })
    }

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
        if &*partition.topic != CONSUMER_OFFSETS
            || !partition.is_leader()
            || self.recovery.has_old_registration()
            || self.moves.is_closed(id)
        {
            return;
        }
        self.coordinators.groups.load(id, GroupCoordinator::new(self.settings.group.clone()));
        self.read_coordinator_log(id, effects);
        self.configure_coordinator(id);
        self.update_coordinator_replicas(now, id, effects);
    }

    /// Starts to read the log for a new coordinator, unless the read of a cancelled load is still running.
    fn read_coordinator_log(&mut self, id: TopicPartition, effects: &mut Vec<Effect>) {
        let Some(PartitionState::Open(partition)) = self.partitions.get(&id) else { return };
        let Some(load) = self.coordinators.groups.current_load(id) else { return };
        let Entry::Vacant(read) = self.coordinators.reads.entry(id) else { return };
        read.insert(load);
        let sealed = partition.sealed().iter().map(|segment| (segment.base_offset, segment.bytes));
        // A replica that becomes the leader has batches that are only in memory.
        let open = partition.open_segments().map(|open| (open.base_offset, open.tail.start()));
        let recent = partition.open_segments().filter_map(|open| {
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

    /// Passes the settings of its topic on to the coordinator of a partition, if it has one.
    pub(super) fn configure_coordinator(&mut self, id: TopicPartition) {
        if let Some(PartitionState::Open(partition)) = self.partitions.get(&id)
            && let Some(coordinator) = self.coordinators.groups.coordinator_mut(id)
        {
            coordinator
                .set_batch_bytes_max(produce_rules(&partition.config, false, true).batch_bytes_max);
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
        self.update_groups(now, effects, |groups, operations| {
            groups.on_replicas_changed(id, has_enough, operations);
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
            Ok(Some(batches)) => self.coordinators.groups.replay(id, &batches),
            Ok(None) => {
                let image = Arc::clone(&self.image);
                self.update_groups(now, effects, |groups, operations| {
                    groups.on_loaded(now, id, &image, operations);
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
        reply: ReplyTo<CallGroup>,
        call: CallGroup,
        effects: &mut Vec<Effect>,
    ) {
        let Some(partition) = self.consumer_offsets_partition(call.partition) else {
            return effects.push(reply.with(Err(CoordinatorError::NotCoordinator)));
        };
        if self.is_opening(partition) {
            let retry = move |shard: &mut Self, now, effects: &mut _| {
                shard.on_group_call(now, reply, call, effects);
            };
            return self.wait_until_open(partition, QueuedItem::other(retry), effects);
        }
        let token = coordinator_token(reply.caller);
        self.update_groups(now, effects, |groups, operations| {
            groups.call(now, partition, token, call.call, operations);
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
        self.update_groups(now, effects, |groups, operations| {
            if is_committed {
                groups.on_committed(now, id, operations);
            } else {
                groups.on_append_failed(id, operations);
            }
        });
    }

    /// Another partition has committed a batch of a coordinator, or could not.
    pub(super) fn on_coordinator_sent(
        &mut self,
        now: Clock,
        id: SendId,
        result: Result<(), SendError>,
        effects: &mut Vec<Effect>,
    ) {
        self.update_groups(now, effects, |groups, operations| {
            groups.on_sent(now, id, result, operations);
        });
    }

    /// A write of a partition found the disk full.
    pub(super) fn block_coordinator(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        self.update_groups(now, effects, |groups, operations| groups.on_disk_full(id, operations));
    }

    /// Fails the calls to the coordinator of a partition that have waited too long for followers.
    pub(super) fn time_out_coordinator_calls(
        &mut self,
        now: Clock,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        let timeout_ms = self.settings.group.commit_timeout_ms;
        self.update_groups(now, effects, |groups, operations| {
            groups.time_out(now, id, timeout_ms, operations);
        });
    }

    /// Handles the deadlines of coordinators that have passed.
    pub(super) fn tick_coordinators(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        self.update_groups(now, effects, |groups, operations| groups.tick(now, operations));
    }

    /// Deletes the offsets that groups have committed for deleted topics.
    pub(super) fn delete_topic_offsets(
        &mut self,
        now: Clock,
        topics: &[(String, TopicId)],
        effects: &mut Vec<Effect>,
    ) {
        self.update_groups(now, effects, |groups, operations| {
            groups.update_all(now, operations, |coordinator, actions| {
                coordinator.on_topics_deleted(now, topics, actions);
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
        self.update_groups(now, effects, |groups, operations| groups.unload(id, operations));
    }

    /// Calls the runtime and does what it returns.
    fn update_groups(
        &mut self,
        now: Clock,
        effects: &mut Vec<Effect>,
        update: impl FnOnce(&mut GroupCoordinators, &mut Vec<Operation<GroupReply>>),
    ) {
        let mut operations = Vec::new();
        update(&mut self.coordinators.groups, &mut operations);
        for operation in operations {
            match operation {
                Operation::Reply(token, result) => {
                    effects.push(ReplyTo::<CallGroup>::new(caller_of(token)).with(result));
                }
                Operation::Append { partition, batch } => {
                    let load = self.coordinators.groups.current_load(partition);
                    let pending = PendingAppend::Coordinator(load.unwrap_or_default());
                    self.append_internal(now, partition, &batch, pending);
                }
                Operation::Send { id, partition, batch } => {
                    effects.push(Effect::Send { id, partition, batch });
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
            self.in_sync
                .expect_timeout(now.monotonic.plus_ms(self.settings.group.commit_timeout_ms));
        }
        self.commits.note_appends(partition);
    }
}
