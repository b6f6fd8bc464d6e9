//! A minimal host for a group coordinator. It checks that every call is answered exactly once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use millrace_formats::types::{Clock, Nanos};

use crate::coordinator::{Action, Coordinator, CoordinatorRecord, Token};
use crate::group::call::*;
use crate::group::{GroupConfig, GroupCoordinator};

/// Wall-clock time at the start of a test. Milliseconds.
pub(super) const WALL_MS: i64 = 1_700_000_000_000;

/// The records of an append, and the replies that wait for its commit.
type PendingAppend = (Vec<CoordinatorRecord>, Vec<(Token, GroupReply)>);
pub(super) struct Harness {
    pub(super) coordinator: GroupCoordinator,
    pub(super) config: GroupConfig,
    pub(super) now_ms: u64,
    /// Committed records.
    pub(super) log: Vec<CoordinatorRecord>,
    pub(super) in_flight: VecDeque<PendingAppend>,
    /// Whether appends are committed at once.
    pub(super) auto_commit: bool,
    pub(super) waiting: BTreeSet<Token>,
    pub(super) replies: BTreeMap<Token, GroupReply>,
    next_token: u64,
}

impl Harness {
    /// Creates a host whose initial rebalance has no delay.
    pub(super) fn new() -> Self {
        Self::with(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() })
    }

    pub(super) fn with(config: GroupConfig) -> Self {
        Self {
            coordinator: GroupCoordinator::new(config.clone()),
            config,
            now_ms: 0,
            log: Vec::new(),
            in_flight: VecDeque::new(),
            auto_commit: true,
            waiting: BTreeSet::new(),
            replies: BTreeMap::new(),
            next_token: 1,
        }
    }

    pub(super) fn now(&self) -> Nanos {
        Nanos::default().plus_ms(self.now_ms)
    }

    pub(super) fn clock(&self) -> Clock {
        let wall_ms = WALL_MS + i64::try_from(self.now_ms).unwrap();
        Clock { monotonic: self.now(), wall_ms }
    }

    /// Makes a call without waiting for the reply.
    pub(super) fn send(&mut self, call: GroupCall) -> Token {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.waiting.insert(token);
        let mut actions = Vec::new();
        self.coordinator.call(self.clock(), token, call, &mut actions);
        self.execute(actions);
        token
    }

    /// Makes a call and returns the reply, if there is one before time passes.
    pub(super) fn call(&mut self, call: GroupCall) -> Option<GroupReply> {
        let token = self.send(call);
        self.advance(0);
        self.take(token)
    }

    pub(super) fn take(&mut self, token: Token) -> Option<GroupReply> {
        self.replies.remove(&token)
    }

    pub(super) fn execute(&mut self, actions: Vec<Action<GroupReply>>) {
        for action in actions {
            match action {
                Action::Reply(token, reply) => self.deliver(token, reply),
                Action::Append { records, replies, .. } => {
                    assert!(!records.is_empty(), "an append has records");
                    self.in_flight.push_back((records, replies));
                }
                Action::ReplyWhenCommitted(token, reply) => match self.in_flight.back_mut() {
                    Some((_, replies)) => replies.push((token, reply)),
                    None => self.deliver(token, reply),
                },
                Action::DeleteBefore(_) => panic!("the group coordinator deletes nothing"),
                Action::Send { .. } => panic!("the group coordinator sends nothing"),
            }
        }
        assert_eq!(self.coordinator.appends_in_flight(), self.in_flight.len());
        self.coordinator.assert_measured();
        while self.auto_commit && !self.in_flight.is_empty() {
            self.commit_one();
        }
    }

    /// Commits the oldest append.
    pub(super) fn commit_one(&mut self) {
        let Some((records, replies)) = self.in_flight.pop_front() else { return };
        self.log.extend(records);
        let mut actions = Vec::new();
        self.coordinator.on_committed(self.clock(), &mut actions);
        for (token, reply) in replies {
            self.deliver(token, reply);
        }
        self.execute(actions);
    }

    fn deliver(&mut self, token: Token, reply: GroupReply) {
        assert!(self.waiting.remove(&token), "{token:?} is answered twice: {reply:?}");
        self.replies.insert(token, reply);
    }

    /// Lets time pass and handles the deadlines on the way.
    pub(super) fn advance(&mut self, ms: u64) {
        let end = self.now().plus_ms(ms);
        for _ in 0..100_000 {
            let next = self.coordinator.next_deadline();
            if next > end {
                self.now_ms = end.ms_since(Nanos::default());
                return;
            }
            self.now_ms = self.now_ms.max(next.ms_since(Nanos::default()));
            let mut actions = Vec::new();
            self.coordinator.tick(self.clock(), &mut actions);
            self.execute(actions);
        }
        panic!("the coordinator keeps setting deadlines that have passed");
    }

    /// Simulates a crash: uncommitted records and pending calls are lost.
    pub(super) fn restart(&mut self) {
        self.in_flight.clear();
        self.waiting.clear();
        self.replies.clear();
        self.coordinator = replayed(&self.config, &self.log);
        let mut actions = Vec::new();
        self.coordinator.resume(self.clock(), &mut actions);
        self.execute(actions);
    }

    // Calls of clients.

    pub(super) fn join(&mut self, call: JoinCall) -> Result<JoinReply, GroupError> {
        joined(self.call(GroupCall::Join(call)).expect("the join is answered"))
    }

    pub(super) fn sync(&mut self, call: SyncCall) -> Result<SyncReply, GroupError> {
        match self.call(GroupCall::Sync(call)) {
            Some(GroupReply::Sync(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn heartbeat(&mut self, member_id: &str, generation: i32) -> Result<(), GroupError> {
        let call = HeartbeatCall {
            group_id: "g".into(),
            generation,
            member_id: member_id.into(),
            instance_id: None,
        };
        match self.call(GroupCall::Heartbeat(call)) {
            Some(GroupReply::Heartbeat(result)) => result,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn leave(
        &mut self,
        members: &[(&str, Option<&str>)],
    ) -> Vec<Result<(), GroupError>> {
        let members = members.iter().map(|(id, instance)| MemberIdentity {
            member_id: (*id).into(),
            instance_id: instance.map(Into::into),
            reason: None,
        });
        let members = members.collect();
        let call = LeaveCall { group_id: "g".into(), members, ..LeaveCall::default() };
        match self.call(GroupCall::Leave(call)) {
            Some(GroupReply::Leave(Ok(results))) => results.into_iter().map(|r| r.result).collect(),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn commit(&mut self, call: OffsetCommitCall) -> Result<(), GroupError> {
        match self.call(GroupCall::OffsetCommit(call)) {
            Some(GroupReply::OffsetCommit(result)) => {
                result.and_then(|topics| topics[0].partitions[0].1.clone())
            }
            other => panic!("{other:?}"),
        }
    }

    /// Returns all offsets of group `g` as topic, partition and offset.
    pub(super) fn offsets(&mut self) -> Vec<(String, i32, i64)> {
        let call = OffsetFetchCall { group_id: "g".into(), ..OffsetFetchCall::default() };
        let Some(GroupReply::OffsetFetch(Ok(topics))) = self.call(GroupCall::OffsetFetch(call))
        else {
            panic!("a fetch is answered at once");
        };
        let flat = topics.into_iter().flat_map(|topic| {
            let name = topic.name;
            topic.partitions.into_iter().map(move |p| (name.clone(), p.partition, p.offset))
        });
        flat.collect()
    }

    pub(super) fn describe(&mut self) -> DescribedGroup {
        match self.call(GroupCall::Describe(DescribeCall { group_id: "g".into() })) {
            Some(GroupReply::Describe(described)) => described,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn state(&mut self) -> GroupState {
        self.describe().state
    }

    /// Makes group `g` stable with one dynamic member, and returns the member id.
    pub(super) fn stable_one(&mut self) -> String {
        let joined = self.join(dynamic_member("a")).unwrap();
        self.sync(sync(&joined, &[(&joined.member_id, "A")])).unwrap();
        joined.member_id
    }

    /// Makes group `g` stable with two dynamic members in generation 2, and returns their ids, the leader first.
    pub(super) fn stable_two(&mut self) -> (String, String) {
        let leader = self.stable_one();
        let second = self.send(GroupCall::Join(dynamic_member("b")));
        assert_eq!(self.heartbeat(&leader, 1), Err(GroupError::RebalanceInProgress));
        let lead =
            self.join(JoinCall { member_id: leader.clone(), ..dynamic_member("a") }).unwrap();
        let follow = joined(self.take(second).expect("both have joined")).unwrap();
        let waiting = self.send(GroupCall::Sync(sync(&follow, &[])));
        assert_eq!(self.take(waiting), None);
        let assignments = [(lead.member_id.as_str(), "A"), (follow.member_id.as_str(), "B")];
        assert_eq!(self.sync(sync(&lead, &assignments)).unwrap().assignment, "A");
        let Some(GroupReply::Sync(Ok(synced))) = self.take(waiting) else { panic!() };
        assert_eq!(synced.assignment, "B");
        (leader, follow.member_id)
    }
}

/// Creates a coordinator that has replayed a log.
pub(super) fn replayed(config: &GroupConfig, log: &[CoordinatorRecord]) -> GroupCoordinator {
    let mut coordinator = GroupCoordinator::new(config.clone());
    for record in log {
        coordinator.replay_record(record.key.as_ref(), record.value.as_ref()).unwrap();
    }
    coordinator
}

pub(super) fn joined(reply: GroupReply) -> Result<JoinReply, GroupError> {
    match reply {
        GroupReply::Join(result) => result,
        other => panic!("{other:?}"),
    }
}

/// Builds a consumer subscription to `topics`.
pub(super) fn subscription(topics: &[&str]) -> Bytes {
    let mut bytes = vec![0, 1];
    bytes.extend(u32::try_from(topics.len()).unwrap().to_be_bytes());
    for topic in topics {
        bytes.extend(u16::try_from(topic.len()).unwrap().to_be_bytes());
        bytes.extend(topic.as_bytes());
    }
    bytes.extend([0xff; 4]);
    bytes.into()
}

/// Builds the join of a dynamic member of group `g` that does not need an assigned id. `name` is the client id and
/// determines the random part of the member id.
pub(super) fn dynamic_member(name: &str) -> JoinCall {
    JoinCall {
        group_id: "g".into(),
        client_id: name.into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), subscription(&["orders"]))],
        random: name.bytes().map(u128::from).sum(),
        ..JoinCall::default()
    }
}

/// Builds the join of a static member of group `g`. `random` determines its next member id.
pub(super) fn static_member(instance_id: &str, random: u128) -> JoinCall {
    JoinCall { instance_id: Some(instance_id.into()), random, ..dynamic_member(instance_id) }
}

/// Builds the sync that follows a join.
pub(super) fn sync(joined: &JoinReply, assignments: &[(&str, &'static str)]) -> SyncCall {
    let assignments = assignments.iter().map(|(id, bytes)| ((*id).into(), Bytes::from(*bytes)));
    SyncCall {
        group_id: "g".into(),
        generation: joined.generation,
        member_id: joined.member_id.clone(),
        instance_id: None,
        protocol_type: joined.protocol_type.clone(),
        protocol: joined.protocol.clone(),
        assignments: assignments.collect(),
    }
}

/// Builds a commit of one offset of topic `orders` by a member of group `g`.
pub(super) fn commit(member_id: &str, generation: i32, offset: i64) -> OffsetCommitCall {
    commit_of("orders", 0, (member_id, generation), offset)
}

/// Builds a commit of one offset.
pub(super) fn commit_of(
    topic: &str,
    partition: i32,
    (member_id, generation): (&str, i32),
    offset: i64,
) -> OffsetCommitCall {
    let partition = OffsetCommitPartition { partition, offset, leader_epoch: 3, metadata: None };
    OffsetCommitCall {
        group_id: "g".into(),
        generation,
        member_id: member_id.into(),
        instance_id: None,
        supports_member_epoch: true,
        retention_ms: None,
        topics: vec![OffsetCommitTopic {
            name: topic.into(),
            topic_id: millrace_formats::types::TopicId::ZERO,
            partitions: vec![partition],
        }],
    }
}
