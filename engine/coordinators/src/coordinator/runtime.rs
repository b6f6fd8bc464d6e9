//! Hosts the coordinators of one type on a shard, by the partition that holds their log.
//!
//! The runtime does no I/O either: it returns [`Operation`]s to the shard, which reads and appends to the logs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use millrace_base::limits::{LOADING_CALLS_MAX, STALLED_WRITE_MS};
use millrace_formats::record::batches::RecordBatches;
use millrace_formats::types::{Clock, Nanos, Offset, ProducerId, TopicPartition};

use super::{Action, Coordinator, CoordinatorError, Markers, SendError, Token, to_batch_of};

/// Identifies the markers that a coordinator has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SendId {
    sender: TopicPartition,
    load: LoadId,
    token: Token,
}

impl SendId {
    /// The log of the coordinator.
    #[must_use]
    pub const fn sender(self) -> TopicPartition {
        self.sender
    }
}

/// What a runtime has of a partition that moves to another shard.
#[derive(Debug)]
pub struct MovingCoordinator<C: Coordinator> {
    hosted: Option<Box<Hosted<C>>>,
    last_load: LoadId,
}

/// Identifies one load of a coordinator, from the read of its log until it is unloaded. The default identifies none.
///
/// Reads and appends continue after an unload. Their results must not reach the next coordinator of the same partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LoadId(u64);

/// What the shard has to do for a runtime. `R` is the reply type of its coordinators.
#[derive(Debug, PartialEq)]
pub enum Operation<R> {
    /// Answer a call.
    Reply(Token, Result<R, CoordinatorError>),
    /// Append a batch to the log of a coordinator, then call [`CoordinatorRuntime::on_committed`] or
    /// [`CoordinatorRuntime::on_append_failed`]. The results must come in the order of the appends.
    Append {
        /// The partition of the coordinator.
        partition: TopicPartition,
        /// One record batch.
        batch: Bytes,
    },
    /// Have markers written to their partitions, then call [`CoordinatorRuntime::on_sent`].
    Send {
        /// Identifies the markers in the result.
        id: SendId,
        /// The markers.
        markers: Markers,
    },
    /// Advance the start of a coordinator's log to this offset.
    DeleteBefore(TopicPartition, Offset),
}

/// The coordinators of one type that live on a shard.
#[derive(Debug)]
pub struct CoordinatorRuntime<C: Coordinator> {
    hosted: BTreeMap<TopicPartition, Hosted<C>>,
    /// The next deadline of each coordinator that has one. The shard asks for the earliest in every iteration.
    deadlines: BTreeSet<(Nanos, TopicPartition)>,
    last_load: LoadId,
    status: Status,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Running,
    /// The log directory has failed.
    Offline,
    /// The broker is shutting down.
    Closed,
}

#[derive(Debug)]
struct Hosted<C: Coordinator> {
    coordinator: C,
    load: LoadId,
    /// Its entry in [`CoordinatorRuntime::deadlines`].
    deadline: Nanos,
    /// Set until the whole log has been replayed.
    loading: Option<Loading<C::Call>>,
    /// Appends that are not committed yet, oldest first.
    appends: VecDeque<PendingAppend<C::Reply>>,
    /// When the coordinator was last told that a stall has ended.
    stall_ended: Nanos,
    is_disk_full: bool,
    /// Whether fewer replicas of the log are in sync than appends need.
    lacks_replicas: bool,
}

#[derive(Debug)]
struct Loading<T> {
    /// Records replayed so far.
    records: u64,
    /// Calls that wait for the end.
    calls: Vec<(Token, T)>,
}

#[derive(Debug)]
struct PendingAppend<R> {
    since: Nanos,
    replies: Vec<(Token, R)>,
}

impl<C: Coordinator> Hosted<C> {
    /// Whether the next deadline applies. If it passes while an append is stalled, it waits for that append, because members that are
    /// alive could not prove it. It does not wait for later appends, or if writes are refused at once.
    fn is_ticking(&self, now: Nanos) -> bool {
        let holds_deadline = |append: &PendingAppend<C::Reply>| {
            append.since < self.deadline && now.ms_since(append.since) >= STALLED_WRITE_MS
        };
        self.loading.is_none()
            && (self.refusal().is_some() || !self.appends.front().is_some_and(holds_deadline))
    }

