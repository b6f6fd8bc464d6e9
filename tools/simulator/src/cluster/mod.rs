//! Deterministic simulation of a cluster. Brokers and controllers with disks and clocks of their own replicate partitions and metadata,
//! while machines, links and clocks fail. Each node is the engine with the server that users run, on a simulated wire.
//!
//! * [`layout`]: the nodes; [`machine`]: the machine of one; [`network`]: its address.
//! * [`quorum`]: the controllers, and the checks of the metadata.
//! * [`scenarios`], [`failures`]: what goes wrong, in a fixed order and at random; [`coverage`]: counts it.
//! * [`clients`], [`admin`]: clients, which compare everything with the expected state in [`super::model`]; [`replicas`]: compares the
//!   replicas at the end.
//! * [`transactions`]: transactional clients, whose history is checked at the end; [`members`]: a consumer group.
//! * [`share`]: runs with a share group in the place of these clients; [`tiering`]: runs with tiered topics; [`recoveries`]: runs
//!   with an operator; [`mirrors`]: two clusters, of which one mirrors the other.

mod admin;
mod clients;
pub mod coverage;
mod failures;
pub mod layout;
mod machine;
mod members;
pub mod mirrors;
mod network;
pub mod quorum;
pub mod recoveries;
mod replicas;
pub mod scenarios;
pub mod share;
pub mod tiering;
mod transactions;

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;

use admin::OFFSETS_PARTITIONS;
use clients::{Clients, Target};
use coverage::{Coverage, FailureKind};
use failures::Failures;
use layout::Layout;
use machine::{Crash, Machine, REQUEST_TIMEOUT_MS};
use millrace::cluster::controller_channel::ControllerChannel;
use millrace_config::cluster::ControllerTimeouts;
use millrace_formats::types::{
    Nanos, NodeId, Offset, ProducerId, TimestampMs, TopicId, TopicPartition,
};
use millrace_io::sim::Wire;
use millrace_metadata::controller::topic_name::CONSUMER_OFFSETS;
use network::{CLIENTS, link};
use quorum::changes::Changes;
use quorum::history::History;
use quorum::relay::Relay;
use quorum::voters::VoterChanges;
use scenarios::{SCENARIOS, Scenario};

use super::context::SimContext;
use super::incarnation::RunStats;
use super::model::PartitionKey;
use super::rng::Rng;
use super::shrink::Workload;
use super::{Outcome, run_catching_panics};

/// The clocks of different machines agree up to this time. Nanoseconds.
const STEP_NS: u64 = 50_000;
/// How long machines and links fail. Milliseconds.
const FAILURES_MS: u64 = 8_000;
/// How long the cluster may take to recover after that. Milliseconds.
const RECOVERY_MS_MAX: u64 = 30_000;
/// One in this many clusters has a broker with `millrace.durability=written`.
const UNFLUSHED_INTERVAL: u64 = 2;
/// A scenario needs few records, so clients are slower by this during it. Milliseconds.
const SCENARIO_PAUSE_MS: u64 = 100;
const PARTITIONS_PER_TOPIC: i32 = 2;
/// The settings of the topics in which coordinators store their state.
const COORDINATOR_LOG_CONFIGS: [(&str, &str); 2] =
    [("cleanup.policy", "compact"), ("segment.ms", "500")];
const PRODUCERS_PER_PARTITION: u16 = 2;
/// The idempotent producers do not ask for their ids. The controllers never hand out so many.
const PRODUCER_ID_MIN: ProducerId = 1 << 40;

/// The clusters on one wire. They share the time.
type Site = Rc<RefCell<Vec<Rc<Cluster>>>>;

