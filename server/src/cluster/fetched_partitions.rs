//! The partitions that a replica fetcher copies, and how they differ from its session on the leader.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::shard::call::ReplicaPosition;
use millrace_formats::types::{LeaderEpoch, Nanos, TopicPartition};

/// What a fetcher knows of one partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartitionFetch {
    pub(super) position: ReplicaPosition,
    /// Whether the leader's session contains the partition.
    pub(super) is_in_session: bool,
    /// Failures since the last success.
    pub(super) failures: u32,
    /// Set while the partition is not fetched: because of a failure, or while the shard changes its log.
    pub(super) paused_until: Option<Nanos>,
}

/// The partitions of a fetcher, and how they differ from the session on the leader.
#[derive(Debug, Default)]
pub(super) struct FetchedPartitions {
    pub(super) by_id: BTreeMap<TopicPartition, PartitionFetch>,
    /// Partitions that the next request has to mention.
    pub(super) changed: BTreeSet<TopicPartition>,
    /// Partitions that the next request has to remove from the session.
    pub(super) forgotten: BTreeSet<TopicPartition>,
    /// When to fetch paused partitions again.
    pub(super) retries: BTreeSet<(Nanos, TopicPartition)>,
    /// The lookup at the leader that each partition is paused for. Anything else that happens to the partition cancels it.
    lookups: BTreeMap<TopicPartition, u64>,
    last_lookup: u64,
}

impl FetchedPartitions {
    /// Fetches a partition from a position on, unless a newer leader is known.
    pub(super) fn resume(&mut self, id: TopicPartition, position: ReplicaPosition) {
        let Some(fetch) = self.by_id.get_mut(&id) else { return };
        if position.leader_epoch < fetch.position.leader_epoch {
            return;
        }
        self.lookups.remove(&id);
        if let Some(at) = fetch.paused_until.take() {
            self.retries.remove(&(at, id));
        } else if fetch.position == position && fetch.is_in_session {
            return;
        }
        fetch.position = position;
        self.changed.insert(id);
        self.forgotten.remove(&id);
    }

    /// Stops fetching a partition until a time, or until it is resumed.
    pub(super) fn pause(&mut self, id: TopicPartition, until: Nanos) {
        let Some(fetch) = self.by_id.get_mut(&id) else { return };
        self.lookups.remove(&id);
        if let Some(at) = fetch.paused_until.replace(until) {
            self.retries.remove(&(at, id));
        }
        if until != Nanos::NEVER {
            self.retries.insert((until, id));
        }
        self.changed.remove(&id);
        if std::mem::take(&mut fetch.is_in_session) {
            self.forgotten.insert(id);
        }
    }

    /// Stops fetching a partition while its leader is asked for offsets. Returns the number of this lookup.
    pub(super) fn begin_lookup(&mut self, id: TopicPartition) -> u64 {
        self.pause(id, Nanos::NEVER);
        self.last_lookup += 1;
        self.lookups.insert(id, self.last_lookup);
        self.last_lookup
    }

    /// Whether the partition still waits for the result of this lookup.
    pub(super) fn awaits_lookup(&self, id: TopicPartition, lookup: u64) -> bool {
        self.lookups.get(&id) == Some(&lookup)
    }

    /// Stops fetching a partition in leader epoch `epoch`, because the shard has a newer one. It may have reported that already.
    pub(super) fn end_epoch(&mut self, id: TopicPartition, epoch: LeaderEpoch) {
        if self.by_id.get(&id).is_some_and(|fetch| fetch.position.leader_epoch == epoch) {
            self.pause(id, Nanos::NEVER);
        }
    }

    pub(super) fn remove(&mut self, id: TopicPartition) {
        self.pause(id, Nanos::NEVER);
        self.by_id.remove(&id);
    }

    /// Removes and returns the paused partitions that are due, with their leader epochs.
    pub(super) fn take_due(&mut self, now: Nanos) -> Vec<(TopicPartition, LeaderEpoch)> {
        let mut due = Vec::new();
        while let Some(&(at, id)) = self.retries.first()
            && at <= now
        {
            self.retries.pop_first();
            if let Some(fetch) = self.by_id.get_mut(&id) {
                fetch.paused_until = Some(Nanos::NEVER);
                due.push((id, fetch.position.leader_epoch));
            }
        }
        due
    }