    /// Why calls that only store something are refused.
    fn refusal(&self) -> Option<CoordinatorError> {
        match (self.is_disk_full, self.lacks_replicas) {
            (true, _) => Some(CoordinatorError::Storage),
            (false, true) => Some(CoordinatorError::NotReplicated),
            (false, false) => None,
        }
    }

    /// Fails the calls that wait for appends from certain times. The appends may still be committed.
    fn fail_calls(
        &mut self,
        is_failed: impl Fn(Nanos) -> bool,
        error: CoordinatorError,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let failed = self.appends.iter_mut().filter(|append| is_failed(append.since));
        fail(failed.flat_map(|append| std::mem::take(&mut append.replies)), error, operations);
    }
}

impl<C: Coordinator> Default for CoordinatorRuntime<C> {
    fn default() -> Self {
        Self {
            hosted: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            last_load: LoadId::default(),
            status: Status::Running,
        }
    }
}

impl<C: Coordinator> CoordinatorRuntime<C> {
    /// Hosts a new coordinator. The shard must read the log of `partition` and pass it to
    /// [`CoordinatorRuntime::replay`]; calls wait until [`CoordinatorRuntime::on_loaded`].
    ///
    /// # Panics
    /// If the partition has a coordinator, whose calls would never be answered.
    pub fn load(&mut self, partition: TopicPartition, coordinator: C) -> LoadId {
        self.last_load.0 += 1;
        let loading = Some(Loading { records: 0, calls: Vec::new() });
        let hosted = Hosted {
            coordinator,
            load: self.last_load,
            deadline: Nanos::NEVER,
            loading,
            appends: VecDeque::new(),
            stall_ended: Nanos::default(),
            is_disk_full: false,
            lacks_replicas: false,
        };
        assert!(self.hosted.insert(partition, hosted).is_none(), "{partition:?} is loaded twice");
        self.last_load
    }

    /// Takes the coordinator of a partition away, if it has one. It must be loaded, and have no pending append.
    pub fn take(&mut self, partition: TopicPartition) -> MovingCoordinator<C> {
        let hosted = self.hosted.remove(&partition).map(Box::new);
        if let Some(hosted) = &hosted {
            debug_assert!(hosted.loading.is_none() && hosted.appends.is_empty());
            self.deadlines.remove(&(hosted.deadline, partition));
        }
        MovingCoordinator { hosted, last_load: self.last_load }
    }

    /// Continues with what another shard has taken away.
    pub fn adopt(&mut self, partition: TopicPartition, moving: MovingCoordinator<C>) {
        // The results of earlier loads follow the partition.
        self.last_load.0 = self.last_load.0.max(moving.last_load.0);
        let Some(hosted) = moving.hosted else { return };
        self.deadlines
            .extend((hosted.deadline != Nanos::NEVER).then_some((hosted.deadline, partition)));
        self.hosted.insert(partition, *hosted);
    }

    /// The load of the coordinator that a partition has now, if it has one.
    #[must_use]
    pub fn current_load(&self, partition: TopicPartition) -> Option<LoadId> {
        self.hosted.get(&partition).map(|hosted| hosted.load)
    }

    /// Whether a partition has a coordinator that is still replaying its log.
    #[must_use]
    pub fn is_loading(&self, partition: TopicPartition) -> bool {
        self.hosted.get(&partition).is_some_and(|hosted| hosted.loading.is_some())
    }

