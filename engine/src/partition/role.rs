//! The role of this broker's replica of a partition.
//!
//! Every in-sync replica has the records before the high watermark on disk. If the leader has the only replica, the high
//! watermark is the end of its own durable log.

use millrace_base::inject_fault;
use millrace_formats::types::{LeaderEpoch, Nanos, NodeId, Offset};

use super::Partition;
use super::in_sync::{FollowerFetch, Followers};

/// What this broker does for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// It takes appends and serves consumers. There are no followers if it has the only replica.
    Leader(Option<Box<Followers>>),
    /// It copies the log of the leader.
    Follower,
}

/// The replicas of a partition, according to the metadata.
#[derive(Debug, Clone, Copy)]
pub struct Leadership<'a> {
    /// The leader.
    pub leader: NodeId,
    /// Incremented by each election.
    pub leader_epoch: LeaderEpoch,
    /// Incremented by each change of the partition.
    pub partition_epoch: i32,
    /// The brokers with a replica.
    pub replicas: &'a [NodeId],
    /// The in-sync replicas.
    pub in_sync: &'a [NodeId],
}

/// What new leadership means for this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleChange {
    /// Its role and epoch are what they were.
    None,
    /// It was the leader and still is, in a new epoch.
    NewEpoch,
    /// It was a follower and is the leader now.
    BecameLeader,
    /// It was the leader and is a follower now. Appends that wait for an acknowledgement will not get one.
    BecameFollower,
}

impl<W> Partition<W> {
    /// Whether this broker leads the partition.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// The followers, if this broker leads the partition and there are others.
    #[must_use]
    pub fn followers(&self) -> Option<&Followers> {
        match &self.role {
            Role::Leader(followers) => followers.as_deref(),
            Role::Follower => None,
        }
    }

    /// The followers, to be changed. [`Partition::advance_high_watermark`] has to be called afterwards.
    pub fn followers_mut(&mut self) -> Option<&mut Followers> {
        match &mut self.role {
            Role::Leader(followers) => followers.as_deref_mut(),
            Role::Follower => None,
        }
    }

    /// Applies what the metadata have for this partition. `node_id` is this broker. An epoch that is older than the known one
    /// changes nothing.
    pub fn apply_leadership(
        &mut self,
        node_id: NodeId,
        now: Nanos,
        leadership: &Leadership<'_>,
    ) -> RoleChange {
        let Leadership { leader, leader_epoch: epoch, partition_epoch, replicas, in_sync } =
            *leadership;
        if epoch < self.leader_epoch {
            return RoleChange::None;
        }
        let is_new_epoch = epoch > self.leader_epoch;
        let was_leader = self.is_leader();
        self.leader_epoch = epoch;
        if leader != node_id {
            if was_leader || is_new_epoch {
                self.follow();
            }
            return if was_leader { RoleChange::BecameFollower } else { RoleChange::None };
        }
        if is_new_epoch {
            self.epochs.assign(epoch, self.offsets.log_end());
        }
        let has_followers = replicas.iter().any(|replica| *replica != node_id);
        let newer = has_followers
            .then(|| Box::new(Followers::new(node_id, replicas, in_sync, partition_epoch, now)));
        match (&mut self.role, newer) {
            // What is known of followers is outdated in a new epoch: another broker may have led in between.
            (Role::Leader(Some(known)), Some(newer)) if !is_new_epoch => known.update(*newer),
            (role, newer) => *role = Role::Leader(newer),
        }
        self.advance_high_watermark();
        match (was_leader, is_new_epoch) {
            (false, _) => RoleChange::BecameLeader,
            (true, true) => RoleChange::NewEpoch,
            (true, false) => RoleChange::None,
        }
    }

    /// Notes how far a follower has copied the log. Returns false if it has no replica of this partition.
    pub fn record_follower_fetch(&mut self, fetch: &FollowerFetch) -> bool {
        let leader_end = self.offsets.log_end();
        let followers = self.followers_mut();
        let is_known = followers.is_some_and(|known| known.record_fetch(fetch, leader_end));
        if is_known {
            self.advance_high_watermark();
        }
        is_known
    }

    /// Whether enough replicas are in sync for appends that all of them have to acknowledge.
    #[must_use]
    pub fn has_enough_in_sync(&self) -> bool {
        let followers = self.followers();
        followers.is_none_or(|followers| followers.has_enough_in_sync(self.min_in_sync()))
    }

    /// `min.insync.replicas`.
    #[must_use]
    pub fn min_in_sync(&self) -> usize {
        usize::try_from(self.config.min_insync_replicas).unwrap_or_default()
    }

    /// The first offset that a new in-sync replica has to have reached. Before the start of the current leader epoch there may
    /// be records that are committed, although the leader does not know it yet.
    #[must_use]
    pub fn join_offset(&self) -> Offset {
        let epoch_start = self.epochs.latest().filter(|start| start.epoch == self.leader_epoch);
        let high_watermark = self.offsets.high_watermark();
        if inject_fault!(JoinInSyncEarly) {
            return 0;
        }
        epoch_start.map_or(high_watermark, |start| start.start_offset.max(high_watermark))
    }

    /// Whether the high watermark has reached the start of the current leader epoch. Before that, committed records may be missing
    /// below it, so offsets could appear to move back (KIP-207).
    #[must_use]
    pub fn knows_high_watermark(&self) -> bool {
        self.join_offset() <= self.offsets.high_watermark()
    }

    /// Notes that every record before `end` is on this broker's disk.
    pub fn advance_durable(&mut self, end: Offset) {
        self.offsets.advance_durable(end);
        self.advance_high_watermark();
    }

