//! A host with topics, and models of clients.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use millrace_formats::codec::Message;
use millrace_formats::types::{TopicId, Uuid};
use millrace_metadata::MetadataImage;
use millrace_metadata::image::Provenance;
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::record::{self, MetadataRecord};

use crate::coordinator::Coordinator;
use crate::group::assignor::Assignment;
use crate::group::call::*;
use crate::group::consumer::call::*;
use crate::group::embedded_protocol::*;
use crate::group::tests::harness::{Harness, dynamic_member, replayed, sync};
use crate::group::{ConsumerGroupConfig, GroupConfig};

pub(in crate::group::tests) const ORDERS: TopicId = Uuid(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
pub(in crate::group::tests) const AUDIT: TopicId = Uuid(77);

pub(in crate::group::tests) struct Host {
    harness: Harness,
    pub(in crate::group::tests) image: Arc<MetadataImage>,
}

impl Deref for Host {
    type Target = Harness;

    fn deref(&self) -> &Harness {
        &self.harness
    }
}

impl DerefMut for Host {
    fn deref_mut(&mut self) -> &mut Harness {
        &mut self.harness
    }
}

impl Host {
    /// A host that assigns at once. Topic `orders` has 6 partitions, on brokers in two racks and without one.
    pub(in crate::group::tests) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(super) fn with(configure: impl FnOnce(&mut ConsumerGroupConfig)) -> Self {
        Self::with_any(|config| configure(&mut config.consumer))
    }

    pub(in crate::group::tests) fn with_any(configure: impl FnOnce(&mut GroupConfig)) -> Self {
        let mut config = GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() };
        config.consumer.timing.assignment_interval_ms = 0;
        config.share.timing.assignment_interval_ms = 0;
        config.streams.timing.assignment_interval_ms = 0;
        config.streams.initial_rebalance_delay_ms = 0;
        configure(&mut config);
        let mut host = Self { harness: Harness::with(config), image: Arc::default() };
        for (broker_id, rack) in [(1, Some("zürich")), (2, Some("basel")), (3, None)] {
            let rack = rack.map(Into::into);
            host.publish([record::RegisterBroker { broker_id, rack, ..Default::default() }.into()]);
        }
        host.grow_topic("orders", ORDERS, 6);
        host
    }

    pub(in crate::group::tests) fn publish(
        &mut self,
        records: impl IntoIterator<Item = MetadataRecord>,
    ) {
        let mut builder = ImageBuilder::new(&self.image);
        records.into_iter().for_each(|record| builder.apply(record).unwrap());
        let offset = self.image.provenance.offset + 1;
        let update = builder.finish(Provenance { offset, ..Provenance::NONE });
        let (clock, mut actions) = (self.clock(), Vec::new());
        self.coordinator.on_metadata(clock, &update.image, &update.delta, &mut actions);
        self.image = update.image;
        self.execute(actions);
    }

    /// Creates a topic, or adds partitions to it.
    pub(in crate::group::tests) fn grow_topic(
        &mut self,
        name: &str,
        topic_id: TopicId,
        partitions: i32,
    ) {
        let is_new = self.image.topics.by_id(topic_id).is_none();
        let topic = is_new.then(|| record::Topic { name: name.into(), topic_id }.into());
        let partitions = (0..partitions).map(|partition_id| {
            let replicas = vec![1, 2, 3];
            record::Partition { partition_id, topic_id, replicas, ..Default::default() }.into()
        });
        self.publish(topic.into_iter().chain(partitions));
    }

    /// Simulates a crash: uncommitted records and pending calls are lost.
    pub(in crate::group::tests) fn reload(&mut self) {
        self.in_flight.clear();
        self.waiting.clear();
        self.replies.clear();
        self.coordinator = replayed(&self.config, &self.log);
        let (clock, mut actions) = (self.clock(), Vec::new());
        self.harness.coordinator.on_loaded(clock, &self.image, &mut actions);
        self.execute(actions);
    }

    /// Keeps the last record of each key, and tombstones only if `keeps_tombstones`.
    pub(in crate::group::tests) fn compact(&mut self, keeps_tombstones: bool) {
        let mut seen = BTreeSet::new();
        self.log.reverse();
        self.log.retain(|record| seen.insert(record.key.clone()));
        self.log.retain(|record| keeps_tombstones || record.value.is_some());
        self.log.reverse();
    }

    pub(super) fn beat(
        &mut self,
        call: ConsumerHeartbeatCall,
    ) -> Result<ConsumerHeartbeatReply, GroupError> {
        match self.call(GroupCall::ConsumerHeartbeat(call)) {
            Some(GroupReply::ConsumerHeartbeat(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    /// Sends the next heartbeat of a client.
    pub(super) fn poll(&mut self, client: &mut Consumer) -> ConsumerHeartbeatReply {
        let reply = self.beat(client.call()).unwrap();
        client.accept(&reply);
        reply
    }

    /// Lets the clients send heartbeats until the group is stable.
    pub(super) fn settle<const N: usize>(&mut self, mut clients: [&mut Consumer; N]) {
        for _ in 0..4 {
            clients.iter_mut().for_each(|client| drop(self.poll(client)));
        }
        assert_eq!(self.group().state, GroupState::Stable);
    }

    /// Forms a stable group of `a` and `b` in epoch 3.
    pub(super) fn pair(&mut self) -> (Consumer, Consumer) {
        let (mut a, mut b) = (Consumer::new("a"), Consumer::new("b"));
        self.settle([&mut a, &mut b]);
        (a, b)
    }

    pub(super) fn try_group(&mut self) -> Result<DescribedConsumerGroup, GroupError> {
        let call = ConsumerDescribeCall { group_id: "g".into() };
        match self.call(GroupCall::ConsumerDescribe(call)) {
            Some(GroupReply::ConsumerDescribe(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn group(&mut self) -> DescribedConsumerGroup {
        self.try_group().unwrap()
    }

    pub(super) fn member_ids(&mut self) -> Vec<String> {
        self.group().members.into_iter().map(|member| member.member_id).collect()
    }

    /// Joins and syncs as a classic member of a consumer group. Returns the partitions of `orders`.
    pub(super) fn classic_round(&mut self, call: JoinCall) -> (JoinReply, Vec<i32>) {
        let instance_id = call.instance_id.clone();
        let joined = self.join(call).unwrap();
        let synced = self.sync(SyncCall { instance_id, ..sync(&joined, &[]) }).unwrap();
        (joined, indexes(&read_assignment(&synced.assignment, &self.image).unwrap().0))
    }
}

/// A client of the consumer protocol that sends all fields with each heartbeat.
#[derive(Debug, Clone)]
pub(super) struct Consumer {
    pub(super) fields: ConsumerHeartbeatCall,
    pub(super) owned: Assignment,
}

impl Consumer {
    pub(super) fn new(member_id: &str) -> Self {
        let fields = ConsumerHeartbeatCall {
            group_id: "g".into(),
            member_id: member_id.into(),
            client_id: "app".into(),
            client_host: "/127.0.0.1".into(),
            rebalance_timeout_ms: Some(30_000),
            topics: Some(names(&["orders"])),
            ..ConsumerHeartbeatCall::default()
        };
        Self { fields, owned: Assignment::new() }
    }

    pub(super) fn with_instance(member_id: &str, instance_id: &str) -> Self {
        let mut client = Self::new(member_id);
        client.fields.instance_id = Some(instance_id.into());
        client
    }

    pub(super) fn epoch(&self) -> i32 {
        self.fields.member_epoch
    }

    pub(super) fn call(&self) -> ConsumerHeartbeatCall {
        self.call_in(self.epoch())
    }

    pub(super) fn call_in(&self, member_epoch: i32) -> ConsumerHeartbeatCall {
        let owned = Some(self.owned.clone());
        ConsumerHeartbeatCall { member_epoch, owned, ..self.fields.clone() }
    }

    pub(super) fn accept(&mut self, reply: &ConsumerHeartbeatReply) {
        self.fields.member_epoch = reply.member_epoch;
        if let Some(assignment) = &reply.assignment {
            self.owned.clone_from(assignment);
        }
    }

    pub(super) fn count(&self) -> usize {
        self.owned.values().map(BTreeSet::len).sum()
    }
}

pub(in crate::group::tests) fn names(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// The partitions of `orders`.
pub(in crate::group::tests) fn indexes(assignment: &Assignment) -> Vec<i32> {
    assignment.get(&ORDERS).into_iter().flatten().copied().collect()
}

pub(super) fn embedded(version: i16, message: &impl Message) -> bytes::Bytes {
    crate::group::record::encode_prefixed(version, message, version).unwrap()
}

pub(super) fn orders(partitions: &[i32]) -> Vec<EmbeddedTopic> {
    vec![EmbeddedTopic { name: "orders".into(), partitions: partitions.to_vec() }]
}

/// The join of a classic member that subscribes to `orders` and owns these partitions of it.
pub(super) fn classic(name: &str, member_id: &str, owned: &[i32]) -> JoinCall {
    let topics = vec!["orders".into()];
    let subscription = EmbeddedSubscription { topics, owned: orders(owned), ..Default::default() };
    let protocols = vec![("range".into(), embedded(3, &subscription))];
    JoinCall { member_id: member_id.into(), protocols, ..dynamic_member(name) }
}
