//! Simulates many clients, lost replies, slow disks and crashes from one seed, and checks these invariants:
//!
//! - Every call is eventually answered, exactly once.
//! - All members of a generation get the same protocol and the same assignment, even if the coordinator crashes.
//! - An offset that was acknowledged or read is never lost.
//! - Replaying the log yields the state of the coordinator.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_formats::splitmix::SplitMix64;
use millrace_formats::types::Nanos;
use proptest::prelude::*;

use super::harness::*;
use crate::coordinator::{Coordinator, Token};
use crate::group::call::*;
use crate::group::{GroupCall, GroupConfig, GroupReply};

pub(super) struct Rng(SplitMix64);

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound
    }

    pub(super) fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

#[derive(Debug, Clone, Default)]
enum ClientState {
    #[default]
    Idle,
    Joining(Token),
    Syncing(Token),
    Stable,
    Heartbeating(Token),
    Committing(Token, i64),
}

/// Behaves like a consumer library: joins, syncs, sends heartbeats, commits, and rejoins on errors.
#[derive(Debug, Default)]
struct Client {
    group_id: String,
    instance_id: Option<String>,
    name: String,
    member_id: String,
    generation: i32,
    state: ClientState,
}

struct Simulation {
    host: Harness,
    rng: Rng,
    clients: Vec<Client>,
    crashes: u64,
    /// The protocol by number of crashes, group and generation.
    protocols: BTreeMap<(u64, String, i32), Option<String>>,
    /// The assignment by group and generation.
    assignments: BTreeMap<(String, i32), Bytes>,
    /// The lowest offset by group that readers may still see.
    seen: BTreeMap<String, i64>,
    next_offset: i64,
    completed: u64,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let config = GroupConfig {
            initial_rebalance_delay_ms: rng.below(3) * 1_500,
            members_max: if rng.one_in(4) { 3 } else { 1_000 },
            offsets_retention_check_ms: 5_000,
            ..GroupConfig::default()
        };
        let statics = rng.one_in(2);
        let clients = (0..2 + rng.below(8)).map(|i| Client {
            group_id: format!("g{}", i % (1 + seed % 3)),
            instance_id: (statics && i % 2 == 0).then(|| format!("i{i}")),
            name: format!("c{i}"),
            ..Client::default()
        });
        let clients = clients.collect();
        let mut host = Harness::with(config);
        // An offset keeps the group in existence, so that its generations never restart.
        for index in 0..3 {
            let group_id = format!("g{index}");
            host.commit(OffsetCommitCall { group_id, ..commit("", -1, 0) }).unwrap();
        }
        host.auto_commit = false;
        Self {
            host,
            rng,
            clients,
            crashes: 0,
            protocols: BTreeMap::new(),
            assignments: BTreeMap::new(),
            seen: BTreeMap::new(),
            next_offset: 1,
            completed: 0,
        }
    }

    fn run(&mut self, steps: u32) {
        for _ in 0..steps {
            match self.rng.below(100) {
                0..20 => {
                    let ms = self.rng.below(2_000);
                    self.host.advance(ms);
                }
                20..45 => self.host.commit_one(),
                45..47 => self.read_offsets(),
                47 => self.check_replay(),
                48 if self.rng.one_in(3) => self.crash(),
                _ => {
                    let count = u64::try_from(self.clients.len()).unwrap();
                    let index = usize::try_from(self.rng.below(count)).unwrap();
                    let mut client = std::mem::take(&mut self.clients[index]);
                    self.act(&mut client);
                    self.clients[index] = client;
                }
            }
            self.check();
        }
        // The clients go silent, and all pending calls must be answered eventually.
        for _ in 0..50 {
            self.host.advance(60_000);
            while !self.host.in_flight.is_empty() {
                self.host.commit_one();
            }
            self.check();
        }
        assert!(self.host.waiting.is_empty(), "calls without a reply: {:?}", self.host.waiting);
        self.check_replay();
    }

    fn check(&self) {
        let coordinator = &self.host.coordinator;
        coordinator
            .groups
            .values()
            .for_each(|group| group.as_classic().unwrap().check(&coordinator.timers));
        let is_waiting = !self.host.waiting.is_empty() && self.host.in_flight.is_empty();
        assert!(!is_waiting || coordinator.next_deadline() != Nanos::NEVER);
        if coordinator.groups.is_empty() {
            assert_eq!(coordinator.next_deadline(), Nanos::NEVER);
        }
    }

    fn act(&mut self, client: &mut Client) {
        if self.rng.one_in(60) {
            // The client process dies and its replies are lost.
            client.member_id.clear();
            client.state = ClientState::Idle;
        }
        match client.state.clone() {
            ClientState::Idle => self.join(client),
            ClientState::Joining(token) => {
                if let Some(reply) = self.host.take(token) {
                    self.on_joined(client, joined(reply));
                } else if self.rng.one_in(20) || self.is_lost(token) {
                    self.join(client);
                }
            }
            ClientState::Syncing(token) => match self.host.take(token) {
                Some(GroupReply::Sync(Ok(synced))) => self.on_synced(client, synced),
                Some(GroupReply::Sync(Err(error))) => Self::on_error(client, &error),
                None if self.is_lost(token) => client.state = ClientState::Idle,
                None => {}
                other => panic!("{other:?}"),
            },
            ClientState::Stable => self.work(client),
            ClientState::Heartbeating(token) => match self.host.take(token) {
                Some(GroupReply::Heartbeat(Ok(()))) => client.state = ClientState::Stable,
                Some(GroupReply::Heartbeat(Err(error))) => Self::on_error(client, &error),
                None if self.is_lost(token) => client.state = ClientState::Stable,
                other => panic!("{other:?}"),
            },
            ClientState::Committing(token, offset) => match self.host.take(token) {
                Some(GroupReply::OffsetCommit(Ok(_))) => {
                    let seen = self.seen.entry(client.group_id.clone()).or_default();
                    *seen = offset.max(*seen);
                    client.state = ClientState::Stable;
                }
                Some(GroupReply::OffsetCommit(Err(error))) => Self::on_error(client, &error),
                None if self.is_lost(token) => client.state = ClientState::Stable,
                None => {}
                other => panic!("{other:?}"),
            },
        }
    }

    /// Whether the call was lost in a crash.
    fn is_lost(&self, token: Token) -> bool {
        !self.host.waiting.contains(&token) && !self.host.replies.contains_key(&token)
    }

    fn join(&mut self, client: &mut Client) {
        let mut names = vec!["range".to_owned(), "sticky".to_owned()];
        if self.rng.one_in(3) {
            names.reverse();
        }
        names.truncate(usize::try_from(1 + self.rng.below(2)).unwrap());
        if !names.contains(&"range".to_owned()) {
            names.push("range".into());
        }
        let protocols = names.into_iter().map(|name| (name, subscription(&["orders"])));
        let call = JoinCall {
            group_id: client.group_id.clone(),
            member_id: client.member_id.clone(),
            instance_id: client.instance_id.clone(),
            client_id: client.name.clone(),
            protocols: protocols.collect(),
            require_known_member_id: self.rng.one_in(2),
            supports_skip_assignment: self.rng.one_in(2),
            random: self.rng.0.next_u128(),
            ..dynamic_member(&client.name)
        };
        client.state = ClientState::Joining(self.host.send(GroupCall::Join(call)));
    }

    fn on_joined(&mut self, client: &mut Client, result: Result<JoinReply, GroupError>) {
        let joined = match result {
            Ok(joined) => joined,
            Err(GroupError::MemberIdRequired { member_id }) => {
                client.member_id = member_id;
                return self.join(client);
            }
            Err(error) => return Self::on_error(client, &error),
        };
        let key = (self.crashes, client.group_id.clone(), joined.generation);
        let protocol = self.protocols.entry(key).or_insert_with(|| joined.protocol.clone());
        assert_eq!(*protocol, joined.protocol, "a generation has one protocol");
        client.member_id = joined.member_id.clone();
        client.generation = joined.generation;
        let leads = joined.leader == joined.member_id;
        assert!(!joined.skip_assignment || leads);
        let assignment = Bytes::from(self.rng.0.next_u64().to_string());
        let members = joined.members.iter().filter(|_| leads && !joined.skip_assignment);
        let call = SyncCall {
            group_id: client.group_id.clone(),
            generation: joined.generation,
            member_id: joined.member_id.clone(),
            instance_id: client.instance_id.clone(),
            protocol_type: joined.protocol_type.clone(),
            protocol: joined.protocol.clone(),
            assignments: members.map(|m| (m.member_id.clone(), assignment.clone())).collect(),
        };
        client.state = ClientState::Syncing(self.host.send(GroupCall::Sync(call)));
    }

    fn on_synced(&mut self, client: &mut Client, synced: SyncReply) {
        let key = (client.group_id.clone(), client.generation);
        let expected = self.assignments.entry(key.clone()).or_insert(synced.assignment.clone());
        assert_eq!(*expected, synced.assignment, "{key:?} has one assignment");
        assert!(!synced.assignment.is_empty());
        client.state = ClientState::Stable;
        self.completed += 1;
    }

    fn on_error(client: &mut Client, error: &GroupError) {
        client.state = ClientState::Idle;
        let keeps_id = [GroupError::RebalanceInProgress, GroupError::IllegalGeneration];
        if !keeps_id.contains(error) {
            client.member_id.clear();
        }
    }

    fn work(&mut self, client: &mut Client) {
        match self.rng.below(20) {
            0 => {
                let member = MemberIdentity {
                    member_id: client.member_id.clone(),
                    instance_id: client.instance_id.clone(),
                    reason: None,
                };
                let (group_id, members) = (client.group_id.clone(), vec![member]);
                let call = LeaveCall { group_id, members, ..LeaveCall::default() };
                self.host.send(GroupCall::Leave(call));
                client.member_id.clear();
                client.state = ClientState::Idle;
            }
            1 => self.join(client),
            2..8 => {
                let mut call = commit(&client.member_id, client.generation, self.next_offset);
                call.group_id = client.group_id.clone();
                call.instance_id = client.instance_id.clone();
                let token = self.host.send(GroupCall::OffsetCommit(call));
                client.state = ClientState::Committing(token, self.next_offset);
                self.next_offset += 1;
            }
            _ => {
                let call = HeartbeatCall {
                    group_id: client.group_id.clone(),
                    generation: client.generation,
                    member_id: client.member_id.clone(),
                    instance_id: client.instance_id.clone(),
                };
                client.state =
                    ClientState::Heartbeating(self.host.send(GroupCall::Heartbeat(call)));
            }
        }
    }

    fn read_offsets(&mut self) {
        for index in 0..3 {
            let group_id = format!("g{index}");
            let call = OffsetFetchCall { group_id: group_id.clone(), ..OffsetFetchCall::default() };
            let Some(GroupReply::OffsetFetch(Ok(topics))) =
                self.host.call(GroupCall::OffsetFetch(call))
            else {
                panic!("a fetch is answered at once")
            };
            let offset = topics.first().map_or(0, |topic| topic.partitions[0].offset);
            let seen = self.seen.entry(group_id).or_default();
            assert!(offset >= *seen, "{offset} after {seen}");
            *seen = offset;
        }
    }

    fn crash(&mut self) {
        self.crashes += 1;
        self.host.restart();
        self.read_offsets();
    }

    /// Compares the coordinator with one that has replayed the log, except for groups that are rebalancing.
    fn check_replay(&mut self) {
        while !self.host.in_flight.is_empty() {
            self.host.commit_one();
        }
        let live = &self.host.coordinator;
        let replayed = replayed(&self.host.config, &self.host.log);
        for (id, group) in &live.groups {
            let group = group.as_classic().unwrap();
            let is_stored = group.state() == GroupState::Stable
                || (group.state() == GroupState::Empty && group.generation() > 0);
            if is_stored {
                let other =
                    replayed.groups.get(id).expect("the group is stored").as_classic().unwrap();
                assert_eq!(other.describe(), group.describe());
                assert_eq!(other.generation(), group.generation());
            }
            let offsets = live.offsets.latest(id).collect::<Vec<_>>();
            assert_eq!(replayed.offsets.latest(id).collect::<Vec<_>>(), offsets);
        }
        for id in replayed.groups.keys() {
            assert!(live.groups.contains_key(id), "{id} was deleted");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn invariants_hold_for_any_seed(seed in any::<u64>()) {
        Simulation::new(seed).run(1_500);
    }
}

#[test]
fn simulation_makes_progress() {
    let mut simulation = Simulation::new(7);
    simulation.run(5_000);
    assert!(simulation.completed > 100, "{} syncs", simulation.completed);
    assert!(simulation.crashes > 3);
    assert!(simulation.next_offset > 50);
}