    /// Advances the high watermark as far as the followers of a leader allow, or as a follower has heard of it.
    pub fn advance_high_watermark(&mut self) {
        let durable = self.offsets.durable();
        let high_watermark = match &self.role {
            Role::Leader(None) => Some(durable),
            Role::Leader(Some(followers)) => followers.high_watermark(durable, self.min_in_sync()),
            Role::Follower => Some(self.leader_high_watermark.min(durable)),
        };
        let Some(high_watermark) = high_watermark else { return };
        let high_watermark = high_watermark.max(self.offsets.high_watermark());
        self.producers.advance(high_watermark);
        let unstable = self.producers.first_unstable_offset();
        self.offsets.advance_high_watermark(high_watermark, unstable);
    }
}

#[cfg(test)]
mod tests {
    use millrace_metadata::topic_config::TopicConfig;

    use super::*;
    use crate::partition::epochs::EpochStart;
    use crate::partition::test_partition::{TestPartition, append};

    /// A partition that broker 1 leads in epoch 0, and its log of two records that are not durable.
    fn partition() -> TestPartition {
        let mut partition = crate::partition::test_partition::partition(TopicConfig::default());
        for _ in 0..2 {
            append(&mut partition, 1_000, 1_000);
        }
        partition
    }

    fn apply(
        partition: &mut TestPartition,
        leader: NodeId,
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
        in_sync: &[NodeId],
    ) -> RoleChange {
        let replicas = &[1, 2, 3];
        let leadership = Leadership { leader, leader_epoch, partition_epoch, replicas, in_sync };
        partition.apply_leadership(1, Nanos(5), &leadership)
    }

    fn fetch(partition: &mut TestPartition, follower: NodeId, log_end: Offset) -> bool {
        partition.record_follower_fetch(&FollowerFetch {
            follower,
            broker_epoch: 7,
            is_eligible: false,
            offset: log_end,
            log_end,
            log_start: 0,
            now: Nanos(6),
            lag_ms_max: 1_000,
        })
    }

    #[test]
    fn the_slowest_in_sync_follower_holds_the_high_watermark() {
        let mut partition = partition();
        assert_eq!(apply(&mut partition, 1, 0, 0, &[1, 2, 3]), RoleChange::None);
        partition.acks.wait_for_all(2, "all");
        partition.acks.wait_for_leader(2, "leader");
        partition.advance_durable(2);
        assert_eq!(partition.acks.release(&partition.offsets), Some("leader"));
        assert!(fetch(&mut partition, 2, 2));
        assert_eq!(partition.offsets.high_watermark(), 0, "nothing is known of broker 3");
        assert!(fetch(&mut partition, 3, 1));
        assert!(!fetch(&mut partition, 4, 0), "it has no replica");
        assert_eq!(partition.offsets.high_watermark(), 1);
        assert_eq!(partition.acks.release(&partition.offsets), None);
        // Broker 3 is too slow and leaves the set; broker 2 keeps its progress.
        assert_eq!(apply(&mut partition, 1, 0, 1, &[1, 2]), RoleChange::None);
        assert_eq!(partition.acks.release(&partition.offsets), Some("all"));
    }

    #[test]
    fn older_metadata_do_not_change_the_in_sync_replicas() {
        let mut partition = partition();
        apply(&mut partition, 1, 0, 3, &[1, 2, 3]);
        partition.advance_durable(2);
        apply(&mut partition, 1, 0, 2, &[1]);
        assert_eq!(partition.offsets.high_watermark(), 0);
        apply(&mut partition, 1, 0, 4, &[1]);
        assert_eq!(partition.offsets.high_watermark(), 2);
    }

    #[test]
    fn followers_have_to_fetch_again_in_a_new_epoch() {
        let mut partition = partition();
        apply(&mut partition, 1, 0, 0, &[1, 2]);
        assert!(fetch(&mut partition, 2, 2));
        // Broker 2 may have led in between, and truncated its log.
        apply(&mut partition, 1, 2, 2, &[1, 2]);
        partition.advance_durable(2);
        assert_eq!(partition.offsets.high_watermark(), 0);
        assert!(fetch(&mut partition, 2, 2));
        assert_eq!(partition.offsets.high_watermark(), 2);
    }

    #[test]
    fn a_new_epoch_is_not_a_new_leader() {
        let mut partition = partition();
        partition.advance_durable(2);
        assert_eq!(apply(&mut partition, 1, 1, 1, &[1, 2]), RoleChange::NewEpoch);
        assert_eq!(apply(&mut partition, 1, 1, 1, &[1, 2]), RoleChange::None);
        assert_eq!(partition.epochs.latest(), Some(EpochStart { epoch: 1, start_offset: 2 }));
        assert_eq!(apply(&mut partition, 2, 2, 2, &[1, 2]), RoleChange::BecameFollower);
        assert!(!partition.is_leader());
        assert_eq!(apply(&mut partition, 2, 3, 3, &[1, 2]), RoleChange::None);
        assert_eq!(apply(&mut partition, 1, 1, 1, &[1]), RoleChange::None, "an old epoch");
        let first = EpochStart { epoch: 0, start_offset: 0 };
        assert_eq!(partition.epochs.latest(), Some(first), "nothing was written in epoch 1");
        assert_eq!(apply(&mut partition, 1, 4, 4, &[1, 2]), RoleChange::BecameLeader);
        assert_eq!(partition.epochs.latest(), Some(EpochStart { epoch: 4, start_offset: 2 }));
    }
}
