//! The state machine: dispatches calls, deadlines and commits to groups and offsets.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::control::ControlRecord;
use millrace_formats::record::records::Record;
use millrace_formats::types::{Clock, Nanos, ProducerId, TopicId};
use millrace_metadata::MetadataImage;
use millrace_metadata::delta::MetadataDelta;

use super::classic::ClassicGroup;
use super::consumer::record::Consumer;
use super::context::{Context, KnownMetadata};
use super::in_flight::InFlightAppends;
use super::kind::{Group, Kind, find, replay_epoch_record};
use super::offsets::OffsetStore;
use super::rebalances::{Cause, RebalanceLog};
use super::record::{self, GroupRecord};
use super::share::record::Share;
use super::streams::record::Streams;
use super::timers::{TimerKey, Timers};
use super::{
    GroupCall, GroupConfig, GroupError, GroupId, GroupRecordError, GroupReply, Groups, admin,
    expiration, membership, share_calls,
};
use crate::coordinator::budget::Charge;
use crate::coordinator::{Action, Coordinator, Token};

/// The result of replaying a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplayOutcome {
    /// The record changed the state.
    Applied,
    /// The record has a type that this version does not know, and was ignored.
    Skipped {
        /// The type in the record's key.
        key_type: i16,
    },
}

/// Coordinates the groups of one partition of `__consumer_offsets`.
///
/// Members get an assignment, and readers see an offset, only after the records that store it are committed, so a
/// crash never takes back anything that a client has seen.
#[derive(Debug)]
pub struct GroupCoordinator {
    config: GroupConfig,
    pub(super) metadata: KnownMetadata,
    pub(super) groups: Groups,
    pub(super) offsets: OffsetStore,
    pub(super) timers: Timers,
    pub(super) rebalances: RebalanceLog,
    appends: InFlightAppends,
    /// The sum of [`Group::bytes`], once the groups are loaded.
    group_bytes: usize,
    charge: Charge,
}

impl Coordinator for GroupCoordinator {
    type Call = GroupCall;
    type Reply = GroupReply;
    type Metadata = Arc<MetadataImage>;
    type Delta = MetadataDelta;

    const NAME: &'static str = "group coordinator";

    fn is_write(call: &GroupCall) -> bool {
        call.is_write()
    }

    fn replay(&mut self, batch: &RecordBatch<'_>) -> usize {
        let header = &batch.header;
        let transaction = header.is_transactional().then_some(header.producer_id);
        let mut malformed = 0;
        for record in batch.records() {
            let is_applied = record.is_ok_and(|record @ Record { key, value, .. }| {
                if header.is_control() {
                    let control = ControlRecord::parse(&record);
                    if let Ok(ControlRecord::EndTransaction(marker)) = control {
                        self.offsets.replay_marker(header.producer_id, marker.commit);
                    }
                    return control.is_ok();
                }
                // Copies, because a slice would keep the whole batch in memory.
                let [key, value] = [key, value].map(|part| part.map(Bytes::copy_from_slice));
                self.replay_in(transaction, key.as_ref(), value.as_ref()).is_ok()
            });
            malformed += usize::from(!is_applied);
        }
        malformed
    }

    fn on_loaded(
        &mut self,
        clock: Clock,
        metadata: &Arc<MetadataImage>,
        actions: &mut Vec<Action<GroupReply>>,
    ) {
        let topics_created_at = metadata.provenance.offset;
        self.metadata = KnownMetadata { image: Arc::clone(metadata), topics_created_at };
        self.resume(clock, actions);
        let (groups, _, mut ctx) = self.split_context(clock, actions);
        groups.values_mut().filter_map(Share::select).for_each(|group| group.on_loaded(&mut ctx));
        self.measure_all();
        // Topics may have been deleted while this coordinator was not loaded anywhere.
        let is_deleted = |(name, id): &(String, TopicId)| {
            let current = metadata.topics.id_of(name);
            current.is_none_or(|current| !id.is_zero() && *id != current)
        };
        let deleted: Vec<_> = self.offsets.topics().into_iter().filter(is_deleted).collect();
        self.on_topics_deleted(clock, &deleted, actions);
    }

