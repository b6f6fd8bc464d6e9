//! The members of the share group. Each sends heartbeats, and tells its sessions which partitions to fetch.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millrace_formats::codec::Str;
use millrace_formats::types::{NodeId, TopicPartition};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{MetadataRequest, ShareGroupHeartbeatRequest};

use super::super::clients::Route;
use super::session::SessionClient;
use super::{GROUP, ShareClients};

const MEMBERS: usize = 3;
const HEARTBEAT_MS: u64 = 200;
/// How often a member leaves instead of sending a heartbeat, and how often it misses its session timeout.
const LEAVE_PERCENT: u64 = 2;
const VANISH_PERCENT: u64 = 1;
/// How often it looks up the leaders without a reason.
const REFRESH_PERCENT: u64 = 15;
/// Leaders do not check assignments. So that members compete, each also fetches this share of the other partitions.
const UNASSIGNED_PERCENT: u64 = 40;
pub const COORDINATOR_ERRORS: &[ErrorCode] = &[
    ErrorCode::NotCoordinator,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::CoordinatorLoadInProgress,
];
const FENCED: &[ErrorCode] =
    &[ErrorCode::UnknownMemberId, ErrorCode::FencedMemberEpoch, ErrorCode::GroupIdNotFound];

pub(super) struct ShareMember {
    pub group: Rc<ShareClients>,
    pub id: Str,
    /// Whether a session has had an error since the leaders were looked up.
    pub needs_leaders: Cell<bool>,
    leaders: RefCell<BTreeMap<TopicPartition, NodeId>>,
    partitions: RefCell<BTreeSet<TopicPartition>>,
    /// The partitions that were ever assigned to any member. Only those have a stored state for certain.
    initialized: Rc<RefCell<BTreeSet<TopicPartition>>>,
}

impl ShareClients {
    pub(super) fn start_members(self: &Rc<Self>) {
        let initialized = Rc::default();
        for number in 0..MEMBERS {
            let member = Rc::new(ShareMember {
                group: Rc::clone(self),
                id: format!("member-{number}").into(),
                needs_leaders: Cell::new(true),
                leaders: RefCell::default(),
                partitions: RefCell::default(),
                initialized: Rc::clone(&initialized),
            });
            for broker in &self.clients.brokers {
                self.clients.env.spawn(SessionClient::new(&member, *broker).run());
            }
            self.clients.env.spawn(member.run());
        }
    }
}

impl ShareMember {
    /// The partitions that the member wants from a broker.
    pub fn partitions_on(&self, broker: NodeId) -> BTreeSet<TopicPartition> {
        let (partitions, leaders) = (self.partitions.borrow(), self.leaders.borrow());
        partitions.iter().copied().filter(|id| leaders.get(id) == Some(&broker)).collect()
    }

    async fn run(self: Rc<Self>) {
        let (group, mut route, mut epoch) = (&self.group, Route::default(), 0);
        while !group.is_stopped.get() {
            if epoch > 0 && group.is_disturbed(LEAVE_PERCENT) {
                self.partitions.take();
                self.heartbeat(&mut route, -1).await;
                epoch = 0;
            } else if group.is_disturbed(VANISH_PERCENT) {
                group.clients.pause(6 * HEARTBEAT_MS).await;
            } else if let Some(next) = self.heartbeat(&mut route, epoch).await {
                epoch = next;
            } else {
                route.leader = None;
            }
            if self.needs_leaders.take()
                || group.clients.context.rng.chance_percent(REFRESH_PERCENT)
            {
                self.find_leaders(&mut route).await;
            }
            group.clients.pause(HEARTBEAT_MS).await;
        }
    }

    /// Returns the next epoch, or `None` if the coordinator has to be looked up.
    async fn heartbeat(&self, route: &mut Route, member_epoch: i32) -> Option<i32> {
        let (group, clients) = (&self.group, &self.group.clients);
        let topics: BTreeSet<_> = group.queues.values().map(|queue| queue.topic).collect();
        let is_full = member_epoch == 0 || route.leader.is_none();
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: is_full.then(|| topics.into_iter().map(Str::from).collect()),
        };
        let leader = clients.find_leader(route, group.log).await?;
        let response = clients.call(route, leader, &request).await?;
        clients.context.trace(|| format!("{} gets from broker {leader}: {response:?}", self.id));
        let error = group.expect("a heartbeat", response.error_code, &[COORDINATOR_ERRORS, FENCED]);
        if error != ErrorCode::None {
            return FENCED.contains(&error).then_some(0);
        }
        if let Some(assignment) = response.assignment {
            let mut initialized = self.initialized.borrow_mut();
            let mut partitions = initialized.clone();
            partitions.retain(|_| group.is_disturbed(UNASSIGNED_PERCENT));
            for topic in assignment.topic_partitions {
                let id = |partition| TopicPartition { topic_id: topic.topic_id, partition };
                partitions.extend(topic.partitions.iter().copied().map(id));
            }
            initialized.extend(&partitions);
            self.partitions.replace(partitions);
        }
        Some(response.member_epoch)
    }

    /// Asks any broker, which may name former leaders.
    async fn find_leaders(&self, route: &mut Route) {
        let clients = &self.group.clients;
        let request = MetadataRequest { topics: None, ..Default::default() };
        let Some(response) = clients.call(route, clients.random_broker(), &request).await else {
            return self.needs_leaders.set(true);
        };
        for topic in &response.topics {
            for found in topic.partitions.iter().filter(|found| found.leader_id >= 0) {
                let id =
                    TopicPartition { topic_id: topic.topic_id, partition: found.partition_index };
                self.leaders.borrow_mut().insert(id, found.leader_id);
            }
        }
    }
}
