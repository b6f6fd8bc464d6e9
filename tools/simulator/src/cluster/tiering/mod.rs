//! A cluster with tiered topics (KIP-405).
//!
//! * [`store`]: the object store; [`node`]: the settings of the nodes; [`topics`]: the topics and their operator.
//! * [`writers`], [`readers`]: the clients, which compare every response with [`expected`].
//! * [`scenarios`]: failures that come before the random ones; [`situations`]: counts what has happened.
//! * [`uploads`]: checks each deletion of local segments; [`settled`]: checks both tiers in the end.

pub(super) mod expected;
pub(super) mod node;
mod readers;
mod scenarios;
mod settled;
pub mod situations;
pub(super) mod store;
mod topics;
mod uploads;
mod writers;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;

use expected::{Batch, ExpectedLog};
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs, TopicPartition};
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::controller::topic_name::{CONSUMER_OFFSETS, REMOTE_LOG_METADATA};
use situations::Situation;
use store::{Bucket, FAULTS};
use topics::Policy;
use uploads::Uploads;

use super::super::Outcome;
use super::admin::OFFSETS_PARTITIONS;
use super::clients::Clients;
use super::coverage::Coverage;
use super::layout::Layout;
use super::{COORDINATOR_LOG_CONFIGS, Cluster, RECOVERY_MS_MAX, Runs, SCENARIO_PAUSE_MS, simulate};

pub(super) const KEY_PREFIX: &str = "cluster/";
/// How often the topics and the disks are inspected. Milliseconds.
const WATCH_INTERVAL_MS: u64 = 40;
/// The longest time for which a random fault of the store lasts. Milliseconds.
const FAULT_MS_MAX: u64 = 1_000;

/// What the store, the clients and the checks share.
pub(super) struct TieredRun {
    clients: Rc<Clients>,
    pub bucket: Bucket,
    uploads: Uploads,
    /// Also those of deleted topics.
    logs: RefCell<BTreeMap<TopicPartition, Rc<ExpectedLog>>>,
    latest_wall_ms: Cell<TimestampMs>,
    /// Whether the cluster has recovered from the last failure.
    is_recovered: Cell<bool>,
    situations: RefCell<Coverage<Situation>>,
}

/// The current leader of a partition, which knows that it leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Term {
    leader: NodeId,
    epoch: LeaderEpoch,
}

pub const RUNS: Runs<Situation> = Runs { run, replay_arguments };

/// Runs a cluster until it has recovered from all failures, and its uploads and deletions have ended.
pub fn run(seed: u64, is_verbose: bool) -> (Outcome, Coverage<Situation>) {
    let mut shared = None;
    let (outcome, _) = simulate(seed, is_verbose, Layout::random, |cluster| {
        cluster.run_tiered(seed, shared.insert(TieredRun::new(&cluster.clients)));
    });
    (outcome, shared.map(|run| run.situations.take()).unwrap_or_default())
}

/// Formats the command-line arguments that repeat a run.
pub fn replay_arguments(seed: u64) -> String {
    format!("--tiered {}", super::replay_arguments(seed))
}

impl Cluster {
    /// Runs with even seeds have transactions.
    fn run_tiered(&self, seed: u64, run: &Rc<TieredRun>) -> Option<()> {
        self.machines.iter().for_each(|machine| machine.has_store.set(true));
        self.set_wall_clocks(self.clients.env.wall_ms());
        self.start(seed)?;
        if !self.run_until(RECOVERY_MS_MAX, || !self.partitions_of(REMOTE_LOG_METADATA).is_empty())
        {
            self.context.fail("the brokers do not create __remote_log_metadata");
            return None;
        }
        self.clients.env.spawn(Rc::clone(run).watch());
        self.clients.env.spawn(Rc::clone(run).follow_metadata());
        let mut transactions = None;
        for policy in Policy::all() {
            if policy != Policy::Transactions {
                policy.with_configs(|configs| self.create_topic(&policy.topic(), 1, configs));
            } else if seed.is_multiple_of(2) {
                let offsets = self.create_topic(
                    CONSUMER_OFFSETS,
                    OFFSETS_PARTITIONS,
                    &COORDINATOR_LOG_CONFIGS,
                );
                transactions = Some(self.start_transactions(offsets));
                policy.with_configs(|configs| {
                    self.configure(ResourceKind::TOPIC, &policy.topic(), configs)
                });
            }
        }
        run.start_client(Rc::clone(run).operate());
        self.run_tiering_scenarios(run);
        run.start_client(Rc::clone(run).disturb_store());
        self.fail_randomly(SCENARIO_PAUSE_MS)?;
        run.is_recovered.set(true);
        transactions.inspect(|transactions| self.check_transactions(transactions));
        self.context.failure().is_none().then(|| self.check_settled(run))
    }
}

impl TieredRun {
    /// Creates the store of all clusters that this thread simulates.
    pub fn new(clients: &Rc<Clients>) -> Rc<Self> {
        let (bucket, uploads, logs, latest_wall_ms, is_recovered, situations) = Default::default();
        let clients = Rc::clone(clients);
        let run = Rc::new(Self {
            clients,
            bucket,
            uploads,
            logs,
            latest_wall_ms,
            is_recovered,
            situations,
        });
        node::CURRENT_RUN.set(Rc::downgrade(&run));
        run
    }