/// A simulated cluster.
pub struct Cluster {
    context: Rc<SimContext>,
    layout: Layout,
    wire: Rc<Wire>,
    site: Site,
    /// Those of brokers and controllers.
    machines: Rc<[Machine]>,
    /// The machine of the clients, which never fails.
    outside: Machine,
    clients: Rc<Clients>,
    history: Rc<History>,
    relay: Rc<Relay>,
    voter_changes: VoterChanges,
    /// The partitions that clients use.
    targets: RefCell<Vec<Target>>,
    now: Cell<Nanos>,
    failures: RefCell<Option<Failures>>,
    coverage: Rc<RefCell<Coverage>>,
    stats: RefCell<RunStats>,
}

/// A kind of simulated clusters.
pub struct Runs<K> {
    /// Runs a seed, verbosely or not.
    pub run: fn(u64, bool) -> (Outcome, Coverage<K>),
    pub replay_arguments: fn(u64) -> String,
}

pub const RUNS: Runs<FailureKind> = Runs { run: run_and_count, replay_arguments };

/// Runs a cluster until it has recovered from all failures.
pub fn run(seed: u64, is_verbose: bool) -> Outcome {
    run_and_count(seed, is_verbose).0
}

/// The same. Also returns which failures have happened.
fn run_and_count(seed: u64, is_verbose: bool) -> (Outcome, Coverage) {
    simulate(seed, is_verbose, Layout::random, |cluster| cluster.run(seed))
}

fn simulate(
    seed: u64,
    is_verbose: bool,
    layout: fn(u64, &Rng) -> Layout,
    run: impl FnOnce(&Rc<Cluster>),
) -> (Outcome, Coverage) {
    let context = SimContext::new(seed, is_verbose, Workload::default(), None);
    let layout = layout(seed, &context.rng);
    let cluster = Cluster::new(seed, Rc::clone(&context), layout, Wire::new(seed), Site::default());
    // Each scenario runs with and without one.
    if (seed / SCENARIOS).is_multiple_of(UNFLUSHED_INTERVAL) {
        context.rng.choose(cluster.brokers()).iter().for_each(|it| it.is_durable.set(false));
    }
    let outcome = run_catching_panics(&cluster.outside.sim, &context, |stats| {
        run(&cluster);
        *stats = *cluster.stats.borrow();
    });
    let clusters = cluster.site.take();
    let hashes = clusters.iter().flat_map(|it| it.machines.iter()).map(|it| it.sim.trace_hash());
    let trace_hash = hashes.fold(outcome.trace_hash, |all, hash| all.rotate_left(7) ^ hash);
    // Tasks and packets refer to what contains them.
    clusters.iter().flat_map(|it| it.all_machines()).for_each(|it| it.crash(Crash::Kill));
    cluster.wire.clear();
    (Outcome { trace_hash, simulated_ns: cluster.now().0, ..outcome }, cluster.coverage.take())
}

/// Formats the command-line arguments that repeat a run.
pub fn replay_arguments(seed: u64) -> String {
    format!("--clusters 1 --seed {seed} --verbose")
}

impl Cluster {
    fn new(
        seed: u64,
        context: Rc<SimContext>,
        layout: Layout,
        wire: Rc<Wire>,
        site: Site,
    ) -> Rc<Self> {
        let machine = |id: NodeId| {
            let seed = seed.wrapping_mul(31).wrapping_add(u64::from(id.unsigned_abs()));
            Machine::new(id, &layout, seed, &wire)
        };
        let (machines, outside): (Rc<[Machine]>, _) =
            (layout.nodes().map(machine).collect(), machine(CLIENTS));
        let (history, coverage) = (Rc::new(History::new(Rc::clone(&context))), Rc::default());
        let (env, servers) = (outside.sim.env(0), layout.bootstrap_servers());
        let timeouts =
            ControllerTimeouts { connect_ms: REQUEST_TIMEOUT_MS, response_ms: REQUEST_TIMEOUT_MS };
        let controllers = ControllerChannel::new(&env, servers, String::new(), REQUEST_TIMEOUT_MS);
        let clients = Rc::new(Clients {
            context: Rc::clone(&context),
            env,
            brokers: layout.brokers.clone(),
            controllers: controllers.with_timeouts(timeouts),
            machines: Rc::clone(&machines),
            history: Rc::clone(&history),
            extra_pause_ms: Cell::new(SCENARIO_PAUSE_MS),
            is_ending: Cell::new(false),
            running_producers: Cell::new(0),
        });
        let now = site.borrow().first().map(|first| first.now()).unwrap_or_default();
        let cluster = Rc::new(Self {
            relay: Rc::new(Relay::new(Rc::clone(&context), Rc::clone(&coverage))),
            context,
            layout,
            wire,
            site,
            machines,
            outside,
            clients,
            history,
            voter_changes: VoterChanges::default(),
            targets: RefCell::default(),
            now: Cell::new(now),
            failures: RefCell::default(),
            coverage,
            stats: RefCell::default(),
        });
        cluster.site.borrow_mut().push(Rc::clone(&cluster));
        cluster
    }

