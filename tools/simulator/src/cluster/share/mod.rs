//! A cluster whose clients are a share group (KIP-932) and its producers.
//!
//! * [`queues`]: the topics and their producers; [`members`], [`session`]: the consumers.
//! * [`scenarios`]: failures that come before the random ones; [`situations`]: counts what has happened.
//! * [`history`]: what the clients have seen; [`logs`]: adds what the logs have in the end; [`checker`]: judges it.

mod checker;
mod history;
mod logs;
mod members;
mod queues;
mod scenarios;
mod session;
pub mod situations;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use history::{Exchange, Moment, SessionNumber};
use millrace_coordinators::group::partition_for;
use millrace_formats::types::{NodeId, TopicPartition};
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::controller::topic_name::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use millrace_metadata::features::SHARE_VERSION;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::DescribeShareGroupOffsetsRequest;
use millrace_protocol::messages::describe_share_group_offsets::DescribeShareGroupOffsetsRequestGroup;
use queues::{Queue, SMALL_SEGMENTS};
use situations::Situation;

use super::super::Outcome;
use super::admin::OFFSETS_PARTITIONS;
use super::clients::{Clients, Route};
use super::coverage::Coverage;
use super::layout::Layout;
use super::{
    COORDINATOR_LOG_CONFIGS, Cluster, PARTITIONS_PER_TOPIC, RECOVERY_MS_MAX, Runs, simulate,
};

/// The key of a share coordinator has colons too.
const GROUP: &str = "work:queue";
const DEAD_LETTERS: &str = "dlq.work";
/// The shortest lock that Kafka allows. Milliseconds.
const LOCK_MS: u64 = 1_000;
const DELIVERY_LIMIT: i16 = 4;
/// The shortest time between two requests of a client. Milliseconds.
const PAUSE_MS_MIN: u64 = 20;
const LAG_INTERVAL_MS: u64 = 100;

/// What these clusters add to `server.properties`.
pub(super) const PROPERTIES: &str = "
    log.retention.check.interval.ms=200
    group.share.min.heartbeat.interval.ms=150
    group.share.heartbeat.interval.ms=150
    group.share.min.session.timeout.ms=900
    group.share.session.timeout.ms=900
    group.share.min.record.lock.duration.ms=1000
    group.share.initialize.retry.interval.ms=1500
    share.coordinator.write.timeout.ms=300
    share.coordinator.snapshot.update.records.per.snapshot=20
    share.coordinator.state.topic.prune.interval.ms=700
    share.coordinator.cold.partition.snapshot.interval.ms=900";
/// `log.cleaner.backoff.ms`
pub(super) const CLEANER_BACKOFF_MS: u64 = 200;

/// What the clients share.
struct ShareClients {
    clients: Rc<Clients>,
    /// Where the group is stored.
    log: TopicPartition,
    queues: BTreeMap<TopicPartition, Queue>,
    situations: Rc<RefCell<Coverage<Situation>>>,
    last_session: Cell<SessionNumber>,
    /// Requests of sessions that are not in the history yet.
    requests_in_flight: Cell<u64>,
    is_stopped: Cell<bool>,
    /// They are reported together in the end, because one may explain another.
    defects: RefCell<BTreeSet<String>>,
}

pub const RUNS: Runs<Situation> = Runs { run, replay_arguments };

/// Runs a cluster until it has recovered from all failures, and the group has finished all records.
pub fn run(seed: u64, is_verbose: bool) -> (Outcome, Coverage<Situation>) {
    let situations = Rc::default();
    let (outcome, _) = simulate(seed, is_verbose, Layout::random, |cluster| {
        cluster.run_share_group(seed, &situations);
    });
    (outcome, situations.take())
}

/// Formats the command-line arguments that repeat a run.
pub fn replay_arguments(seed: u64) -> String {
    format!("--share-groups {}", super::replay_arguments(seed))
}

impl Cluster {
    /// With even seeds, the group also reads committed transactions. With odd ones, it starts at the latest offsets.
    fn run_share_group(
        &self,
        seed: u64,
        situations: &Rc<RefCell<Coverage<Situation>>>,
    ) -> Option<()> {
        self.machines.iter().for_each(|machine| machine.has_share_groups.set(true));
        self.start(seed)?;
        self.clients.extra_pause_ms.set(PAUSE_MS_MIN);
        let offsets =
            self.create_topic(CONSUMER_OFFSETS, OFFSETS_PARTITIONS, &COORDINATOR_LOG_CONFIGS);
        let transactions = seed.is_multiple_of(2).then(|| self.start_transactions(offsets));
        self.configure_share_group(transactions.is_some());
        let partition = partition_for(GROUP, OFFSETS_PARTITIONS);
        let group = Rc::new(ShareClients {
            clients: Rc::clone(&self.clients),
            log: TopicPartition { topic_id: offsets, partition },
            queues: self.create_queues(),
            situations: Rc::clone(situations),
            last_session: Cell::default(),
            requests_in_flight: Cell::default(),
            is_stopped: Cell::default(),
            defects: RefCell::default(),
        });
        group.start_members();
        if transactions.is_none() {
            self.drain(&group);
        }
        group.start_producers();
        self.run_share_scenarios(&group);
        self.fail_randomly(PAUSE_MS_MIN)?;
        transactions.inspect(|transactions| self.check_transactions(transactions));
        self.drain(&group);
        self.feed_idle_members(&group);
        self.drain(&group);
        group.is_stopped.set(true);
        self.run_until(RECOVERY_MS_MAX, || group.requests_in_flight.get() == 0).then_some(())?;
        self.context.check(self.read_share_logs(&group).and_then(|()| group.check()));
        Some(())
    }

