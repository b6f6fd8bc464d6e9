//! The leader's side of replication: the progress of followers, and changes of the in-sync replicas.
//!
//! A follower's fetches tell how far it has copied the log. The shard proposes to add followers that have caught up and to
//! remove those that lag behind; the server sends the proposals to the controller and reports its decisions. A decision that is
//! not clear leaves a proposal open until the metadata show the result.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_base::inject_fault;
use millrace_base::limits::APPEND_TIMEOUT_CHECK_MS;
use millrace_formats::types::{LeaderEpoch, Nanos, NodeId, TopicPartition};
use millrace_metadata::MetadataImage;

use crate::partition::append::Clock;
use crate::partition::in_sync::{Follower, FollowerFetch};
use crate::partition::{AppendError, Partition};
use crate::shard::call::{Acks, FollowerId, ReadError, ReadItem, ReadPart, ReplyTo};
use crate::shard::event::Effect;
use crate::shard::{PartitionState, PendingAppend, Shard};

/// Waits until there are changes of in-sync replicas to propose to the controller.
#[derive(Debug, Clone, Copy)]
pub struct AwaitInSyncChanges;

/// Tells a shard what the controller decided on its proposals.
#[derive(Debug)]
pub struct FinishInSyncChanges(pub Vec<InSyncDecision>);

/// The in-sync replicas that a leader proposes for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InSyncChange {
    /// The partition.
    pub partition: TopicPartition,
    /// The epoch in which this broker leads it.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: i32,
    /// The in-sync replicas, each with the epoch of its registration as a broker. The epoch is -1 if it is unknown.
    pub in_sync: Vec<(NodeId, i64)>,
}

/// What the controller decided on an [`InSyncChange`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InSyncDecision {
    /// The partition.
    pub partition: TopicPartition,
    /// As in the proposal.
    pub leader_epoch: LeaderEpoch,
    /// As in the proposal.
    pub partition_epoch: i32,
    /// The decision.
    pub outcome: InSyncOutcome,
}

/// The outcome of a proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InSyncOutcome {
    /// The controller has these in-sync replicas now.
    Committed {
        /// The partition epoch of the change.
        partition_epoch: i32,
        /// The in-sync replicas.
        in_sync: Vec<NodeId>,
    },
    /// The controller has not applied the proposal, and never will.
    Refused,
    /// The controller has other metadata than this broker, which will receive them.
    Outdated,
    /// The proposal has to be sent again.
    Retry,
}

/// Proposals of a shard, and when it checks its followers.
#[derive(Debug, Default)]
pub struct InSyncChanges {
    waiter: Option<ReplyTo<AwaitInSyncChanges>>,
    /// Whether the server has asked for proposals, which it does when the broker has joined its cluster.
    is_watched: bool,
    /// Partitions whose proposal the server has not taken yet.
    unsent: BTreeSet<TopicPartition>,
    /// When to look for followers that lag behind. None if no partition has followers.
    next_check: Option<Nanos>,
    /// When the first append that waits for followers may time out.
    next_timeout: Option<Nanos>,
}

impl InSyncChanges {
    pub(in crate::shard) fn next_deadline(&self) -> Nanos {
        self.next_check.into_iter().chain(self.next_timeout).min().unwrap_or(Nanos::NEVER)
    }

    /// Whether any partition of the shard may have followers.
    pub(super) fn has_followers(&self) -> bool {
        self.next_check.is_some()
    }

    /// Notes that an append waits for followers until `deadline`.
    pub(in crate::shard) fn expect_timeout(&mut self, deadline: Nanos) {
        if deadline != Nanos::NEVER {
            self.next_timeout = Some(self.next_timeout.map_or(deadline, |next| next.min(deadline)));
        }
    }
}