    fn now(&self) -> Nanos {
        self.now.get()
    }

    fn all_machines(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().chain([&self.outside])
    }

    fn brokers(&self) -> &[Machine] {
        &self.machines[..self.layout.brokers.len()]
    }

    /// Separates a node from these others.
    fn fail_links(&self, isolated: NodeId, others: &[NodeId]) {
        for other in others.iter().filter(|id| **id != isolated) {
            self.wire.fail_link(link(isolated, *other));
            self.wire.fail_link(link(*other, isolated));
        }
    }

    fn machine(&self, id: NodeId) -> Option<&Machine> {
        self.machines.iter().find(|machine| machine.id == id)
    }

    /// Counts and logs a failure that happens.
    fn note(&self, kind: FailureKind, details: impl FnOnce() -> String) {
        self.coverage.borrow_mut().count(kind);
        self.context.trace(|| format!("{:?}: {kind:?}: {}", self.now(), details()));
    }

    fn start_node(&self, id: NodeId) {
        let Some(machine) = self.machine(id).filter(|machine| !machine.is_running()) else {
            return;
        };
        if self.is_expendable(id) && machine.lose_unflushed_data() {
            self.note(FailureKind::LostUnflushedData, || format!("broker {id}"));
        }
        self.stats.borrow_mut().crashes += u64::from(self.now() > Nanos::default());
        self.context.trace(|| format!("{:?}: node {id} starts", self.now()));
        self.stats.borrow_mut().incarnations += 1;
        self.relay.note_start(machine.host);
        machine.start(&self.layout, &self.history, &self.relay);
    }

    /// Whether the controllers know that a broker is gone, and other brokers have all of its committed records.
    fn is_expendable(&self, id: NodeId) -> bool {
        self.idle_controller().is_some()
            && !self.history.is_active(id)
            && !self.history.is_in_sync(id)
    }

    fn run(&self, seed: u64) {
        if self.start(seed).is_none() {
            return;
        }
        let clients = &self.clients;
        let (targets, offsets) = self.create_topics();
        self.targets.replace(targets.clone());
        let transactions = self.start_transactions(offsets);
        let changes = Rc::default();
        let positions = self.start_clients(&targets, offsets, &changes);
        let members = Self::start_members(clients, offsets);
        self.run_scenario(seed, &targets);
        self.repair();
        self.run_quorum_scenario(seed);
        self.repair();
        if self.fail_randomly(0).is_some() {
            self.check_voters();
            self.check_metadata(&changes.borrow());
            self.check_replicas(&targets, &positions);
            self.check_members(&members, targets.len());
            self.check_transactions(&transactions);
        }
        if self.context.failure().is_none() && seed % SCENARIOS == Scenario::Isolation as u64 {
            self.check_missed_deletion(targets[0]);
        }
    }

    /// Starts all nodes. Returns `None` if the run has failed.
    fn start(&self, seed: u64) -> Option<()> {
        self.repair();
        if !self.run_until(RECOVERY_MS_MAX, || !self.has_lagging_replica()) {
            self.context.fail("the brokers do not start");
            return None;
        }
        self.choose_eligible_leaders(seed);
        Some(())
    }

