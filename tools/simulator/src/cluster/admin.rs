//! Clients that commit offsets and delete records.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millrace_coordinators::group::partition_for;
use millrace_formats::types::{LeaderEpoch, Offset, TopicId, TopicPartition};
use millrace_protocol::messages::delete_records::{
    DeleteRecordsRequestPartition, DeleteRecordsRequestTopic,
};
use millrace_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestGroupTopic,
};
use millrace_protocol::messages::{DeleteRecordsRequest, OffsetCommitRequest, OffsetFetchRequest};

use super::super::batch::build_batch;
use super::PRODUCER_ID_MIN;
use super::clients::{Clients, Route, Target};

/// The number of partitions of `__consumer_offsets`.
pub const OFFSETS_PARTITIONS: i32 = 2;
/// A request that was delayed does not arrive later than this after the last failure. Milliseconds.
const LATE_MS_MAX: u64 = 1_000;
/// How often a group looks for its last offset.
const FINAL_ATTEMPTS: usize = 200;

/// A group that commits increasing offsets for one partition.
struct Group {
    name: String,
    /// Where its offsets are stored.
    log: TopicPartition,
    topic_id: TopicId,
    route: Route,
    /// The last offset that was acknowledged during each leader epoch of the log.
    acknowledged: BTreeMap<LeaderEpoch, Offset>,
    /// The commits without a response. They may arrive after later ones.
    unanswered: BTreeSet<Offset>,
}

/// A request that commits an offset for a group without members.
pub fn commit_request(group: &str, id: TopicPartition, offset: Offset) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition {
        partition_index: id.partition,
        committed_offset: offset,
        ..Default::default()
    };
    let (topic_id, partitions) = (id.topic_id, vec![partition]);
    let topics = vec![OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() }];
    OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() }
}

/// A request that deletes the records before `offset`.
pub fn deletion_request(topic: &str, id: TopicPartition, offset: Offset) -> DeleteRecordsRequest {
    let partitions = vec![DeleteRecordsRequestPartition { partition_index: id.partition, offset }];
    let topics = vec![DeleteRecordsRequestTopic { name: topic.into(), partitions }];
    DeleteRecordsRequest { topics, timeout_ms: 1_000 }
}

impl Clients {
    /// Commits increasing offsets of one group, and checks that they never go back.
    pub async fn commit_offsets(self: Rc<Self>, number: i32, offsets: TopicId, target: Target) {
        let name = format!("group-{number}");
        let partition = partition_for(&name, OFFSETS_PARTITIONS);
        let mut group = Group {
            name,
            log: TopicPartition { topic_id: offsets, partition },
            topic_id: target.id.topic_id,
            route: Route::default(),
            acknowledged: BTreeMap::new(),
            unanswered: BTreeSet::new(),
        };
        let mut last = 0;
        while !self.is_ending.get() {
            last += 1;
            self.commit_until_stored(&mut group, last).await;
            self.pause(self.context.rng.log_uniform(50)).await;
            while self.check_committed(&mut group, last).await.is_none() {
                group.route.leader = None;
                self.back_off().await;
            }
        }
        self.pause(LATE_MS_MAX).await;
        last += 1;
        self.commit_until_stored(&mut group, last).await;
        for _ in 0..FINAL_ATTEMPTS {
            if self.check_committed(&mut group, last).await == Some(last) {
                return self.running_producers.set(self.running_producers.get() - 1);
            }
            group.route.leader = None;
            self.back_off().await;
        }
        self.context.fail(format!("{} does not find its last committed offset {last}", group.name));
    }