    /// The leader has no session, or another one.
    pub(super) fn forget_session(&mut self) {
        self.forgotten.clear();
        for (id, fetch) in &mut self.by_id {
            fetch.is_in_session = false;
            if fetch.paused_until.is_none() {
                self.changed.insert(*id);
            }
        }
    }

    pub(super) fn has_paused(&self) -> bool {
        self.by_id.values().any(|fetch| fetch.paused_until.is_some())
    }

    pub(super) fn is_idle(&self) -> bool {
        self.by_id.values().all(|fetch| fetch.paused_until.is_some())
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::{Offset, Uuid};

    use super::*;

    const fn id(partition: i32) -> TopicPartition {
        TopicPartition { topic_id: Uuid(1), partition }
    }

    const fn position(offset: Offset) -> ReplicaPosition {
        ReplicaPosition { leader_epoch: 1, offset, last_epoch: 1, log_start_offset: 0 }
    }

    /// Two partitions that are in the session.
    fn partitions() -> FetchedPartitions {
        let mut partitions = FetchedPartitions::default();
        for partition in 0..2 {
            let fetch = PartitionFetch {
                position: position(5),
                is_in_session: true,
                failures: 0,
                paused_until: None,
            };
            partitions.by_id.insert(id(partition), fetch);
        }
        partitions
    }

    #[test]
    fn requests_name_only_partitions_that_have_changed() {
        let mut partitions = partitions();
        partitions.resume(id(0), position(5));
        assert!(partitions.changed.is_empty());
        partitions.resume(id(0), position(6));
        assert_eq!(partitions.changed, BTreeSet::from([id(0)]));
        partitions.forget_session();
        assert_eq!(partitions.changed, BTreeSet::from([id(0), id(1)]));
    }

    #[test]
    fn paused_partitions_leave_the_session_until_they_are_due() {
        let mut partitions = partitions();
        partitions.pause(id(0), Nanos(10));
        partitions.pause(id(1), Nanos::NEVER);
        assert!(partitions.is_idle());
        assert_eq!(partitions.forgotten, BTreeSet::from([id(0), id(1)]));
        assert_eq!(partitions.take_due(Nanos(9)), []);
        assert_eq!(partitions.take_due(Nanos(10)), [(id(0), 1)]);
        assert_eq!(partitions.take_due(Nanos(10)), [], "the shard is asked for the position once");
        partitions.resume(id(0), position(5));
        assert_eq!(partitions.changed, BTreeSet::from([id(0)]));
        assert_eq!(partitions.forgotten, BTreeSet::from([id(1)]));
        partitions.remove(id(0));
        assert!(partitions.changed.is_empty() && partitions.retries.is_empty());
    }

    #[test]
    fn a_lookup_is_cancelled_when_its_partition_is_fetched_again_or_removed() {
        let mut partitions = partitions();
        let [first, other] = [0, 1].map(|index| partitions.begin_lookup(id(index)));
        assert!(partitions.is_idle() && partitions.awaits_lookup(id(0), first));
        partitions.resume(id(0), ReplicaPosition { leader_epoch: 2, ..position(5) });
        assert!(!partitions.awaits_lookup(id(0), first));
        let second = partitions.begin_lookup(id(0));
        assert!(!partitions.awaits_lookup(id(0), first) && partitions.awaits_lookup(id(0), second));
        partitions.remove(id(1));
        assert!(!partitions.awaits_lookup(id(1), other));
    }

    #[test]
    fn results_of_an_earlier_leader_epoch_do_not_stop_the_next_one() {
        let mut partitions = partitions();
        let next = ReplicaPosition { leader_epoch: 2, ..position(4) };
        partitions.resume(id(0), next);
        partitions.end_epoch(id(0), 1);
        partitions.resume(id(0), position(6));
        let fetch = partitions.by_id[&id(0)];
        assert_eq!((fetch.position, fetch.paused_until), (next, None));
        partitions.end_epoch(id(0), 2);
        assert_eq!(partitions.by_id[&id(0)].paused_until, Some(Nanos::NEVER));
    }
}