    fn on_metadata(
        &mut self,
        clock: Clock,
        metadata: &Arc<MetadataImage>,
        delta: &MetadataDelta,
        actions: &mut Vec<Action<GroupReply>>,
    ) {
        self.metadata.image = Arc::clone(metadata);
        if delta.topics_created().next().is_some() {
            self.metadata.topics_created_at = metadata.provenance.offset;
        }
        let changed = delta.topics.values().flat_map(|change| [&change.before, &change.after]);
        let changed: BTreeSet<_> = changed.flatten().map(|topic| &*topic.name).collect();
        if !changed.is_empty() {
            let (groups, _, mut ctx) = self.split_context(clock, actions);
            for group in groups.values_mut() {
                match group {
                    Group::Classic(_) => {}
                    Group::Consumer(group) => group.on_topics_changed(&changed),
                    Group::Streams(group) => group.on_topics_changed(&changed),
                    Group::Share(group) => group.on_topics_changed(&changed, &mut ctx),
                }
            }
            self.measure_all();
        }
        let deleted = delta.topics_deleted().map(|topic| (topic.name.to_string(), topic.id));
        let deleted: Vec<_> = deleted.collect();
        if !deleted.is_empty() {
            self.on_topics_deleted(clock, &deleted, actions);
        }
    }

    fn on_marker(&mut self, producer_id: ProducerId, is_commit: bool) {
        self.offsets.on_marker(producer_id, is_commit, &mut self.appends);
        self.update_charge();
    }

    fn call(
        &mut self,
        clock: Clock,
        token: Token,
        call: GroupCall,
        actions: &mut Vec<Action<GroupReply>>,
    ) {
        let resized: BTreeSet<_> = call.resized_groups().iter().cloned().collect();
        let measure = |all: &Self| resized.iter().map(|id| all.bytes_of(id)).sum::<usize>();
        let before = measure(self);
        let (groups, offsets, mut ctx) = self.split_context(clock, actions);
        ctx.is_new_group = before == 0;
        let ctx = &mut ctx;
        match call {
            GroupCall::Join(call) => membership::join(groups, offsets, &call, token, ctx),
            GroupCall::Sync(call) => membership::sync(groups, &call, token, ctx),
            GroupCall::Heartbeat(call) => {
                let result = membership::heartbeat(groups, &call, ctx);
                ctx.reply(token, GroupReply::Heartbeat(result));
            }
            GroupCall::Leave(call) => membership::leave(groups, offsets, call, token, ctx),
            GroupCall::ConsumerHeartbeat(call) => {
                membership::consumer_heartbeat(groups, &call, token, ctx);
            }
            GroupCall::ResolvePatterns(call) => {
                if let Ok(group) = find::<Consumer>(groups, &call.group_id) {
                    group.resolve_patterns(call, ctx);
                }
                ctx.reply(token, GroupReply::ResolvePatterns(()));
            }
            GroupCall::ConsumerDescribe(call) => {
                let found = find::<Consumer>(groups, &call.group_id);
                let described = found.map(|group| group.describe(ctx));
                ctx.reply(token, GroupReply::ConsumerDescribe(described));
            }
            GroupCall::StreamsHeartbeat(call) => {
                if let Err(error) = membership::streams_heartbeat(groups, &call, token, ctx) {
                    ctx.reply(token, GroupReply::StreamsHeartbeat(Err(error)));
                }
            }
            GroupCall::StreamsDescribe(call) => {
                let described = find::<Streams>(groups, &call.group_id).map(|it| it.describe(ctx));
                ctx.reply(token, GroupReply::StreamsDescribe(described));
            }
            GroupCall::ShareHeartbeat(call) => share_calls::heartbeat(groups, &call, token, ctx),
            GroupCall::ShareDescribe(it) => ctx.reply(token, share_calls::describe(groups, &it)),
            GroupCall::SharePartitions(it) => {
                ctx.reply(token, share_calls::partitions(groups, &it))
            }
            GroupCall::SharePendingStarts(it) => share_calls::pending(groups, &it, token, ctx),
            GroupCall::ShareAlterOffsets(call) => share_calls::alter(groups, call, token, ctx),
            GroupCall::ShareDeleteOffsets(call) => share_calls::delete(groups, &call, token, ctx),
            GroupCall::ShareReport(call) => share_calls::report(groups, &call, token, ctx),
            GroupCall::OffsetCommit(call) => offsets.commit(groups, &call, token, ctx),
            GroupCall::CopyOffsets(call) => offsets.copy(groups, call, token, ctx),
            GroupCall::MirroredOffsets(call) => offsets.list_mirrored(&call, token, ctx),
            GroupCall::TxnOffsetCommit(call) => {
                offsets.commit_in_transaction(groups, &call, token, ctx)
            }
            GroupCall::OffsetFetch(call) => offsets.fetch(groups, &call, token, ctx),
            GroupCall::OffsetDelete(call) => offsets.delete(groups, call, token, ctx),
            GroupCall::Describe(call) => admin::describe(groups, call.group_id, token, ctx),
            GroupCall::List(call) => admin::list(groups, &call, token, ctx),
            GroupCall::Delete(call) => admin::delete(groups, offsets, call.group_ids, token, ctx),
        }
        self.resize(before, measure(self));
        self.schedule_expiration(clock.monotonic);
    }

