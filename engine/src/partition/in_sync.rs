//! The followers of a partition that this broker leads, and which of them are in sync.
//!
//! Only the controller changes the in-sync replicas. The leader proposes changes (KIP-497), and until it knows the
//! controller's decision, the old and the new set may both be valid. Every replica in one of them holds the high watermark,
//! because any of them could be elected.

use millrace_base::inject_fault;
use millrace_formats::types::{Nanos, NodeId, Offset};

/// The followers of a leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Followers {
    /// The partition epoch of `in_sync`.
    partition_epoch: i32,
    /// The in-sync replicas that the controller has confirmed, including the leader.
    in_sync: Vec<NodeId>,
    /// The in-sync replicas that were proposed, until the controller's decision is known.
    proposed: Option<Vec<NodeId>>,
    followers: Vec<Follower>,
}

/// What a leader knows of a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Follower {
    /// `node.id`.
    pub id: NodeId,
    /// The epoch of the broker when it last fetched. None if it has not fetched in this leader epoch.
    pub broker_epoch: Option<i64>,
    /// `broker_epoch` when the last proposal was made.
    proposed_epoch: Option<i64>,
    /// The end of its log, which is on its disk; -1 if unknown.
    pub log_end: Offset,
    /// The start of its log, or -1 if unknown.
    pub log_start: Offset,
    /// Whether the metadata allow it to become in sync.
    is_eligible: bool,
    /// Whether it has caught up and is about to become in sync. The high watermark waits for it, because under constant load
    /// the follower would never reach it otherwise.
    is_joining: bool,
    /// When it last had all records of the leader.
    caught_up_at: Option<Nanos>,
    /// The end of the log that it had then, until [`Followers::refresh_idle`].
    idle_end: Option<Offset>,
    /// The time of its last fetch, and the end of the leader's log then.
    last_fetch: Option<(Nanos, Offset)>,
    /// Such a time and end that the offset of its last fetch has reached. They count when the records are on its disk.
    received: Option<(Nanos, Offset)>,
    /// The high watermark that it has last read, or -1.
    high_watermark: Offset,
}

/// A fetch of a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerFetch {
    /// The follower.
    pub follower: NodeId,
    /// The epoch of its registration as a broker, or -1.
    pub broker_epoch: i64,
    /// Whether the metadata allow it to become in sync.
    pub is_eligible: bool,
    /// The end of the records that it has received. It may still fail to store them.
    pub offset: Offset,
    /// The end of its log on its disk.
    pub log_end: Offset,
    /// The start of its log, or -1.
    pub log_start: Offset,
    /// The time of the fetch.
    pub now: Nanos,
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: u64,
}

impl Follower {
    /// A follower that has not fetched yet. If it is in sync, it gets time to do so.
    fn new(id: NodeId, is_in_sync: bool, now: Nanos) -> Self {
        Self {
            id,
            broker_epoch: None,
            proposed_epoch: None,
            log_end: -1,
            log_start: -1,
            is_eligible: false,
            is_joining: false,
            caught_up_at: is_in_sync.then_some(now),
            idle_end: None,
            last_fetch: None,
            received: None,
            high_watermark: -1,
        }
    }

    fn record(&mut self, fetch: &FollowerFetch, leader_end: Offset) {
        // Under constant load, it never has more than there was when it fetched before.
        let ends = [Some((fetch.now, leader_end)), self.last_fetch];
        let received = ends.into_iter().flatten().find(|(_, end)| *end <= fetch.offset);
        for (at, end) in std::mem::replace(&mut self.received, received).into_iter().chain(received)
        {
            if end <= fetch.log_end {
                self.caught_up_at = self.caught_up_at.max(Some(at));
            }
        }
        if fetch.log_end >= leader_end {
            self.idle_end = Some(leader_end);
        }
        self.last_fetch = Some((fetch.now, leader_end));
        self.broker_epoch = Some(fetch.broker_epoch);
        self.is_eligible = fetch.is_eligible;
        self.log_end = fetch.log_end;
        self.log_start = fetch.log_start;
    }

    /// Whether it had the whole log until that grew to `leader_end`.
    #[must_use]
    pub fn was_idle(&self, leader_end: Offset) -> bool {
        self.idle_end == Some(self.log_end) && self.log_end < leader_end
    }