    /// Lets machines and links fail, and waits until the cluster has recovered and the producers have stopped. Returns `None` if the run
    /// has failed.
    fn fail_randomly(&self, extra_pause_ms: u64) -> Option<()> {
        let clients = &self.clients;
        // Random failures would hardly let a cluster work that has not recovered from the scenarios.
        self.step_when(|| {
            self.active_controller().is_some()
                && self.brokers().iter().all(|it| it.client().is_some())
        });
        clients.extra_pause_ms.set(extra_pause_ms);
        self.failures.replace(Some(Failures::new(self.now())));
        self.wait(FAILURES_MS);
        self.failures.replace(None);
        self.repair();
        clients.is_ending.set(true);
        let is_recovered = || {
            self.layout.nodes().for_each(|id| self.start_node(id));
            // A shutdown can outlast the failures, and nothing would start its node later.
            !self.machines.iter().any(|machine| machine.is_shutting_down())
                && clients.running_producers.get() == 0
                && !self.has_lagging_replica()
        };
        if !self.run_until(RECOVERY_MS_MAX, is_recovered) && self.context.failure().is_none() {
            let producers = clients.running_producers.get();
            let lagging = self.describe_lagging_replica();
            self.context.fail(format!(
                "the cluster does not recover: {producers} producers wait, {lagging}"
            ));
        }
        self.context.failure().is_none().then_some(())
    }

    /// Ends all failures, and starts the nodes that do not run.
    fn repair(&self) {
        self.context.trace(|| format!("{:?}: everything is repaired", self.now()));
        self.wire.repair_all();
        self.relay.failure.set(None);
        for machine in self.machines.iter() {
            machine.suspended_until.set(machine.suspended_until.get().min(self.now()));
            machine.repair_disk();
            if machine.has_disk_fault.get() {
                // Partitions that could not be opened stay offline until the broker is restarted.
                machine.crash(Crash::Kill);
            }
            self.start_node(machine.id);
        }
    }

    /// The same. Also waits until all replicas are in sync.
    fn recover(&self) {
        self.repair();
        self.run_until(RECOVERY_MS_MAX, || {
            self.brokers().iter().all(|it| it.client().is_some()) && !self.has_lagging_replica()
        });
    }

    fn set_wall_clocks(&self, wall_ms: TimestampMs) {
        self.machines.iter().for_each(|it| it.sim.adjust_wall_clock(wall_ms - it.wall_ms()));
    }

    fn wait(&self, ms: u64) {
        self.run_until(ms, || false);
    }

    /// Runs until `is_done`, or for `ms_max` milliseconds. Returns whether it is done.
    fn run_until(&self, ms_max: u64, is_done: impl Fn() -> bool) -> bool {
        let end = self.now().plus_ms(ms_max);
        let mut next_check = Nanos::default();
        while self.now() < end && self.context.failure().is_none() {
            self.step(end);
            if self.now() >= next_check {
                if is_done() {
                    return true;
                }
                next_check = self.now().plus_ms(1);
            }
        }
        false
    }

