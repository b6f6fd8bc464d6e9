//! Which partitions have changed for followers.
//!
//! A broker may follow thousands of partitions of this shard, of which most are idle. Its fetches read only those that have changed
//! since the previous one.

use std::collections::BTreeMap;

use crate::partition::Partition;
use crate::partition::in_sync::AnnouncedOffsets;
use crate::shard::call::ReplyTo;
use crate::shard::event::Effect;
use crate::shard::{PartitionState, Shard};
use crate::types::{Nanos, NodeId, TopicPartition};

/// Returns the partitions that have changed for a follower. If there are none, it waits until records are appended to one.
#[derive(Debug, Clone, Copy)]
pub struct GetReplicaChanges {
    /// The follower.
    pub follower: NodeId,
    /// The follower knows all earlier changes, see [`ReplicaChanges::seen`].
    pub since: u64,
    /// When to reply even if nothing has changed.
    pub deadline: Nanos,
    /// Whether a new high watermark ends the wait, too.
    pub wants_high_watermarks: bool,
}

/// The reply to [`GetReplicaChanges`].
#[derive(Debug, Default)]
pub struct ReplicaChanges {
    /// Partitions that may have changed.
    pub partitions: Vec<TopicPartition>,
    /// The position from which the next call continues.
    pub seen: u64,
}

/// The latest change of each partition that has followers.
#[derive(Debug, Default)]
pub struct ReplicaChangeLog {
    next: u64,
    latest: BTreeMap<TopicPartition, u64>,
    in_order: BTreeMap<u64, TopicPartition>,
    waiting: Vec<(GetReplicaChanges, ReplyTo<GetReplicaChanges>)>,
    /// When each broker has last fetched from this shard.
    fetched_at: BTreeMap<NodeId, Nanos>,
}

impl ReplicaChangeLog {
    /// Notes that followers have to read a partition again.
    pub(in crate::shard) fn add(&mut self, id: TopicPartition) {
        if let Some(earlier) = self.latest.insert(id, self.next) {
            self.in_order.remove(&earlier);
        }
        self.in_order.insert(self.next, id);
        self.next += 1;
    }

    pub(in crate::shard) fn remove(&mut self, id: TopicPartition) {
        if let Some(earlier) = self.latest.remove(&id) {
            self.in_order.remove(&earlier);
        }
    }

    /// Notes that a broker has fetched, which includes the idle partitions that it follows.
    pub(in crate::shard) fn record_fetch(&mut self, follower: NodeId, now: Nanos) {
        self.fetched_at.insert(follower, now);
    }

    pub(in crate::shard) fn next_deadline(&self) -> Nanos {
        self.waiting.iter().map(|(call, _)| call.deadline).min().unwrap_or(Nanos::NEVER)
    }
}

impl Shard {
    pub(in crate::shard) fn on_get_replica_changes(
        &mut self,
        now: Nanos,
        reply: ReplyTo<GetReplicaChanges>,
        call: GetReplicaChanges,
        effects: &mut Vec<Effect>,
    ) {
        self.replica_changes.record_fetch(call.follower, now);
        let changes = self.changes_for(&call);
        if changes.partitions.is_empty() && call.deadline > now {
            self.replica_changes.waiting.push((call, reply));
        } else {
            effects.push(reply.with(changes));
        }
    }

    fn changes_for(&self, call: &GetReplicaChanges) -> ReplicaChanges {
        let log = &self.replica_changes;
        // A partition without followers has another leader now, which the read will report.
        let concerns = |id: &TopicPartition| {
            let followers = self.partition(*id).and_then(Partition::followers);
            followers.is_none_or(|followers| followers.get(call.follower).is_some())
        };
        let changed = log.in_order.range(call.since..).map(|(_, id)| *id);
        ReplicaChanges { partitions: changed.filter(concerns).collect(), seen: log.next }
    }

    /// Wakes the followers that wait for what was appended. They may read it before it is durable here, so that all replicas
    /// write it at the same time.
    pub(in crate::shard) fn notify_followers(&mut self, effects: &mut Vec<Effect>) {
        if !self.in_sync.has_followers() {
            return;
        }
        for id in self.commits.dirty().collect::<Vec<_>>() {
            self.announce_to_followers(id, effects);
        }
    }

    /// Notes the changes of a partition that its followers have to know. New records wake those that wait.
    pub(in crate::shard) fn announce_to_followers(
        &mut self,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        if !self.in_sync.has_followers() {
            return;
        }
        let Some(PartitionState::Open(partition)) = self.partitions.get_mut(&id) else { return };
        let offsets = AnnouncedOffsets {
            log_start: partition.offsets.log_start(),
            high_watermark: partition.offsets.high_watermark(),
            log_end: partition.offsets.log_end(),
        };
        let Some(followers) = partition.followers_mut() else { return };
        let Some(earlier) = followers.announce(offsets) else { return };
        let has_records = earlier.log_end != offsets.log_end;
        if has_records && earlier.log_end >= 0 {
            let fetched_at = &self.replica_changes.fetched_at;
            followers.refresh_idle(earlier.log_end, |id| fetched_at.get(&id).copied());
        }
        self.replica_changes.add(id);
        let mut waiting = self.replica_changes.waiting.iter();
        if has_records
            || (earlier.high_watermark != offsets.high_watermark
                && waiting.any(|(call, _)| call.wants_high_watermarks))
        {
            self.wake_followers(Nanos::default(), effects);
        }
    }

    /// Answers the followers for which something has changed, or whose time is up.
    pub(in crate::shard) fn wake_followers(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        for (call, reply) in std::mem::take(&mut self.replica_changes.waiting) {
            let changes = self.changes_for(&call);
            if changes.partitions.is_empty() && call.deadline > now {
                self.replica_changes.waiting.push((call, reply));
            } else {
                effects.push(reply.with(changes));
            }
        }
    }
}
