//! Members of a consumer group (KIP-848) that join, leave and vanish. No two of them may commit offsets for one partition, and in the end
//! they share all partitions evenly.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_coordinators::group::partition_for;
use millrace_formats::codec::Str;
use millrace_formats::types::{TopicId, TopicPartition};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequestTopic;

use super::admin::{OFFSETS_PARTITIONS, commit_request};
use super::clients::{Clients, Route};
use super::{Cluster, RECOVERY_MS_MAX};

const GROUP: &str = "members";
const MEMBERS: usize = 3;
/// Matches the topics of the targets.
const PATTERN: &str = "min-in-sync-.*";
const HEARTBEAT_MS: u64 = 150;
const REBALANCE_TIMEOUT_MS: i32 = 2_000;
/// How often a member leaves instead of sending a heartbeat, and how often it vanishes.
const LEAVE_PERCENT: u64 = 3;
const VANISH_PERCENT: u64 = 2;

/// What a member believes.
#[derive(Debug, Clone, Default)]
struct Membership {
    id: Str,
    epoch: i32,
    /// Its partitions, each with the epoch in which it got it.
    owned: BTreeMap<TopicPartition, i32>,
}

/// What the members share.
pub struct GroupMembers {
    clients: Rc<Clients>,
    /// Where the group is stored.
    log: TopicPartition,
    current: RefCell<[Membership; MEMBERS]>,
    /// The epoch and the id of the last member that has got each partition.
    owners: RefCell<BTreeMap<TopicPartition, (i32, Str)>>,
}

impl Cluster {
    pub fn start_members(clients: &Rc<Clients>, offsets: TopicId) -> Rc<GroupMembers> {
        let partition = partition_for(GROUP, OFFSETS_PARTITIONS);
        let members = Rc::new(GroupMembers {
            clients: Rc::clone(clients),
            log: TopicPartition { topic_id: offsets, partition },
            current: RefCell::default(),
            owners: RefCell::default(),
        });
        (0..MEMBERS).for_each(|number| clients.env.spawn(Rc::clone(&members).run(number)));
        members
    }

    /// Waits until the members have the same epoch, and each of `partitions` has one owner.
    pub fn check_members(&self, members: &GroupMembers, partitions: usize) {
        let is_stable = || {
            let all = members.current.borrow();
            let mut owned: Vec<_> = all.iter().flat_map(|member| member.owned.keys()).collect();
            let count = owned.len();
            owned.sort();
            owned.dedup();
            let shares = partitions / MEMBERS..=partitions.div_ceil(MEMBERS);
            (count, owned.len()) == (partitions, partitions)
                && all.iter().all(|it| it.epoch == all[0].epoch && shares.contains(&it.owned.len()))
        };
        if !self.run_until(RECOVERY_MS_MAX, is_stable) {
            self.context.fail(format!("the group does not become stable: {:?}", members.current));
        }
    }
}

impl GroupMembers {
    async fn run(self: Rc<Self>, number: usize) {
        let (clients, rng) = (&self.clients, &self.clients.context.rng);
        let (mut route, mut member) = (Route::default(), Membership::default());
        for round in 0.. {
            if member.id.is_empty() {
                member.id = format!("member-{number}-{round}").into();
            }
            let is_disturbed = |percent| !clients.is_ending.get() && rng.chance_percent(percent);
            if is_disturbed(LEAVE_PERCENT) {
                let mut leaving = Membership { epoch: -1, id: member.id, ..Default::default() };
                self.heartbeat(&mut route, &mut leaving).await;
                member = Membership::default();
            } else if is_disturbed(VANISH_PERCENT) {
                // It returns as a zombie, if its session has ended meanwhile.
                clients.pause(rng.between(HEARTBEAT_MS, 10 * HEARTBEAT_MS)).await;
                self.commit(&mut route, &member).await;
            } else if self.heartbeat(&mut route, &mut member).await.is_none() {
                route.leader = None;
            } else if rng.chance_percent(20) {
                self.commit(&mut route, &member).await;
            }
            self.current.borrow_mut()[number] = member.clone();
            clients.pause(HEARTBEAT_MS).await;
        }
    }

    /// Sends all fields, as clients do after an error. Returns `None` if the coordinator has to be looked up.
    async fn heartbeat(&self, route: &mut Route, member: &mut Membership) -> Option<()> {
        let mut by_topic: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        member
            .owned
            .keys()
            .for_each(|id| by_topic.entry(id.topic_id).or_default().push(id.partition));
        let topic =
            |(topic_id, partitions)| ConsumerGroupHeartbeatRequestTopic { topic_id, partitions };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: member.id.clone(),
            member_epoch: member.epoch,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            subscribed_topic_names: Some(Vec::new()),
            subscribed_topic_regex: Some(PATTERN.into()),
            topic_partitions: Some(by_topic.into_iter().map(topic).collect()),
            ..Default::default()
        };
        let leader = self.clients.find_leader(route, self.log).await?;
        let response = self.clients.call(route, leader, &request).await?;
        let context = &self.clients.context;
        context.trace(|| format!("{member:?} gets from broker {leader}: {response:?}"));
        match ErrorCode::from_code(response.error_code)? {
            ErrorCode::None => member.epoch = response.member_epoch,
            ErrorCode::UnknownMemberId
            | ErrorCode::FencedMemberEpoch
            | ErrorCode::GroupIdNotFound => {
                (member.epoch, member.owned) = (0, BTreeMap::new());
                return None;
            }
            ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress => return None,
            error => context.fail(format!("the heartbeat of {member:?} fails: {error}")),
        }
        let Some(assignment) = response.assignment else { return Some(()) };
        let (before, mut owners) = (std::mem::take(&mut member.owned), self.owners.borrow_mut());
        for topic in assignment.topic_partitions {
            for partition in topic.partitions {
                let id = TopicPartition { topic_id: topic.topic_id, partition };
                let since = before.get(&id).copied().unwrap_or(member.epoch);
                member.owned.insert(id, since);
                if owners.get(&id).is_none_or(|(latest, _)| *latest <= since) {
                    owners.insert(id, (since, member.id.clone()));
                }
            }
        }
        Some(())
    }

    /// Commits an offset for a partition of the member. That must fail if another member has got the partition since.
    async fn commit(&self, route: &mut Route, member: &Membership) -> Option<()> {
        let context = &self.clients.context;
        let id = **context.rng.choose(&member.owned.keys().collect::<Vec<_>>())?;
        let (epoch, owner) = self.owners.borrow().get(&id)?.clone();
        let mut request = commit_request(GROUP, id, 0);
        (request.generation_id_or_member_epoch, request.member_id) =
            (member.epoch, member.id.clone());
        let leader = self.clients.find_leader(route, self.log).await?;
        let response = self.clients.call(route, leader, &request).await?;
        if owner != member.id && response.topics[0].partitions[0].error_code == 0 {
            context
                .fail(format!("{member:?} commits for {id:?}, which {owner} got in epoch {epoch}"));
        }
        Some(())
    }
}