    fn configure_share_group(&self, has_transactions: bool) {
        let rng = &self.context.rng;
        self.set_feature(SHARE_VERSION, 2);
        self.create_topic(SHARE_GROUP_STATE, PARTITIONS_PER_TOPIC, &[SMALL_SEGMENTS]);
        self.create_topic(DEAD_LETTERS, 1, &[("errors.deadletterqueue.group.enable", "true")]);
        let (reset, isolation) = match has_transactions {
            true => ("earliest", "read_committed"),
            false => ("latest", "read_uncommitted"),
        };
        let (lock_ms, delivery_limit) = (LOCK_MS.to_string(), DELIVERY_LIMIT.to_string());
        let configs = [
            ("share.auto.offset.reset", reset),
            ("share.isolation.level", isolation),
            ("share.assignment.interval.ms", "100"),
            ("share.record.lock.duration.ms", &lock_ms),
            ("share.delivery.count.limit", &delivery_limit),
            (
                "share.partition.max.record.locks",
                if rng.chance_percent(70) { "100" } else { "2000" },
            ),
            ("millrace.share.retry.backoff.ms", if rng.chance_percent(60) { "0" } else { "30" }),
            ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ];
        self.context.trace(|| format!("the share group has {configs:?}"));
        self.configure(ResourceKind::GROUP, GROUP, &configs);
    }

    /// Waits until the coordinators say that the group has no lag.
    fn drain(&self, group: &Rc<ShareClients>) {
        let left = Rc::new(RefCell::new(vec!["its offsets cannot be described".to_owned()]));
        let (task, lagging) = (Rc::clone(group), Rc::clone(&left));
        self.clients.env.spawn(async move {
            let mut route = Route::default();
            while !lagging.borrow().is_empty() {
                task.clients.pause(LAG_INTERVAL_MS).await;
                match task.describe_lag(&mut route).await {
                    Some(found) => *lagging.borrow_mut() = found,
                    None => route.leader = None,
                }
            }
        });
        if !self.run_until(RECOVERY_MS_MAX, || left.borrow().is_empty()) {
            group.report(format!("the share group keeps its lag: {}", left.borrow().join(", ")));
        }
    }
}

impl ShareClients {
    fn count(&self, situation: Situation) {
        self.situations.borrow_mut().count(situation);
    }

    fn report(&self, defect: String) {
        self.clients.context.trace(|| format!("WRONG: {defect}"));
        self.defects.borrow_mut().insert(defect);
    }

    /// Decodes an error code, and reports it unless it is expected.
    fn expect(&self, what: &str, code: i16, expected: &[&[ErrorCode]]) -> ErrorCode {
        let error = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        if error != ErrorCode::None && !expected.iter().any(|list| list.contains(&error)) {
            self.report(format!("{what} fails with {}", error.name()));
        }
        error
    }

    /// Decides whether a client misbehaves. None does after the last failure.
    fn is_disturbed(&self, percent: u64) -> bool {
        !self.clients.is_ending.get() && self.clients.context.rng.chance_percent(percent)
    }

    /// Describes the partitions that are not known to be without lag. Returns `None` after any error.
    async fn describe_lag(&self, route: &mut Route) -> Option<Vec<String>> {
        let group = DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
        let leader = self.clients.find_leader(route, self.log).await?;
        let response = self.clients.call(route, leader, &request).await?;
        let topics = &response.groups.first().filter(|group| group.error_code == 0)?.topics;
        let describe = |queue: &Queue| {
            let topics = topics.iter().filter(|topic| topic.topic_id == queue.id.topic_id);
            let mut partitions = topics.flat_map(|topic| &topic.partitions);
            let found = partitions.find(|it| it.partition_index == queue.id.partition);
            found
                .is_none_or(|it| it.error_code != 0 || it.lag != 0)
                .then(|| format!("{queue} {found:?}"))
        };
        Some(self.queues.values().filter_map(describe).collect())
    }

    /// Looks at a broker before a request is sent to it.
    fn moment(&self, broker: NodeId, id: TopicPartition) -> Moment {
        let machine = self.clients.machines.iter().find(|it| it.id == broker).expect("it exists");
        Moment {
            us: machine.local_time(self.clients.env.now()).0 / 1_000,
            epoch: machine.known_epoch(id).unwrap_or(-1),
            place: (machine.client().map(|client| client.owner(id)), machine.moves.get()),
        }
    }

    /// Looks at it again after the response.
    fn exchange(&self, broker: NodeId, id: TopicPartition, sent: Moment) -> Exchange {
        let now = self.moment(broker, id);
        let latest = self.clients.history.image().topics.partition(id).map(|it| it.leader_epoch);
        let epoch = latest.unwrap_or_default().max(now.epoch);
        Exchange { broker, sent, answered: Moment { epoch, ..now } }
    }

    fn check(&self) -> Result<(), String> {
        for queue in self.queues.values() {
            let history = queue.history.borrow();
            situations::count_in(&history, &mut self.situations.borrow_mut());
            for (violation, offsets) in history.check() {
                let (count, first, events) =
                    (offsets.len(), offsets[0], history.describe(offsets[0]));
                self.report(format!(
                    "{violation:?}: {count} records of {queue}, first {first}{events}"
                ));
            }
        }
        let defects = Vec::from_iter(self.defects.take());
        if defects.is_empty() { Ok(()) } else { Err(defects.join("\n")) }
    }
}