    fn on_committed(&mut self, clock: Clock, actions: &mut Vec<Action<GroupReply>>) {
        let (groups, offsets, mut ctx) = self.split_context(clock, actions);
        let Some(append) = ctx.appends.pop() else { return };
        offsets.on_committed(append.number, &append.on_commit.offsets);
        if let Some(group_id) = append.on_commit.classic_group
            && let Some(Group::Classic(group)) = groups.get_mut(&group_id)
        {
            group.on_assignment_committed(append.number, &mut ctx);
            group.on_returned_committed(append.number, &mut ctx);
        }
        for (token, reply) in append.deferred_reads {
            ctx.reply(token, reply);
        }
        self.update_charge();
    }

    fn on_stall_ended(&mut self, clock: Clock, stall_ms: u64) {
        // Heartbeats and joins may have been queued behind calls that waited for the disk.
        self.timers.postpone(clock.monotonic, stall_ms);
    }

    fn next_deadline(&self) -> Nanos {
        self.timers.next_deadline()
    }

    fn tick(&mut self, clock: Clock, actions: &mut Vec<Action<GroupReply>>) {
        // Deadlines that are set during this loop wait for the next tick, so that it terminates.
        for (at, key) in self.timers.due(clock.monotonic) {
            let resized = key.group_id().map(|id| (id.clone(), self.bytes_of(id)));
            let (groups, offsets, mut ctx) = self.split_context(clock, actions);
            if !ctx.timers.take_due(at, &key) {
                continue;
            }
            match key {
                TimerKey::Expiration => expiration::remove_expired(groups, offsets, &mut ctx),
                TimerKey::Join(group_id) => {
                    if let Some(Group::Classic(group)) = groups.get_mut(&group_id) {
                        group.on_join_timeout(&mut ctx);
                    }
                }
                TimerKey::Sync(group_id) => {
                    if let Some(Group::Classic(group)) = groups.get_mut(&group_id) {
                        group.on_sync_timeout(&mut ctx);
                    }
                }
                TimerKey::Member(group_id, member_id) => {
                    membership::on_session_timeout(
                        groups,
                        offsets,
                        (&group_id, member_id),
                        &mut ctx,
                    );
                }
                TimerKey::Rebalance(group_id, member_id) => {
                    let failure = (Cause::RebalanceTimeout, "exceeded its rebalance timeout");
                    membership::expel(groups, (&group_id, member_id), failure, &mut ctx);
                }
            }
            match resized {
                Some((id, before)) => self.resize(before, self.bytes_of(&id)),
                None => self.measure_all(),
            }
        }
        self.schedule_expiration(clock.monotonic);
    }

