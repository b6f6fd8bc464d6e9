//! Simulates clients of both protocols, lost replies, a slow disk, compaction and crashes from one seed, and checks that:
//!
//! - No two members that the coordinator knows consume the same partition.
//! - Replaying the log yields the state of the coordinator, also after compaction.
//! - The group becomes stable, with all partitions assigned, once the faults end.

use std::collections::BTreeSet;

use super::host::*;
use crate::coordinator::Token;
use crate::group::MigrationPolicy;
use crate::group::call::*;
use crate::group::consumer::call::*;
use crate::group::embedded_protocol::read_assignment;
use crate::group::tests::harness::sync;
use crate::group::tests::simulation::Rng;

struct Client {
    consumer: Consumer,
    is_classic: bool,
    pending: Option<Token>,
    /// Whether a classic member must join with its next call.
    must_join: bool,
}

struct Simulation {
    host: Host,
    rng: Rng,
    clients: Vec<Client>,
    next_id: u32,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut host = Host::with(|config| {
            config.migration_policy = MigrationPolicy::Upgrade;
            config.timing.assignment_interval_ms = if seed.is_multiple_of(2) { 0 } else { 1_000 };
        });
        host.grow_topic("audit", AUDIT, 3);
        let mut simulation = Self { host, rng: Rng::new(seed), clients: Vec::new(), next_id: 0 };
        simulation.clients = (0..6).map(|index| simulation.start_client(index)).collect();
        simulation
    }

    /// Clients 0 and 1 are static, and 4 and 5 use the classic protocol.
    fn start_client(&mut self, index: usize) -> Client {
        self.next_id += 1;
        let mut consumer = Consumer::new(&format!("m{}", self.next_id));
        consumer.fields.instance_id = (index < 2).then(|| format!("i{index}"));
        Client { consumer, is_classic: index >= 4, pending: None, must_join: true }
    }

    fn send(&mut self, index: usize) {
        let Client { consumer, is_classic, must_join, .. } = &self.clients[index];
        let (member_id, generation) = (consumer.fields.member_id.clone(), consumer.epoch());
        let call = match (is_classic, must_join) {
            (false, _) => GroupCall::ConsumerHeartbeat(consumer.call()),
            (true, true) => GroupCall::Join(classic("app", &member_id, &indexes(&consumer.owned))),
            (true, false) => GroupCall::Heartbeat(HeartbeatCall {
                group_id: "g".into(),
                generation,
                member_id,
                instance_id: None,
            }),
        };
        self.clients[index].pending = Some(self.host.send(call));
    }

    fn receive(&mut self, index: usize, reply: GroupReply) {
        let client = &mut self.clients[index];
        let error = match reply {
            GroupReply::ConsumerHeartbeat(Ok(reply)) => return client.consumer.accept(&reply),
            GroupReply::Join(Ok(joined)) => {
                client.consumer.fields.member_epoch = joined.generation;
                client.pending = Some(self.host.send(GroupCall::Sync(sync(&joined, &[]))));
                return;
            }
            GroupReply::Sync(Ok(synced)) => {
                client.must_join = false;
                let assignment = read_assignment(&synced.assignment, &self.host.image);
                client.consumer.owned = assignment.unwrap().0;
                return;
            }
            GroupReply::Heartbeat(Ok(())) => return,
            GroupReply::ConsumerHeartbeat(Err(error))
            | GroupReply::Join(Err(error))
            | GroupReply::Sync(Err(error))
            | GroupReply::Heartbeat(Err(error)) => error,
            other => panic!("{other:?}"),
        };
        client.must_join = true;
        if error != GroupError::RebalanceInProgress {
            client.consumer.fields.member_epoch = JOIN_EPOCH;
            client.consumer.owned.clear();
        }
    }

    fn act(&mut self, index: usize, is_faulty: bool) {
        let Some(token) = self.clients[index].pending else { return self.send(index) };
        let Some(reply) = self.host.take(token) else { return };
        self.clients[index].pending = None;
        if !(is_faulty && self.rng.one_in(8)) {
            self.receive(index, reply);
        }
    }

    fn disturb(&mut self, index: usize) {
        match self.rng.below(60) {
            0 => self.clients[index] = self.start_client(index),
            1 => {
                let epoch = if index < 2 { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
                let call = self.clients[index].consumer.call_in(epoch);
                self.host.send(GroupCall::ConsumerHeartbeat(call));
                self.clients[index] = self.start_client(index);
            }
            2 if index < 4 => {
                let choices = [&["orders"][..], &["audit"], &["audit", "orders"]];
                let topics = choices[usize::try_from(self.rng.below(3)).unwrap()];
                self.clients[index].consumer.fields.topics = Some(names(topics));
            }
            3 => {
                let count = self.host.image.topics.by_id(ORDERS).unwrap().partitions.len();
                self.host.grow_topic("orders", ORDERS, i32::try_from(count).unwrap() + 1);
            }
            4 => {
                self.commit_all();
                let live = self.host.try_group();
                self.crash();
                assert_eq!(self.host.try_group(), live);
            }
            5 => self.crash(),
            6..30 => self.host.commit_one(),
            _ => self.host.advance(self.rng.below(1_500)),
        }
    }

    fn commit_all(&mut self) {
        while !self.host.in_flight.is_empty() {
            self.host.commit_one();
        }
    }

    fn crash(&mut self) {
        if self.rng.one_in(2) {
            self.host.compact(self.rng.one_in(2));
        }
        self.host.reload();
        self.clients.iter_mut().for_each(|client| client.pending = None);
    }

    /// Returns the number of partitions of `orders` that members consume.
    fn check_owners(&mut self) -> usize {
        let members = self.host.try_group().map(|group| group.members).unwrap_or_default();
        let mut consumed = BTreeSet::new();
        for Client { consumer, .. } in &mut self.clients {
            // A client that the coordinator has removed is not its responsibility. It stops when its own timeout has passed.
            let is_member = members.iter().any(|one| one.member_id == consumer.fields.member_id);
            if !is_member {
                consumer.owned.clear();
            }
            for (topic, partitions) in &consumer.owned {
                assert!(partitions.iter().all(|partition| consumed.insert((*topic, *partition))));
            }
        }
        consumed.iter().filter(|(topic, _)| *topic == ORDERS).count()
    }

    fn run(&mut self) {
        self.host.auto_commit = false;
        for _ in 0..1_500 {
            let index = usize::try_from(self.rng.below(6)).unwrap();
            if self.rng.one_in(3) {
                self.disturb(index);
            } else {
                self.act(index, true);
            }
            self.check_owners();
        }
        self.host.auto_commit = true;
        self.commit_all();
        for _ in 0..80 {
            (0..6).for_each(|index| self.act(index, false));
            self.host.advance(1_000);
            self.check_owners();
        }
        let partitions = self.host.image.topics.by_id(ORDERS).unwrap().partitions.len();
        let group = self.host.group();
        assert_eq!((group.state, group.members.len()), (GroupState::Stable, 6));
        assert_eq!(self.check_owners(), partitions);
    }
}

#[test]
fn no_partition_has_two_owners_and_replay_restores_the_group() {
    for seed in 0..30 {
        Simulation::new(seed).run();
    }
}