/// Whether the metadata allow the replica of a broker that fetches with `broker_epoch` to become in sync (KIP-841, KIP-903). Its log
/// directory must not have failed: an idle replica there still has all records, but would not get the next one.
fn is_eligible(
    image: &MetadataImage,
    id: TopicPartition,
    broker: NodeId,
    broker_epoch: i64,
) -> bool {
    let Some(broker) = image.cluster.broker(broker) else { return false };
    let log_dir =
        || image.topics.partition(id).and_then(|replicas| replicas.directory_on(broker.id));
    broker.is_active()
        && (broker_epoch == -1 || broker_epoch == broker.epoch)
        && log_dir().is_none_or(|log_dir| broker.is_online(log_dir))
}

impl Shard {
    /// Notes the progress that a follower's read shows, before it is executed.
    pub(in crate::shard) fn record_follower_fetch(
        &mut self,
        now: Clock,
        FollowerId { broker, broker_epoch }: FollowerId,
        item: &ReadItem,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ReadError> {
        let id = item.partition;
        let absence = self.unavailable_reason(id);
        let lag_ms_max = self.settings.replica_lag_ms_max;
        let registered = self.image.cluster.broker(broker).map_or(-1, |broker| broker.epoch);
        // Old versions of Fetch have no broker epoch. What they show must not count for the next process of the follower either.
        let broker_epoch = if broker_epoch == -1 { registered } else { broker_epoch };
        let is_eligible = is_eligible(&self.image, id, broker, broker_epoch);
        let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else {
            return Err(absence);
        };
        partition.check_leader(item.leader_epoch)?;
        if broker_epoch < registered {
            // The request was sent before the broker restarted.
            return Err(ReadError::NotLeader);
        }
        let offsets = partition.offsets;
        if !(offsets.log_start()..=offsets.log_end()).contains(&item.offset)
            || partition.diverging(item.last_fetched_epoch, item.offset).is_some()
        {
            // The read reports it.
            return Ok(());
        }
        let unflushed =
            if inject_fault!(CountUnflushedOffsets) { 0 } else { item.unflushed_offsets };
        let fetch = FollowerFetch {
            follower: broker,
            broker_epoch,
            is_eligible,
            offset: item.offset,
            log_end: item.offset.saturating_sub_unsigned(unflushed).max(0),
            log_start: item.log_start_offset,
            now: now.monotonic,
            lag_ms_max,
        };
        let known = partition.followers().and_then(|followers| followers.get(broker)).copied();
        if !partition.record_follower_fetch(&fetch) {
            // The replica may be so new that this broker has not heard of it. The follower tries again after this error.
            return Err(match item.leader_epoch {
                -1 => ReadError::NotLeader,
                _ => ReadError::UnknownEpoch,
            });
        }
        let is_older = |known: Follower| {
            fetch.log_end < known.log_end || item.log_start_offset < known.log_start
        };
        if known.is_some_and(is_older) {
            // The fetch may have been delayed, and the follower does not name the partition again before it changes. With this, its
            // current fetch reads it from the offset that the follower really has.
            self.log_changes.unconfirmed.push(id);
        }
        let join_offset = partition.join_offset();
        if let Some(followers) = partition.followers_mut()
            && followers.propose_to_add(broker, offsets.log_start(), join_offset)
        {
            tracing::info!(topic = %partition.topic, partition = id.partition, follower = broker,
                "the follower has caught up: proposing to add it to the in-sync replicas");
            self.in_sync.unsent.insert(id);
            self.send_in_sync_changes(effects);
        }
        self.complete_replicated(now, id, offsets.high_watermark(), effects);
        self.complete_deletions(id, effects);
        Ok(())
    }

    /// Notes what a follower has read from memory.
    pub(in crate::shard) fn note_follower_read(
        &mut self,
        now: Clock,
        follower: NodeId,
        item: &ReadItem,
        part: &mut ReadPart,
    ) {
        self.timeline.sent(now.monotonic, item.partition, item.offset, part.next_offset);
        let followers = self.partition_mut(item.partition).and_then(Partition::followers_mut);
        part.has_new_high_watermark =
            followers.is_some_and(|all| all.tell_high_watermark(follower, part.high_watermark));
    }

    /// Refers a consumer to the in-sync follower in its rack that has copied most, if there is one and this broker is elsewhere
    /// (KIP-392).
    pub(in crate::shard) fn refer_consumer(&self, rack: &str, item: &ReadItem) -> Option<ReadPart> {
        let partition = self.partition(item.partition)?;
        let followers = partition.followers()?;
        partition.check_leader(item.leader_epoch).ok()?;
        let is_near = |id| {
            let broker = self.image.cluster.broker(id);
            broker.is_some_and(|broker| broker.is_active() && broker.rack.as_deref() == Some(rack))
        };
        if is_near(self.settings.node_id) {
            return None;
        }
        let has_offset =
            |follower: &&Follower| (follower.log_start..=follower.log_end).contains(&item.offset);
        let is_in_sync = |follower: &&Follower| followers.in_sync().contains(&follower.id);
        let near = followers.iter().filter(|follower| is_near(follower.id));
        let preferred =
            near.filter(is_in_sync).filter(has_offset).max_by_key(|near| near.log_end)?;
        let part = ReadPart::empty(item.offset, &partition.offsets);
        Some(ReadPart { preferred_replica: Some(preferred.id), ..part })
    }

    /// Completes what waits for the high watermark of a partition, if it has passed `earlier`.
    fn complete_replicated(
        &mut self,
        now: Clock,
        id: TopicPartition,
        earlier: i64,
        effects: &mut Vec<Effect>,
    ) {
        let high_watermark = self.partition(id).map(|partition| partition.offsets.high_watermark());
        if high_watermark.is_some_and(|high_watermark| high_watermark > earlier) {
            self.complete_acknowledged(now, id, effects);
        }
    }

    pub(in crate::shard) fn on_await_in_sync_changes(
        &mut self,
        reply: ReplyTo<AwaitInSyncChanges>,
        effects: &mut Vec<Effect>,
    ) {
        self.in_sync.is_watched = true;
        if let Some(earlier) = self.in_sync.waiter.replace(reply) {
            effects.push(earlier.with(Vec::new()));
        }
        self.send_in_sync_changes(effects);
    }

    /// Hands all proposals to the server if it waits for them.
    fn send_in_sync_changes(&mut self, effects: &mut Vec<Effect>) {
        if self.in_sync.unsent.is_empty() {
            return;
        }
        let Some(waiter) = self.in_sync.waiter.take() else { return };
        let unsent = std::mem::take(&mut self.in_sync.unsent);
        // Newer metadata may have replaced some of them.
        let changes: Vec<_> = unsent.into_iter().filter_map(|id| self.in_sync_change(id)).collect();
        if changes.is_empty() {
            self.in_sync.waiter = Some(waiter);
        } else {
            effects.push(waiter.with(changes));
        }
    }

    /// The open proposal for a partition.
    fn in_sync_change(&self, id: TopicPartition) -> Option<InSyncChange> {
        let partition = self.partition(id)?;
        let followers = partition.followers()?;
        let own_id = self.settings.node_id;
        let epoch_of = |replica: &NodeId| {
            let own_epoch = || self.image.cluster.broker(own_id).map(|broker| broker.epoch);
            let known = followers.proposed_epoch(*replica);
            (*replica, known.or_else(|| own_epoch().filter(|_| *replica == own_id)).unwrap_or(-1))
        };
        Some(InSyncChange {
            partition: id,
            leader_epoch: partition.leader_epoch,
            partition_epoch: followers.partition_epoch(),
            in_sync: followers.proposed()?.iter().map(epoch_of).collect(),
        })
    }

    pub(in crate::shard) fn on_in_sync_decisions(
        &mut self,
        now: Clock,
        decisions: Vec<InSyncDecision>,
        effects: &mut Vec<Effect>,
    ) {
        for InSyncDecision { partition: id, leader_epoch, partition_epoch, outcome } in decisions {
            let Some(partition) = self.partition_mut(id) else { continue };
            let earlier = partition.offsets.high_watermark();
            let is_current_epoch = partition.leader_epoch == leader_epoch;
            let followers = partition.followers_mut().filter(|followers| {
                is_current_epoch
                    && followers.partition_epoch() == partition_epoch
                    && followers.proposed().is_some()
            });
            // Without a proposal of these epochs, newer metadata have replaced it.
            let Some(followers) = followers else { continue };
            match outcome {
                InSyncOutcome::Committed { partition_epoch, in_sync } => {
                    followers.confirm(in_sync, partition_epoch);
                    tracing::info!(topic = %partition.topic, partition = id.partition,
                        in_sync = ?partition.followers().map(|followers| followers.in_sync().to_vec()),
                        "the in-sync replicas have changed");
                    self.propose_to_add_idle(id);
                }
                InSyncOutcome::Refused => followers.withdraw(),
                InSyncOutcome::Outdated => {}
                InSyncOutcome::Retry => {
                    self.in_sync.unsent.insert(id);
                    continue;
                }
            }
            self.apply_in_sync_replicas(now, id, earlier, effects);
        }
        self.send_in_sync_changes(effects);
    }

    /// The in-sync replicas of a partition, or its configuration, may have changed. If there are not enough of them, appends wait until
    /// there are, or for their timeout: an error now would make producers send records again that are not lost.
    pub(in crate::shard) fn apply_in_sync_replicas(
        &mut self,
        now: Clock,
        id: TopicPartition,
        earlier_high_watermark: i64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(partition) = self.partition_mut(id) else { return };
        partition.advance_high_watermark();
        self.complete_replicated(now, id, earlier_high_watermark, effects);
        self.update_coordinator_replicas(now, id, effects);
    }

    /// Fails the appends of clients to a partition that have waited too long for followers.
    fn fail_expired_appends(&mut self, now: Clock, id: TopicPartition, effects: &mut Vec<Effect>) {
        let Some(partition) = self.partition_mut(id) else { return };
        let is_expired = |waiter: &PendingAppend| match waiter {
            PendingAppend::Produce { acks: Acks::All, deadline, .. } => *deadline <= now.monotonic,
            _ => false,
        };
        if !partition.acks.iter().any(is_expired) {
            return;
        }
        for waiter in partition.acks.release_matching(is_expired) {
            self.complete_append(now, id, waiter, Err(AppendError::TimedOut), effects);
        }
    }

    /// Starts to check the followers of this shard's partitions periodically.
    pub(in crate::shard) fn watch_followers(&mut self, now: Nanos) {
        let interval_ms = (self.settings.replica_lag_ms_max / 2).max(1);
        self.in_sync.next_check.get_or_insert(now.plus_ms(interval_ms));
    }

    /// Finds followers that lag behind and appends that have waited too long for followers.
    pub(in crate::shard) fn check_followers(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        if self.in_sync.next_timeout.is_some_and(|at| at <= now.monotonic) {
            self.time_out_appends(now, effects);
        }
        if self.in_sync.next_check.is_none_or(|at| at > now.monotonic) {
            return;
        }
        self.in_sync.next_check = None;
        if !self.in_sync.is_watched {
            // The metadata may be those of an earlier process, or of another one with the same node id.
            return self.watch_followers(now.monotonic);
        }
        let lag_ms_max = self.settings.replica_lag_ms_max;
        for id in self.partitions_with_followers() {
            let Some(partition) = self.partition_mut(id) else { continue };
            let offsets = partition.offsets;
            let Some(followers) = partition.followers_mut() else { continue };
            if followers.propose_to_remove(offsets.log_end(), now.monotonic, lag_ms_max) {
                let proposed = followers.proposed().unwrap_or_default().to_vec();
                tracing::warn!(topic = %partition.topic, partition = id.partition, in_sync = ?proposed,
                    "followers lag behind: proposing to remove them from the in-sync replicas");
                self.in_sync.unsent.insert(id);
            } else {
                self.propose_to_add_idle(id);
            }
            self.apply_in_sync_replicas(now, id, offsets.high_watermark(), effects);
            self.watch_followers(now.monotonic);
        }
        self.send_in_sync_changes(effects);
    }

    fn partitions_with_followers(&self) -> Vec<TopicPartition> {
        let ids = self.partitions.keys().copied();
        ids.filter(|id| self.partition(*id).is_some_and(|open| open.followers().is_some()))
            .collect()
    }

    fn time_out_appends(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        self.in_sync.next_timeout = None;
        for id in self.partitions_with_followers() {
            self.fail_expired_appends(now, id, effects);
            self.time_out_coordinator_calls(now, id, effects);
            let Some(partition) = self.partition(id) else { continue };
            let commit_timeout_ms = self.settings.commit_timeout_ms(&partition.topic);
            let deadline = |waiter: &PendingAppend| match waiter {
                PendingAppend::Produce { deadline, .. } => *deadline,
                // The next calls of a coordinator may have been made since the last check.
                PendingAppend::Coordinator(_) => now.monotonic.plus_ms(commit_timeout_ms / 2),
                PendingAppend::Controller
                | PendingAppend::Replication(_)
                | PendingAppend::Mirror(_) => Nanos::NEVER,
            };
            // Many appends may expire shortly after each other. They are checked together.
            let soon = now.monotonic.plus_ms(APPEND_TIMEOUT_CHECK_MS);
            let next = partition.acks.iter().map(deadline).min();
            self.in_sync.expect_timeout(next.map_or(Nanos::NEVER, |next| next.max(soon)));
        }
    }

    /// Applies changes of brokers to what is known of them as followers.
    pub(in crate::shard) fn apply_cluster_to_followers(
        &mut self,
        now: Clock,
        effects: &mut Vec<Effect>,
    ) {
        for id in self.partitions_with_followers() {
            let Some(partition) = self.partition(id) else { continue };
            let earlier = partition.offsets.high_watermark();
            let has_restarted = |follower: &Follower| {
                let registered = self.image.cluster.broker(follower.id).map(|broker| broker.epoch);
                follower.broker_epoch.is_some() && follower.broker_epoch < registered
            };
            if partition.followers().is_some_and(|followers| followers.iter().any(has_restarted)) {
                // The new process may have fetched already, without its epoch. It would not name an idle partition again.
                self.log_changes.unconfirmed.push(id);
            }
            self.propose_to_add_idle(id);
            self.apply_in_sync_replicas(now, id, earlier, effects);
        }
        self.complete_all_deletions(effects);
        self.send_in_sync_changes(effects);
    }

    /// Lets the next follower join, after the metadata have ended a proposal.
    pub(super) fn continue_joining(&mut self, id: TopicPartition, effects: &mut Vec<Effect>) {
        self.propose_to_add_idle(id);
        self.send_in_sync_changes(effects);
    }

    /// Proposes to add a follower that has all records, and could not join when it fetched the last one: the metadata did not allow
    /// it, or another proposal was open. It does not name the partition again before the next append.
    fn propose_to_add_idle(&mut self, id: TopicPartition) {
        let image = Arc::clone(&self.image);
        let is_eligible = |follower: &Follower| {
            let epoch = follower.broker_epoch;
            epoch.is_some_and(|epoch| is_eligible(&image, id, follower.id, epoch))
        };
        let Some(partition) = self.partition_mut(id) else { return };
        let offsets = partition.offsets;
        let Some(followers) = partition.followers_mut() else { return };
        followers.update_eligibility(is_eligible);
        if followers.propose_to_add_idle(offsets.log_start(), offsets.log_end()) {
            self.in_sync.unsent.insert(id);
        }
    }
}