    fn unload(&mut self, actions: &mut Vec<Action<GroupReply>>) {
        let all = std::mem::take(&mut self.groups);
        let (_, offsets, mut ctx) = self.split_context(Clock::default(), actions);
        for group in all.into_values() {
            group.fail_all(&GroupError::NotCoordinator, &mut ctx);
        }
        for (token, _) in ctx.appends.clear() {
            ctx.reply(token, GroupReply::OffsetFetch(Err(GroupError::NotCoordinator)));
        }
        ctx.timers.clear();
        *ctx.rebalances = RebalanceLog::default();
        *offsets = OffsetStore::default();
        self.measure_all();
    }
}

impl GroupCoordinator {
    /// Creates a coordinator without groups.
    #[must_use]
    pub fn new(config: GroupConfig) -> Self {
        Self {
            group_bytes: 0,
            charge: Charge::new(config.budget.clone()),
            config,
            metadata: KnownMetadata::default(),
            groups: Groups::new(),
            offsets: OffsetStore::default(),
            timers: Timers::default(),
            rebalances: RebalanceLog::default(),
            appends: InFlightAppends::default(),
        }
    }

    /// Sets `max.message.bytes` of `__consumer_offsets`, which can change at any time.
    pub const fn set_batch_bytes_max(&mut self, bytes: usize) {
        self.config.batch_bytes_max = bytes;
    }

    /// Sets `group.*.assignment.interval.ms` of each kind of group, which can change at any time.
    pub const fn set_assignment_intervals_ms(&mut self, consumer: i32, streams: i32, share: i32) {
        self.config.consumer.timing.assignment_interval_ms = consumer;
        self.config.streams.timing.assignment_interval_ms = streams;
        self.config.share.timing.assignment_interval_ms = share;
    }

