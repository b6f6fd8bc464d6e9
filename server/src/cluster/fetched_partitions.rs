//! The partitions that a replica fetcher or a mirror copies, and how they differ from its session on the leader.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::shard::call::ReplicaPosition;
use millrace_formats::codec::Str;
use millrace_formats::types::{LeaderEpoch, Nanos, TopicId, TopicPartition};
use millrace_io::Env;

use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch::{
    FetchRequestForgottenTopic, FetchRequestPartition, FetchRequestTopic,
};
use crate::protocol::messages::{FetchRequest, FetchResponse};

/// The state of an incremental fetch session.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Session {
    pub(crate) id: i32,
    pub(crate) epoch: i32,
}

impl Session {
    /// The session of the next request. Without one, every request has to name all partitions.
    pub(crate) fn after(self, response: &FetchResponse) -> Result<Self, String> {
        match (ErrorCode::from_code(response.error_code), response.session_id) {
            (Some(ErrorCode::None), 0) => Ok(Self::default()),
            (Some(ErrorCode::None), id) if id == self.id => {
                Ok(Self { id, epoch: self.epoch.checked_add(1).unwrap_or(1) })
            }
            (Some(ErrorCode::None), id) => Ok(Self { id, epoch: 1 }),
            (
                Some(
                    ErrorCode::FetchSessionIdNotFound
                    | ErrorCode::InvalidFetchSessionEpoch
                    | ErrorCode::FetchSessionTopicIdError,
                ),
                _,
            ) if self.id != 0 => Ok(Self::default()),
            (code, _) => {
                Err(format!("Fetch failed: {}", code.map_or("unknown error", ErrorCode::name)))
            }
        }
    }
}

/// What a fetcher knows of one partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PartitionFetch {
    pub(crate) position: ReplicaPosition,
    /// Whether the leader's session contains the partition.
    pub(crate) is_in_session: bool,
    /// Failures since the last success.
    pub(crate) failures: u32,
    /// Set while the partition is not fetched: because of a failure, or while the shard changes its log.
    pub(crate) paused_until: Option<Nanos>,
}

/// The partitions of a fetcher, and how they differ from the session on the leader.
#[derive(Debug, Default)]
pub(crate) struct FetchedPartitions {
    pub(crate) by_id: BTreeMap<TopicPartition, PartitionFetch>,
    /// Partitions that the next request has to mention.
    pub(crate) changed: BTreeSet<TopicPartition>,
    /// Partitions that the next request has to remove from the session.
    pub(crate) forgotten: BTreeSet<TopicPartition>,
    /// When to fetch paused partitions again.
    pub(crate) retries: BTreeSet<(Nanos, TopicPartition)>,
    /// The lookup at the leader that each partition is paused for. Anything else that happens to the partition cancels it.
    lookups: BTreeMap<TopicPartition, u64>,
    last_lookup: u64,
}

impl FetchedPartitions {
    /// Adds a partition that is not fetched until it is resumed.
    pub(crate) fn add(&mut self, id: TopicPartition, position: ReplicaPosition) {
        let new = PartitionFetch {
            position,
            is_in_session: false,
            failures: 0,
            paused_until: Some(Nanos::NEVER),
        };
        self.by_id.entry(id).or_insert(new).failures = 0;
    }

    /// The next request of a session, with the partitions that have changed. `topic` returns the name and the id that the leader knows.
    pub(crate) fn take_changes(
        &mut self,
        session: Session,
        env: &Env,
        topic: impl Fn(TopicPartition) -> (Str, TopicId),
        partition: impl Fn(TopicPartition, ReplicaPosition) -> FetchRequestPartition,
    ) -> FetchRequest {
        let mut changed = Vec::from_iter(std::mem::take(&mut self.changed));
        if session.id == 0 {
            // Only in a session does the leader rotate the partitions. The first ones could fill every response.
            let first = env.random() as usize % changed.len().max(1);
            changed.rotate_left(first);
        }
        changed.retain(|id| self.by_id.get_mut(id).map(|it| it.is_in_session = true).is_some());
        let forgotten = Vec::from_iter(
            std::mem::take(&mut self.forgotten).into_iter().filter(|_| session.epoch > 0),
        );
        let is_same_topic = |a: &TopicPartition, b: &TopicPartition| a.topic_id == b.topic_id;
        let topics = changed.chunk_by(is_same_topic).map(|ids| {
            let (topic, topic_id) = topic(ids[0]);
            let partitions = ids.iter().map(|id| partition(*id, self.by_id[id].position));
            FetchRequestTopic { topic, topic_id, partitions: partitions.collect() }
        });
        let forgotten = forgotten.chunk_by(is_same_topic).map(|ids| {
            let (topic, topic_id) = topic(ids[0]);
            FetchRequestForgottenTopic {
                topic,
                topic_id,
                partitions: ids.iter().map(|id| id.partition).collect(),
            }
        });
        FetchRequest {
            session_id: session.id,
            session_epoch: session.epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            ..FetchRequest::default()
        }
    }

    /// Fetches a partition from a position on, unless a newer leader is known.
    pub(crate) fn resume(&mut self, id: TopicPartition, position: ReplicaPosition) {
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
    pub(crate) fn pause(&mut self, id: TopicPartition, until: Nanos) {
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
    pub(crate) fn begin_lookup(&mut self, id: TopicPartition) -> u64 {
        self.pause(id, Nanos::NEVER);
        self.last_lookup += 1;
        self.lookups.insert(id, self.last_lookup);
        self.last_lookup
    }

    /// Whether the partition still waits for the result of this lookup.
    pub(crate) fn awaits_lookup(&self, id: TopicPartition, lookup: u64) -> bool {
        self.lookups.get(&id) == Some(&lookup)
    }

    /// Stops fetching a partition in leader epoch `epoch`, because the shard has a newer one. It may have reported that already.
    pub(crate) fn end_epoch(&mut self, id: TopicPartition, epoch: LeaderEpoch, until: Nanos) {
        if self.by_id.get(&id).is_some_and(|fetch| fetch.position.leader_epoch == epoch) {
            self.pause(id, until);
        }
    }

    pub(crate) fn remove(&mut self, id: TopicPartition) {
        self.pause(id, Nanos::NEVER);
        self.by_id.remove(&id);
    }

    /// Removes and returns the paused partitions that are due, with their leader epochs.
    pub(crate) fn take_due(&mut self, now: Nanos) -> Vec<(TopicPartition, LeaderEpoch)> {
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
    pub(crate) fn forget_session(&mut self) {
        self.forgotten.clear();
        for (id, fetch) in &mut self.by_id {
            fetch.is_in_session = false;
            if fetch.paused_until.is_none() {
                self.changed.insert(*id);
            }
        }
    }

    pub(crate) fn has_paused(&self) -> bool {
        self.by_id.values().any(|fetch| fetch.paused_until.is_some())
    }

    pub(crate) fn is_idle(&self) -> bool {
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
        partitions.end_epoch(id(0), 1, Nanos::NEVER);
        partitions.resume(id(0), position(6));
        let fetch = partitions.by_id[&id(0)];
        assert_eq!((fetch.position, fetch.paused_until), (next, None));
        partitions.end_epoch(id(0), 2, Nanos::NEVER);
        assert_eq!(partitions.by_id[&id(0)].paused_until, Some(Nanos::NEVER));
    }
}