    /// Runs a client until it has its result. Returns `None` if that takes too long.
    fn finish<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> Option<T> {
        let result = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&result);
        self.clients.env.spawn(async move {
            let output = task.await;
            slot.replace(Some(output));
        });
        self.run_until(RECOVERY_MS_MAX, || result.borrow().is_some());
        result.take()
    }

    /// Lets all machines run until something else may happen.
    fn step(&self, end: Nanos) {
        let (now, site) = (self.now(), self.site.borrow());
        let machines = site.iter().flat_map(|it| it.all_machines()).filter_map(Machine::next_event);
        let failures = site.iter().filter_map(|it| it.failures.borrow().as_ref()?.next_event());
        let events = machines.chain(failures).chain(self.wire.next_arrival());
        let next = events.min().unwrap_or(end).min(now.plus_ms(5)).min(end);
        let now = next.max(Nanos(now.0 + STEP_NS));
        site.iter().for_each(|cluster| cluster.now.set(now));
        self.wire.run_until(now);
        for cluster in site.iter() {
            for machine in cluster.all_machines() {
                machine.run_until(now);
                cluster.supervise(machine);
            }
        }
        for cluster in site.iter() {
            if let Some(mut failures) = cluster.failures.take() {
                failures.run_until(now, cluster);
                cluster.failures.replace(Some(failures));
            }
        }
    }

    /// Reacts to the end of a process.
    fn supervise(&self, machine: &Machine) {
        let id = machine.id;
        let is_clean = match machine.supervise(self.now(), &self.history) {
            Ok(None) => return,
            Ok(Some(is_clean)) => is_clean,
            Err(error) if machine.may_be_refused.get() => {
                self.context.trace(|| format!("{:?}: {error}", self.now()));
                return machine.crash(Crash::Kill);
            }
            Err(error) => return self.context.fail(error),
        };
        self.context
            .trace(|| format!("{:?}: node {id} has stopped, clean: {is_clean}", self.now()));
        self.stats.borrow_mut().clean_stops += u64::from(is_clean);
        if let Some(failures) = &mut *self.failures.borrow_mut() {
            failures.plan_start(self.now(), id, &self.context.rng);
        }
    }

    /// Creates topics with different values of `min.insync.replicas`, and `__consumer_offsets`, whose id is returned too.
    fn create_topics(&self) -> (Vec<Target>, TopicId) {
        let mut targets = Vec::new();
        let rng = &self.context.rng;
        for min_in_sync in ["1", "2"] {
            let name = format!("min-in-sync-{min_in_sync}");
            let id = self.create_topic(
                &name,
                PARTITIONS_PER_TOPIC,
                &[("min.insync.replicas", min_in_sync)],
            );
            let mut model = self.context.model.borrow_mut();
            let topic = model.record_topic_creation(name, PARTITIONS_PER_TOPIC, 1 << 20);
            model.topic_mut(topic).id = Some(id);
            targets.extend((0..PARTITIONS_PER_TOPIC).map(|partition| Target {
                key: PartitionKey { topic, partition },
                id: TopicPartition { topic_id: id, partition },
                // Followers do not fetch partitions without news, so some are idle for long.
                pause_ms_max: if rng.chance_percent(30) { 3_000 } else { 60 },
                has_deletions: rng.chance_percent(50),
            }));
        }
        (targets, self.create_topic(CONSUMER_OFFSETS, OFFSETS_PARTITIONS, &COORDINATOR_LOG_CONFIGS))
    }

    /// Starts the clients. Returns the position of the consumer of each partition.
    fn start_clients(
        &self,
        targets: &[Target],
        offsets: TopicId,
        changes: &Rc<RefCell<Changes>>,
    ) -> Vec<Rc<Cell<Offset>>> {
        let clients = &self.clients;
        let start = |task: Pin<Box<dyn Future<Output = ()>>>| {
            clients.running_producers.set(clients.running_producers.get() + 1);
            clients.env.spawn(task);
        };
        start(Box::pin(Rc::clone(clients).change_metadata(Rc::clone(changes))));
        let (mut positions, mut producer) = (Vec::new(), PRODUCER_ID_MIN);
        for (number, target) in (0..).zip(targets) {
            for sender in 0..PRODUCERS_PER_PARTITION {
                producer += 1;
                start(Box::pin(Rc::clone(clients).produce(*target, producer, sender)));
            }
            let unreliable =
                Rc::clone(clients).produce_unreliably(*target, PRODUCERS_PER_PARTITION);
            start(Box::pin(unreliable));
            start(Box::pin(Rc::clone(clients).commit_offsets(number, offsets, *target)));
            let position = Rc::new(Cell::new(0));
            if target.has_deletions {
                start(Box::pin(Rc::clone(clients).delete_records(*target, Rc::clone(&position))));
            }
            clients.env.spawn(Rc::clone(clients).consume(*target, Rc::clone(&position)));
            positions.push(position);
        }
        positions
    }
}