    fn is_caught_up(&self, leader_end: Offset, now: Nanos, lag_ms_max: u64) -> bool {
        let is_recent = |at| now.ms_since(at) <= lag_ms_max;
        self.log_end >= leader_end || self.caught_up_at.is_some_and(is_recent)
    }
}

impl Followers {
    /// The followers among `replicas`, none of which has fetched yet.
    #[must_use]
    pub fn new(
        leader: NodeId,
        replicas: &[NodeId],
        in_sync: &[NodeId],
        partition_epoch: i32,
        now: Nanos,
    ) -> Self {
        let followers = replicas.iter().filter(|replica| **replica != leader);
        let follower = |id: &NodeId| Follower::new(*id, in_sync.contains(id), now);
        Self {
            partition_epoch,
            in_sync: in_sync.to_vec(),
            proposed: None,
            followers: followers.map(follower).collect(),
        }
    }

    /// Applies newer metadata of the same leader epoch.
    pub fn update(&mut self, newer: Self) {
        if newer.partition_epoch < self.partition_epoch {
            return;
        }
        // The answer to a proposal may arrive before its metadata. It has the new in-sync replicas, but not the replicas.
        if newer.partition_epoch > self.partition_epoch {
            self.partition_epoch = newer.partition_epoch;
            self.in_sync = newer.in_sync;
            self.proposed = None;
        }
        let known = std::mem::take(&mut self.followers);
        let keep =
            |new: Follower| known.iter().find(|old| old.id == new.id).copied().unwrap_or(new);
        self.followers = newer.followers.into_iter().map(keep).collect();
    }

    /// A follower reads this high watermark. Returns whether it is new to it.
    pub fn tell_high_watermark(&mut self, id: NodeId, offset: Offset) -> bool {
        let follower = self.followers.iter_mut().find(|follower| follower.id == id);
        follower.is_some_and(|known| std::mem::replace(&mut known.high_watermark, offset) < offset)
    }

    /// The partition epoch of the in-sync replicas.
    #[must_use]
    pub fn partition_epoch(&self) -> i32 {
        self.partition_epoch
    }

    /// The in-sync replicas that the controller has confirmed, including the leader.
    #[must_use]
    pub fn in_sync(&self) -> &[NodeId] {
        &self.in_sync
    }

    /// The proposed in-sync replicas, if the controller's decision is not known yet.
    #[must_use]
    pub fn proposed(&self) -> Option<&[NodeId]> {
        self.proposed.as_deref()
    }

    /// The broker epoch with which the open proposal names a follower, if it is known. A proposal that is sent again has to name the
    /// same one: a follower that has restarted since may have lost the records for which it was proposed (KIP-903).
    #[must_use]
    pub fn proposed_epoch(&self, id: NodeId) -> Option<i64> {
        let follower = self.get(id)?;
        if inject_fault!(RetryWithNewBrokerEpoch) {
            return follower.broker_epoch;
        }
        follower.proposed_epoch
    }

    fn propose(&mut self, in_sync: Vec<NodeId>) {
        self.proposed = Some(in_sync);
        for follower in &mut self.followers {
            follower.proposed_epoch = follower.broker_epoch;
        }
    }

    /// All followers.
    pub fn iter(&self) -> impl Iterator<Item = &Follower> {
        self.followers.iter()
    }