    /// The partitions that have a coordinator, loaded or not.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.hosted.keys().copied()
    }

    /// The coordinator of a partition, loaded or not, to change its settings.
    pub fn coordinator_mut(&mut self, partition: TopicPartition) -> Option<&mut C> {
        self.hosted.get_mut(&partition).map(|hosted| &mut hosted.coordinator)
    }

    /// Replays the next batches of a coordinator's log.
    pub fn replay(&mut self, partition: TopicPartition, batches: &[u8]) {
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        let mut skipped = 0;
        for batch in RecordBatches::new(batches) {
            match batch {
                Ok(batch) => {
                    skipped += hosted.coordinator.replay(&batch);
                    if let Some(loading) = &mut hosted.loading {
                        loading.records += u64::try_from(batch.header.record_count).unwrap_or(0);
                    }
                }
                Err(error) => {
                    tracing::error!(%error, partition = partition.partition,
                        "the {} skipped unreadable batches of its log", C::NAME);
                }
            }
        }
        if skipped > 0 {
            tracing::error!(
                partition = partition.partition,
                records = skipped,
                "the {} skipped malformed records of its log",
                C::NAME
            );
        }
    }

    /// The whole log of a coordinator has been replayed.
    pub fn on_loaded(
        &mut self,
        clock: Clock,
        partition: TopicPartition,
        metadata: &C::Metadata,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        let Some(Loading { records, calls }) = hosted.loading.take() else { return };
        if records > 0 {
            tracing::debug!(partition = partition.partition, records, "{} loaded", C::NAME);
        }
        let mut actions = Vec::new();
        hosted.coordinator.on_loaded(clock, metadata, &mut actions);
        self.execute(clock, partition, actions, operations);
        for (token, call) in calls {
            self.call(clock, partition, token, call, operations);
        }
    }

    /// Passes a call to the coordinator of `partition`, now or when it is loaded.
    pub fn call(
        &mut self,
        clock: Clock,
        partition: TopicPartition,
        token: Token,
        call: C::Call,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let mut refuse = |error| operations.push(Operation::Reply(token, Err(error)));
        let Some(hosted) = self.hosted.get_mut(&partition) else {
            return refuse(CoordinatorError::NotCoordinator);
        };
        if let Some(loading) = &mut hosted.loading {
            if loading.calls.len() < LOADING_CALLS_MAX {
                loading.calls.push((token, call));
            } else {
                refuse(CoordinatorError::LoadInProgress);
            }
            return;
        }
        match self.status {
            Status::Closed => return refuse(CoordinatorError::NotCoordinator),
            Status::Offline => return refuse(CoordinatorError::Storage),
            Status::Running => {
                if let Some(error) = hosted.refusal().filter(|_| C::is_write(&call)) {
                    return refuse(error);
                }
            }
        }
        let mut actions = Vec::new();
        hosted.coordinator.call(clock, token, call, &mut actions);
        self.execute(clock, partition, actions, operations);
    }

    /// The coordinators that are loaded, from that of partition `first` on.
    pub fn loaded_from(
        &self,
        first: Option<TopicPartition>,
    ) -> impl Iterator<Item = (TopicPartition, &C)> {
        let start = first.map_or(Bound::Unbounded, Bound::Included);
        let hosted = self.hosted.range((start, Bound::Unbounded));
        let loaded = hosted.filter(|(_, hosted)| hosted.loading.is_none());
        loaded.map(|(partition, hosted)| (*partition, &hosted.coordinator))
    }

    /// Lets every loaded coordinator react to something other than a call.
    pub fn update_all(
        &mut self,
        clock: Clock,
        operations: &mut Vec<Operation<C::Reply>>,
        mut update: impl FnMut(&mut C, &mut Vec<Action<C::Reply>>),
    ) {
        self.update_where(clock, operations, |hosted| hosted.loading.is_none(), &mut update);
    }

    /// A marker has been appended to the log of a loaded coordinator. The shard reports its commit like that of an
    /// [`Operation::Append`].
    pub fn on_marker(
        &mut self,
        clock: Clock,
        partition: TopicPartition,
        producer_id: ProducerId,
        is_commit: bool,
    ) {
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        hosted.appends.push_back(PendingAppend { since: clock.monotonic, replies: Vec::new() });
        hosted.coordinator.on_marker(producer_id, is_commit);
    }

    /// Handles the deadlines that have passed.
    pub fn tick(&mut self, clock: Clock, operations: &mut Vec<Operation<C::Reply>>) {
        let now = clock.monotonic;
        let is_due = |hosted: &Hosted<C>| {
            hosted.is_ticking(now) && hosted.coordinator.next_deadline() <= now
        };
        self.update_where(clock, operations, is_due, |coordinator, actions| {
            coordinator.tick(clock, actions);
        });
    }

    fn update_where(
        &mut self,
        clock: Clock,
        operations: &mut Vec<Operation<C::Reply>>,
        is_wanted: impl Fn(&Hosted<C>) -> bool,
        mut update: impl FnMut(&mut C, &mut Vec<Action<C::Reply>>),
    ) {
        let partitions: Vec<_> = self.hosted.keys().copied().collect();
        for partition in partitions {
            let hosted = self.hosted.get_mut(&partition).filter(|hosted| is_wanted(hosted));
            let Some(hosted) = hosted else { continue };
            let mut actions = Vec::new();
            update(&mut hosted.coordinator, &mut actions);
            self.execute(clock, partition, actions, operations);
        }
    }

    /// When [`CoordinatorRuntime::tick`] must be called next.
    #[must_use]
    pub fn next_deadline(&self, now: Nanos) -> Nanos {
        debug_assert!(self.hosted.values().all(|hosted| {
            hosted.loading.is_some() || hosted.deadline == hosted.coordinator.next_deadline()
        }));
        if self.deadlines.is_empty() { Nanos::NEVER } else { self.first_ticking_deadline(now) }
    }

    #[inline(never)]
    fn first_ticking_deadline(&self, now: Nanos) -> Nanos {
        let is_ticking = |id| self.hosted.get(id).is_some_and(|hosted| hosted.is_ticking(now));
        self.deadlines.iter().find(|(_, id)| is_ticking(id)).map_or(Nanos::NEVER, |(at, _)| *at)
    }

    /// The oldest pending append of a coordinator is committed.
    pub fn on_committed(
        &mut self,
        clock: Clock,
        partition: TopicPartition,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        let append = hosted.appends.pop_front();
        let now = clock.monotonic;
        let waited_ms = append.as_ref().map_or(0, |append| now.ms_since(append.since));
        // Appends that are committed together count as one stall, and the first of them has waited the longest.
        if waited_ms.min(now.ms_since(hosted.stall_ended)) >= STALLED_WRITE_MS {
            hosted.stall_ended = now;
            hosted.coordinator.on_stall_ended(clock, waited_ms);
        }
        let mut actions = Vec::new();
        hosted.coordinator.on_committed(clock, &mut actions);
        let replies = append.into_iter().flat_map(|append| append.replies);
        operations.extend(replies.map(|(token, reply)| Operation::Reply(token, Ok(reply))));
        self.execute(clock, partition, actions, operations);
    }

    /// The oldest pending append of a coordinator failed. Its state is ahead of its log, so it is unloaded.
    pub fn on_append_failed(
        &mut self,
        partition: TopicPartition,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        if let Some(append) = hosted.appends.pop_front() {
            fail(append.replies, CoordinatorError::Storage, operations);
        }
        self.unload(partition, operations);
    }

    /// Partitions have committed the markers that were sent to them, or some could not. Ignored if the sender has been unloaded.
    pub fn on_sent(
        &mut self,
        clock: Clock,
        id: SendId,
        result: Result<(), SendError>,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let SendId { sender: partition, load, token } = id;
        let hosted = self.hosted.get_mut(&partition).filter(|hosted| hosted.load == load);
        let Some(hosted) = hosted else { return };
        let mut actions = Vec::new();
        hosted.coordinator.on_sent(clock, token, result, &mut actions);
        self.execute(clock, partition, actions, operations);
    }

    /// The partition leaves this shard, or its log cannot be read.
    pub fn unload(&mut self, partition: TopicPartition, operations: &mut Vec<Operation<C::Reply>>) {
        let Some(mut hosted) = self.hosted.remove(&partition) else { return };
        self.deadlines.remove(&(hosted.deadline, partition));
        let mut actions = Vec::new();
        hosted.coordinator.unload(&mut actions);
        for action in actions {
            if let Action::Reply(token, reply) = action {
                operations.push(Operation::Reply(token, Ok(reply)));
            }
        }
        let not_coordinator = CoordinatorError::NotCoordinator;
        let calls = hosted.loading.into_iter().flat_map(|loading| loading.calls);
        fail(calls, not_coordinator, operations);
        let replies = hosted.appends.into_iter().flat_map(|append| append.replies);
        fail(replies, not_coordinator, operations);
    }

    /// A coordinator's log has no space left. Callers that wait for an append get an error, but the coordinator keeps
    /// its state: the records stay in memory and are written when there is space.
    pub fn on_disk_full(
        &mut self,
        partition: TopicPartition,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        hosted.is_disk_full = true;
        hosted.fail_calls(|_| true, CoordinatorError::Storage, operations);
    }

    /// The number of in-sync replicas of a coordinator's log has changed. While there are not enough for appends, calls that only store
    /// something are refused.
    pub fn on_replicas_changed(
        &mut self,
        partition: TopicPartition,
        has_enough: bool,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        hosted.lacks_replicas = !has_enough;
        if !has_enough {
            hosted.fail_calls(|_| true, CoordinatorError::NotReplicated, operations);
        }
    }

    /// Fails the calls that have waited for followers for `timeout_ms` or longer.
    pub fn time_out(
        &mut self,
        clock: Clock,
        partition: TopicPartition,
        timeout_ms: u64,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let is_old = |since| clock.monotonic.ms_since(since) >= timeout_ms;
        if let Some(hosted) = self.hosted.get_mut(&partition) {
            hosted.fail_calls(is_old, CoordinatorError::NotReplicated, operations);
        }
    }

    /// A coordinator's log has space again.
    pub fn on_disk_available(&mut self, partition: TopicPartition) {
        if let Some(hosted) = self.hosted.get_mut(&partition) {
            hosted.is_disk_full = false;
        }
    }

    /// The log directory failed: calls are refused from now on.
    pub fn go_offline(&mut self) {
        if self.status == Status::Running {
            self.status = Status::Offline;
        }
    }

    /// The broker shuts down: calls are refused from now on, so that clients look for another coordinator.
    pub fn close(&mut self) {
        self.status = Status::Closed;
    }

    /// Follows everything that can change the deadline of a loaded coordinator.
    fn execute(
        &mut self,
        clock: Clock,
        partition: TopicPartition,
        actions: Vec<Action<C::Reply>>,
        operations: &mut Vec<Operation<C::Reply>>,
    ) {
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        let deadline = hosted.coordinator.next_deadline();
        if deadline != hosted.deadline {
            self.deadlines.remove(&(std::mem::replace(&mut hosted.deadline, deadline), partition));
            self.deadlines.extend((deadline != Nanos::NEVER).then_some((deadline, partition)));
        }
        for action in actions {
            operations.push(match action {
                Action::Reply(token, reply) => Operation::Reply(token, Ok(reply)),
                Action::ReplyWhenCommitted(token, reply) => {
                    let stopped = (self.status != Status::Running)
                        .then_some(CoordinatorError::NotCoordinator);
                    match (stopped.or(hosted.refusal()), hosted.appends.back_mut()) {
                        (_, None) => Operation::Reply(token, Ok(reply)),
                        (Some(error), Some(_)) => Operation::Reply(token, Err(error)),
                        (None, Some(last)) => {
                            last.replies.push((token, reply));
                            continue;
                        }
                    }
                }
                Action::Append { records, producer, replies } => {
                    hosted.appends.push_back(PendingAppend { since: clock.monotonic, replies });
                    Operation::Append { partition, batch: to_batch_of(producer, &records) }
                }
                Action::DeleteBefore(offset) => Operation::DeleteBefore(partition, offset),
                Action::Send { markers, token } => {
                    let id = SendId { sender: partition, load: hosted.load, token };
                    Operation::Send { id, markers }
                }
            });
        }
    }
}

/// Refuses calls; what came with them is dropped.
fn fail<T, R>(
    calls: impl IntoIterator<Item = (Token, T)>,
    error: CoordinatorError,
    operations: &mut Vec<Operation<R>>,
) {
    operations.extend(calls.into_iter().map(|(token, _)| Operation::Reply(token, Err(error))));
}