    async fn commit_until_stored(&self, group: &mut Group, offset: Offset) {
        let id = TopicPartition { topic_id: group.topic_id, partition: 0 };
        let request = commit_request(&group.name, id, offset);
        loop {
            if let Some(leader) = self.find_leader(&mut group.route, group.log).await {
                match self.call(&mut group.route, leader, &request).await {
                    Some(response) if response.topics[0].partitions[0].error_code == 0 => break,
                    Some(_) => {}
                    None => drop(group.unanswered.insert(offset)),
                }
            }
            group.route.leader = None;
            self.back_off().await;
        }
        let epoch = self.history.partition(group.log).map(|log| log.leader_epoch);
        group.acknowledged.extend(epoch.map(|epoch| (epoch, offset)));
    }

    /// Fetches the committed offset, which is `last` unless the broker has not learned yet that another one has taken over. Returns
    /// `None` after any error.
    async fn check_committed(&self, group: &mut Group, last: Offset) -> Option<Offset> {
        let (topic_id, partition_indexes) = (group.topic_id, vec![0]);
        let topic =
            OffsetFetchRequestGroupTopic { topic_id, partition_indexes, ..Default::default() };
        let (group_id, topics) = (group.name.as_str().into(), Some(vec![topic]));
        let groups = vec![OffsetFetchRequestGroup { group_id, topics, ..Default::default() }];
        let request = OffsetFetchRequest { groups, require_stable: true, ..Default::default() };
        let leader = self.find_leader(&mut group.route, group.log).await?;
        let machine = self.machines.iter().find(|machine| machine.id == leader)?;
        let known_epoch = machine.known_epoch(group.log).unwrap_or(-1);
        let response = self.call(&mut group.route, leader, &request).await?;
        let result = response.groups.first().filter(|result| result.error_code == 0)?;
        let result = result.topics.first()?.partitions.first().filter(|it| it.error_code == 0)?;
        let found = result.committed_offset;
        let oldest = group.acknowledged.range(..=known_epoch).next_back().map_or(-1, |(_, it)| *it);
        if !(oldest..=last).contains(&found) && !group.unanswered.contains(&found) {
            let (name, log) = (&group.name, group.log);
            self.context.fail(format!(
                "{name} in {log:?} has committed {oldest} to {last}, but finds {found} on broker {leader}"
            ));
        }
        Some(found)
    }

    /// Deletes the records that a consumer has read, from time to time.
    pub async fn delete_records(self: Rc<Self>, target: Target, consumed: Rc<Cell<Offset>>) {
        let mut route = Route::default();
        while !self.is_ending.get() {
            self.pause(self.context.rng.log_uniform(3_000)).await;
            self.delete_before(&mut route, target, consumed.get()).await;
        }
        self.running_producers.set(self.running_producers.get() - 1);
    }

    /// Appends a batch, and deletes everything before its second record. Returns that offset.
    pub async fn delete_within_new_batch(&self, target: Target) -> Option<Offset> {
        let (mut route, id) = (Route::default(), self.context.model.borrow_mut().next_batch_id());
        // The producer makes a repetition harmless. Those of the workload have higher ids.
        let batch = build_batch(id, 3, 100, self.env.wall_ms(), Some((PRODUCER_ID_MIN, 0, 0)));
        self.context.model.borrow_mut().record_sent(id, target.key, 3, batch.clone(), None);
        self.send_until_stored(&mut route, target, id, &batch).await;
        let offset = self.context.model.borrow().offset_of(id)? + 1;
        while self.delete_before(&mut route, target, offset).await.is_none() {
            self.back_off().await;
        }
        Some(offset)
    }

    /// Sends one request to delete records. Returns `None` unless it succeeds.
    async fn delete_before(&self, route: &mut Route, target: Target, offset: Offset) -> Option<()> {
        route.leader = None;
        let leader = self.find_leader(route, target.id).await?;
        let name = self.context.model.borrow().topic(target.key.topic).name.clone();
        self.context.model.borrow_mut().record_log_start_request(target.key, offset);
        let response =
            self.call(route, leader, &deletion_request(&name, target.id, offset)).await?;
        (response.topics[0].partitions[0].error_code == 0).then_some(())
    }
}