    /// The follower on this broker.
    #[must_use]
    pub fn get(&self, id: NodeId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.id == id)
    }

    /// Whether at least `min_in_sync` replicas are in sync, or all of them if there are fewer.
    #[must_use]
    pub fn has_enough_in_sync(&self, min_in_sync: usize) -> bool {
        self.in_sync.len() >= min_in_sync.min(self.followers.len() + 1)
    }

    /// The end of the records that no election can lose, given the end of the leader's own durable log. None while fewer than
    /// `min_in_sync` replicas are in sync: then the high watermark stays where it is (KIP-966).
    #[must_use]
    pub fn high_watermark(&self, durable: Offset, min_in_sync: usize) -> Option<Offset> {
        let required = self.followers.iter().filter(|follower| self.is_required(follower));
        let ends = required.map(|follower| follower.log_end);
        self.has_enough_in_sync(min_in_sync).then(|| ends.fold(durable, Offset::min))
    }

    /// Whether the high watermark waits for this follower.
    fn is_required(&self, follower: &Follower) -> bool {
        let is_proposed = |proposed: &Vec<NodeId>| proposed.contains(&follower.id);
        if inject_fault!(AdvanceHighWatermarkEarly) {
            return false;
        }
        if inject_fault!(AssumeInSyncChange) && self.proposed.is_some() {
            return self.proposed.as_ref().is_some_and(is_proposed);
        }
        self.in_sync.contains(&follower.id)
            || self.proposed.as_ref().is_some_and(is_proposed)
            || follower.is_joining
    }

    /// Notes the progress of a follower. `leader_end` is the end of the leader's log. Returns false if the broker has no replica.
    pub fn record_fetch(&mut self, fetch: &FollowerFetch, leader_end: Offset) -> bool {
        let follower = self.followers.iter_mut().find(|follower| follower.id == fetch.follower);
        let Some(follower) = follower else { return false };
        follower.record(fetch, leader_end);
        follower.is_joining =
            follower.is_eligible && follower.is_caught_up(leader_end, fetch.now, fetch.lag_ms_max);
        true
    }

    /// Notes whether the metadata allow each follower to become in sync.
    pub fn update_eligibility(&mut self, is_eligible: impl Fn(&Follower) -> bool) {
        for follower in &mut self.followers {
            follower.is_eligible = is_eligible(follower);
            follower.is_joining &= follower.is_eligible;
        }
    }

    /// Notes that followers which had the whole log until it grew to `leader_end` have had all of it when they last fetched anything
    /// from this broker. Their fetches do not name idle partitions.
    pub fn refresh_idle(
        &mut self,
        leader_end: Offset,
        fetched_at: impl Fn(NodeId) -> Option<Nanos>,
    ) {
        for follower in self.followers.iter_mut().filter(|follower| follower.was_idle(leader_end)) {
            follower.idle_end = None;
            follower.caught_up_at = follower.caught_up_at.max(fetched_at(follower.id));
        }
    }

    /// Proposes to add a follower that has the whole log, and became eligible after it had fetched the end. Returns whether there is
    /// a new proposal.
    pub fn propose_to_add_idle(&mut self, leader_start: Offset, leader_end: Offset) -> bool {
        let idle = self.followers.iter().filter(|follower| follower.log_end >= leader_end);
        let ids: Vec<_> = idle.map(|follower| follower.id).collect();
        ids.into_iter().any(|id| self.propose_to_add(id, leader_start, leader_end))
    }

    /// Proposes to add a follower that has the records before `committed`, and none before `leader_start`, which it would serve
    /// again as a leader. Returns whether there is a new proposal.
    pub fn propose_to_add(&mut self, id: NodeId, leader_start: Offset, committed: Offset) -> bool {
        let is_ready = |follower: &Follower| {
            let has_deleted_records =
                (0..leader_start).contains(&follower.log_start) && !inject_fault!(MissLogStart);
            follower.is_eligible && follower.log_end >= committed && !has_deleted_records
        };
        if self.proposed.is_some()
            || self.in_sync.contains(&id)
            || !self.get(id).is_some_and(is_ready)
        {
            return false;
        }
        self.propose(self.in_sync.iter().copied().chain([id]).collect());
        true
    }

    /// Proposes to remove the followers that lag behind. Returns whether there is a new proposal.
    pub fn propose_to_remove(&mut self, leader_end: Offset, now: Nanos, lag_ms_max: u64) -> bool {
        let mut lagging = Vec::new();
        for follower in &mut self.followers {
            if !follower.is_caught_up(leader_end, now, lag_ms_max) {
                follower.is_joining = false;
                lagging.push(follower.id);
            }
        }
        if self.proposed.is_some()
            || !lagging.iter().any(|id| self.in_sync.contains(id))
            || inject_fault!(KeepLaggingInSync)
        {
            return false;
        }
        let is_kept = |id: &NodeId| !lagging.contains(id);
        self.propose(self.in_sync.iter().copied().filter(is_kept).collect());
        true
    }

    /// The controller has accepted the proposal.
    pub fn confirm(&mut self, in_sync: Vec<NodeId>, partition_epoch: i32) {
        self.in_sync = in_sync;
        self.partition_epoch = partition_epoch;
        self.proposed = None;
    }

    /// The controller has not applied the proposal, and never will.
    pub fn withdraw(&mut self) {
        self.proposed = None;
    }
}