    /// Applies one record of the log that is not part of a transaction.
    ///
    /// # Errors
    /// If the record is malformed. The state is unchanged then.
    pub fn replay_record(
        &mut self,
        key: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<ReplayOutcome, GroupRecordError> {
        self.replay_in(None, key, value)
    }

    /// Applies a record, which may belong to the transaction of a producer. Only offsets wait for the end of a transaction.
    fn replay_in(
        &mut self,
        transaction: Option<ProducerId>,
        key: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<ReplayOutcome, GroupRecordError> {
        match record::decode(key, value)? {
            GroupRecord::Offset { value: Some(value), .. }
                if inject_fault!(LoseCommittedOffset) && value.offset % 8 == 0 => {}
            GroupRecord::Offset { group_id, topic, partition, value } => {
                let group_id = GroupId::from(group_id);
                if let Some(value) = &value
                    && !self.groups.contains_key(&group_id)
                {
                    let group = Group::simple(group_id.clone(), value.committed_ms);
                    self.groups.insert(group_id.clone(), group);
                }
                self.offsets.replay((group_id, topic.into(), partition), value, transaction);
            }
            GroupRecord::Group { group_id, value: Some(value) } => {
                let group_id = GroupId::from(group_id);
                let group = ClassicGroup::from_record(group_id.clone(), &value);
                self.groups.insert(group_id, Group::Classic(Box::new(group)));
            }
            GroupRecord::Group { group_id, value: None } => {
                self.groups.remove(group_id.as_str());
            }
            GroupRecord::Consumer { group_id, record } => {
                replay_epoch_record(&mut self.groups, &group_id, record, value.is_none());
            }
            GroupRecord::Streams { group_id, record } => {
                replay_epoch_record(&mut self.groups, &group_id, record, value.is_none());
            }
            GroupRecord::Share { group_id, record } => {
                replay_epoch_record(&mut self.groups, &group_id, record, value.is_none());
            }
            GroupRecord::Unknown(key_type) => {
                return Ok(ReplayOutcome::Skipped { key_type });
            }
        }
        Ok(ReplayOutcome::Applied)
    }

    /// Starts the deadlines of the groups that were replayed. Groups that exceed the configured size rebalance.
    pub(super) fn resume(&mut self, clock: Clock, actions: &mut Vec<Action<GroupReply>>) {
        for group_id in self.offsets.groups() {
            let new = || Group::simple(group_id.clone(), clock.wall_ms);
            self.groups.entry(group_id.clone()).or_insert_with(new);
        }
        let (groups, _, mut ctx) = self.split_context(clock, actions);
        for group in groups.values_mut() {
            group.renew_sessions(&mut ctx);
            if let Group::Classic(group) = group
                && group.size() > ctx.config.members_max
            {
                group.note(Cause::TooManyMembers, &mut ctx);
                group.prepare_rebalance("the group has more members than group.max.size", &mut ctx);
            }
        }
        self.measure_all();
        self.charge.mark_loaded();
        self.schedule_expiration(clock.monotonic);
    }

    /// Deletes the offsets that were committed for deleted topics. A zero id matches every topic of that name.
    pub fn on_topics_deleted(
        &mut self,
        clock: Clock,
        topics: &[(String, TopicId)],
        actions: &mut Vec<Action<GroupReply>>,
    ) {
        let (_, offsets, mut ctx) = self.split_context(clock, actions);
        offsets.on_topics_deleted(topics, &mut ctx);
    }

    /// The topics that have offsets, with the topic id of the commit (zero if it had none).
    #[must_use]
    pub fn topics(&self) -> BTreeSet<(String, TopicId)> {
        self.offsets.topics()
    }

    fn bytes_of(&self, group_id: &str) -> usize {
        self.groups.get(group_id).map_or(0, Group::bytes)
    }

    fn resize(&mut self, before: usize, after: usize) {
        self.group_bytes = (self.group_bytes + after).saturating_sub(before);
        self.update_charge();
    }

    fn measure_all(&mut self) {
        self.resize(self.group_bytes, self.groups.values().map(Group::bytes).sum());
    }

    fn update_charge(&mut self) {
        self.charge.set(self.group_bytes + self.offsets.bytes());
    }

    fn split_context<'a>(
        &'a mut self,
        clock: Clock,
        actions: &'a mut Vec<Action<GroupReply>>,
    ) -> (&'a mut Groups, &'a mut OffsetStore, Context<'a>) {
        let ctx = Context::new(
            clock,
            (&self.config, &self.metadata),
            (&mut self.timers, &mut self.appends),
            &mut self.rebalances,
            actions,
        );
        (&mut self.groups, &mut self.offsets, ctx)
    }

    /// Checks for expired offsets periodically, but only while there is a group.
    fn schedule_expiration(&mut self, now: Nanos) {
        if self.groups.is_empty() {
            self.timers.cancel(&TimerKey::Expiration);
        } else if !self.timers.is_set(&TimerKey::Expiration) {
            let at = now.plus_ms(self.config.offsets_retention_check_ms.max(1));
            self.timers.set(TimerKey::Expiration, at);
        }
    }
}

#[cfg(test)]
impl GroupCoordinator {
    pub(super) fn appends_in_flight(&self) -> usize {
        self.appends.len()
    }

    pub(super) fn assert_measured(&self) {
        assert_eq!(self.group_bytes, self.groups.values().map(Group::bytes).sum::<usize>());
        assert_eq!(self.offsets.bytes() == 0, self.offsets.groups().next().is_none());
    }

    pub(super) fn group_count(&self) -> usize {
        self.groups.len()
    }
}