    fn count(&self, situation: Situation) {
        self.situations.borrow_mut().count(situation);
    }

    fn trace(&self, what: impl FnOnce() -> String) {
        self.clients.context.trace(|| format!("{}: {}", self.clients.env.wall_ms(), what()));
    }

    fn report(&self, what: impl Display, details: impl Display) {
        self.clients.context.fail(format!("{what}: {details}"));
    }

    /// The cluster has recovered only after such a task has ended.
    fn start_client(&self, task: impl Future<Output = ()> + 'static) {
        let clients = Rc::clone(&self.clients);
        clients.running_producers.update(|count| count + 1);
        self.clients.env.spawn(async move {
            task.await;
            clients.running_producers.update(|count| count - 1);
        });
    }

    async fn disturb_store(self: Rc<Self>) {
        let rng = &self.clients.context.rng;
        while !self.clients.is_ending.get() {
            self.bucket.fault.set(rng.choose(&FAULTS).map(|fault| (*fault, rng.log_uniform(100))));
            self.clients.pause(rng.below(FAULT_MS_MAX)).await;
        }
        self.bucket.fault.set(None);
    }

    /// Gives each new partition its clients, and checks the disks.
    async fn watch(self: Rc<Self>) {
        loop {
            self.latest_wall_ms();
            let image = self.clients.history.image();
            for policy in Policy::all() {
                let Some(topic) = image.topics.by_name(&policy.topic()) else { continue };
                for partition in topic.partitions.iter().map(|it| it.index) {
                    let id = TopicPartition { topic_id: topic.id, partition };
                    self.check_disks(&self.log(id).unwrap_or_else(|| self.add_log(id, policy)));
                }
            }
            self.clients.pause(WATCH_INTERVAL_MS).await;
        }
    }

    fn add_log(self: &Rc<Self>, id: TopicPartition, policy: Policy) -> Rc<ExpectedLog> {
        let log = Rc::new(ExpectedLog::new(id, policy));
        self.trace(|| format!("{log} is {id:?}"));
        self.logs.borrow_mut().insert(id, Rc::clone(&log));
        self.start_client(Rc::clone(self).read_anywhere(Rc::clone(&log)));
        match policy {
            Policy::Transactions => return log,
            Policy::Kept => self.start_client(Rc::clone(self).repeat_first_batch(Rc::clone(&log))),
            Policy::Trimmed | Policy::UncleanTrimmed => {
                self.start_client(Rc::clone(self).delete_records(Rc::clone(&log)))
            }
            _ => {}
        }
        self.start_client(Rc::clone(self).produce(Rc::clone(&log)));
        log
    }

    fn log(&self, id: TopicPartition) -> Option<Rc<ExpectedLog>> {
        self.logs.borrow().get(&id).cloned()
    }

    fn logs(&self) -> Vec<Rc<ExpectedLog>> {
        self.logs.borrow().values().cloned().collect()
    }

    fn exists(&self, log: &ExpectedLog) -> bool {
        self.clients.history.image().topics.partition(log.id).is_some()
    }

    fn is_in_use(&self, log: &ExpectedLog) -> bool {
        self.exists(log) && !self.clients.is_ending.get()
    }

    /// The latest time that the clock of any node has shown.
    fn latest_wall_ms(&self) -> TimestampMs {
        let clocks = self.clients.machines.iter().map(|machine| machine.wall_ms());
        self.latest_wall_ms.update(|latest| clocks.fold(latest, TimestampMs::max));
        self.latest_wall_ms.get()
    }

    fn term(&self, id: TopicPartition) -> Option<Term> {
        let image = self.clients.history.image();
        let term = image
            .topics
            .partition(id)
            .map(|it| Term { leader: it.leader, epoch: it.leader_epoch })?;
        let machine = self.clients.machines.iter().find(|it| it.id == term.leader)?;
        (machine.known_epoch(id) == Some(term.epoch)).then_some(term)
    }

    /// Whether a broker has led the partition all the time since `term` was taken.
    fn has_led(&self, log: &ExpectedLog, term: Option<Term>, broker: NodeId) -> bool {
        term.is_some_and(|it| it.leader == broker) && self.term(log.id) == term
    }

    /// Whether a broker's response has to agree with all others. Around an unclean election, only those of the leader do.
    fn is_binding(&self, log: &ExpectedLog, term: Option<Term>, broker: NodeId) -> bool {
        self.current_end(log);
        !log.policy.is_unclean() || self.is_recovered.get() || self.has_led(log, term, broker)
    }

    /// Forgets the batches that an unclean election may have discarded, and returns the end of the others.
    fn current_end(&self, log: &ExpectedLog) -> Offset {
        let epoch =
            log.policy.is_unclean().then(|| self.clients.history.unclean_epoch(log.id)).flatten();
        if log.unclean_epoch.replace(epoch) != epoch {
            self.trace(|| format!("{log} had an unclean election in epoch {epoch:?}"));
            log.batches.take();
        }
        log.end()
    }

    fn add_batch(&self, log: &ExpectedLog, batch: Batch) {
        if let Err(details) = log.add(batch) {
            self.report(format!("{log} has wrong records"), details);
        }
    }
}
