//! A cluster whose operator recovers it from failures, and makes mistakes. The last intact copy of an acknowledged record must survive
//! all of that, unless the operator destroys it or passes `--accept-loss`.
//!
//! * [`quorums`], [`copies`], [`files`]: the recoveries; [`tools`]: runs the commands of users for them.
//! * [`writers`]: the producers; [`ledger`]: what they were promised; [`audit`]: looks for it after each recovery.

mod audit;
mod copies;
mod files;
pub(super) mod ledger;
mod quorums;
mod tools;
pub(super) mod writers;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use ledger::Ledger;
use millrace_formats::types::{NodeId, TopicPartition};
use millrace_metadata::controller::topic_name::{REMOTE_LOG_METADATA, TRANSACTION_STATE};
use millrace_protocol::messages::ElectLeadersRequest;
use millrace_protocol::messages::elect_leaders::ElectLeadersRequestTopic;

use super::super::Outcome;
use super::super::mirror::seed_tools;
use super::super::rng::Rng;
use super::coverage::{Counted, Coverage};
use super::layout::{Layout, SESSION_MS};
use super::machine::{Crash, Machine};
use super::network::CLIENTS;
use super::tiering::TieredRun;
use super::{Cluster, RECOVERY_MS_MAX, Runs, simulate};

/// The number of kinds of recoveries.
pub const RECOVERIES: u64 = Recovery::ALL.len() as u64;
const RECOVERIES_PER_RUN: usize = 3;
/// Seeds that differ by a multiple of this give machines with the same disks.
const SAME_DISKS_INTERVAL: u64 = 120;
/// How long the operator waits for a leader before an unclean election. Milliseconds.
const LEADERLESS_MS_MAX: u64 = 8_000;
const POLL_INTERVAL_MS: u64 = 20;
const UNCLEAN_ELECTION: i8 = 1;

/// Two topics have three replicas and producers that never pause for long.
const PLAIN: &str = "plain";
const TIERED: &str = "tiered";
/// A tiered topic with one replica, and with transactions.
const SINGLE: &str = "single";
const SEGMENT_BYTES: usize = 2_000;

/// What the operator has to deal with. Its value is the first seed that begins with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recovery {
    /// Only a controller that lags behind survives.
    LostQuorum,
    /// A broker or a controller returns with a snapshot of its disk.
    OldBrokerDisk,
    OldControllerDisk,
    /// A copy of the cluster runs beside it, and deletes what it has.
    Drill,
    /// A new cluster gets the address of a former controller.
    ReusedAddress,
    /// All controllers start without their disks.
    EmptyControllers,
    /// A leader has lost a segment or a bit of it.
    LostSegment,
    MistypedPrefix,
    /// The only replica of a tiered log loses its producer snapshots, or all its files.
    LostSnapshots,
    LostPartition,
    /// All disks are lost. The operator may try old backups, and then restores from the bucket.
    LostCluster,
}

impl Recovery {
    const ALL: [Self; 11] = [
        Self::LostQuorum,
        Self::OldBrokerDisk,
        Self::OldControllerDisk,
        Self::Drill,
        Self::ReusedAddress,
        Self::EmptyControllers,
        Self::LostSegment,
        Self::MistypedPrefix,
        Self::LostSnapshots,
        Self::LostPartition,
        Self::LostCluster,
    ];

    fn of_seed(seed: u64) -> Self {
        Self::ALL[(seed % RECOVERIES) as usize]
    }

    /// Whether brokers have to work while their controllers are changed.
    fn needs_separate_controllers(self) -> bool {
        use Recovery::{EmptyControllers, LostQuorum, OldControllerDisk, ReusedAddress};
        matches!(self, LostQuorum | OldControllerDisk | ReusedAddress | EmptyControllers)
    }
}

impl Counted for Recovery {
    const PLURAL: &str = "recoveries";
    const CLUSTERS_MIN: u64 = RECOVERIES;

    fn all() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter()
    }
}

/// Its methods return `None` if the run has failed.
struct Operator {
    seed: u64,
    /// The cluster that clients use.
    cluster: RefCell<Rc<Cluster>>,
    store: Rc<TieredRun>,
    ledger: Rc<Ledger>,
    /// Distinguishes the further clusters, topics and producers.
    last_number: Cell<NodeId>,
}

pub const RUNS: Runs<Recovery> = Runs { run, replay_arguments };

/// Runs a cluster through several recoveries. Returns those that it has passed.
pub fn run(seed: u64, is_verbose: bool) -> (Outcome, Coverage<Recovery>) {
    let mut passed = Coverage::default();
    let (outcome, _) = simulate(seed, is_verbose, layout, |cluster| {
        seed_tools(seed);
        let operator = Operator {
            seed,
            cluster: RefCell::new(Rc::clone(cluster)),
            store: TieredRun::new(&cluster.clients),
            ledger: Rc::default(),
            last_number: Cell::default(),
        };
        if operator.work(&mut passed).is_none() {
            cluster.context.fail("a step of the operator is not possible");
        }
    });
    (outcome, passed)
}

/// Formats the command-line arguments that repeat a run.
pub fn replay_arguments(seed: u64) -> String {
    format!("--recoveries {}", super::replay_arguments(seed))
}

fn layout(seed: u64, rng: &Rng) -> Layout {
    let is_combined =
        seed / RECOVERIES % 3 == 2 && !Recovery::of_seed(seed).needs_separate_controllers();
    Layout::with_three_voters(if rng.chance_percent(30) { 4 } else { 3 }, is_combined, rng)
}

impl Operator {
    fn cluster(&self) -> Rc<Cluster> {
        Rc::clone(&self.cluster.borrow())
    }

    fn next_number(&self) -> NodeId {
        self.last_number.update(|last| last + 1);
        self.last_number.get()
    }

    fn work(&self, passed: &mut Coverage<Recovery>) -> Option<()> {
        let first = self.cluster();
        self.set_up(&first)?;
        let is_combined = first.layout.has_combined_nodes();
        let mut possible = Recovery::ALL.to_vec();
        possible.retain(|it| !(is_combined && it.needs_separate_controllers()));
        let mut recovery = Recovery::of_seed(self.seed);
        for _ in 0..RECOVERIES_PER_RUN {
            first.say(format_args!("{recovery:?}"));
            match recovery {
                Recovery::LostQuorum => self.recover_quorum(),
                Recovery::OldBrokerDisk => self.roll_broker_back(),
                Recovery::OldControllerDisk => self.roll_controller_back(),
                Recovery::Drill => self.rehearse_restore(),
                Recovery::ReusedAddress => self.reuse_address(),
                Recovery::EmptyControllers => self.start_empty_controllers(),
                Recovery::LostSegment => self.lose_segment(),
                Recovery::MistypedPrefix => self.mistype_prefix(),
                Recovery::LostSnapshots => self.lose_producer_snapshots(),
                Recovery::LostPartition => self.repair_lost_partition(),
                Recovery::LostCluster => self.lose_cluster(),
            }?;
            self.settle()?;
            self.await_uploads()?;
            self.audit()?;
            passed.count(recovery);
            recovery = *first.context.rng.choose(&possible)?;
        }
        Some(())
    }

    fn set_up(&self, cluster: &Cluster) -> Option<()> {
        for machine in cluster.machines.iter() {
            machine.has_store.set(true);
            machine.is_durable.set(true);
        }
        cluster.set_wall_clocks(cluster.clients.env.wall_ms());
        cluster.repair();
        cluster.expect("the brokers create __remote_log_metadata", || {
            !cluster.partitions_of(REMOTE_LOG_METADATA).is_empty() && !cluster.has_lagging_replica()
        })?;
        let bytes = SEGMENT_BYTES.to_string();
        let plain = [("internal.segment.bytes", &*bytes), ("min.insync.replicas", "2")];
        let tiered = [("remote.storage.enable", "true"), ("local.retention.ms", "300")];
        cluster.create_topic(PLAIN, 2, &plain);
        cluster.create_topic(TIERED, 1, &[plain, tiered].concat());
        let broker = cluster.clients.random_broker();
        cluster.create_on(broker, SINGLE, &[&plain[..1], &tiered].concat())?;
        self.start_producers();
        self.write(SINGLE, 6)?;
        self.await_uploads()
    }

    /// Starts all nodes, and waits until all replicas are in sync. An unclean election loses nothing then, because all logs are compared.
    fn settle(&self) -> Option<()> {
        let cluster = self.cluster();
        cluster.repair();
        // Until then, the metadata may not show the last failure.
        cluster.wait(2 * SESSION_MS);
        let is_whole = || {
            cluster.active_controller().is_some()
                && cluster.brokers().iter().all(|it| it.client().is_some())
                && !cluster.has_lagging_replica()
        };
        if !cluster.run_until(LEADERLESS_MS_MAX, is_whole) {
            cluster.say(format_args!("elects uncleanly: {}", cluster.describe_lagging_replica()));
            cluster.reconnect()?;
            cluster.elect_uncleanly(None);
            cluster.expect("all replicas are in sync", is_whole)?;
        }
        cluster.machines.iter().for_each(|machine| machine.may_be_refused.set(false));
        cluster.reconnect()
    }

    /// Adds machines with empty disks to the network. Nodes with the ids of the first cluster get its kinds of disks.
    fn add_cluster(&self, mut layout: Layout) -> Rc<Cluster> {
        let (other, number) = (self.cluster(), self.next_number());
        layout.hosts.insert(CLIENTS, CLIENTS + number);
        let seed = self.seed + SAME_DISKS_INTERVAL * u64::from(number.unsigned_abs());
        other.add_neighbour(seed, layout)
    }
}

impl Cluster {
    /// Adds a cluster with empty disks to the network.
    pub(super) fn add_neighbour(&self, seed: u64, layout: Layout) -> Rc<Self> {
        let (context, wire) = (Rc::clone(&self.context), Rc::clone(&self.wire));
        let cluster = Self::new(seed, context, layout, wire, Rc::clone(&self.site));
        // Its clocks catch up.
        cluster.wait(1);
        let wall_ms = self.outside.wall_ms();
        cluster.all_machines().for_each(|it| it.sim.adjust_wall_clock(wall_ms - it.wall_ms()));
        cluster
    }

    pub(super) fn say(&self, what: std::fmt::Arguments<'_>) {
        self.context.trace(|| format!("{:?}: OPERATOR: {what}", self.now()));
    }

    /// Waits for a condition that is costly to evaluate. Returns whether it holds.
    fn poll(&self, is_true: impl Fn() -> bool) -> bool {
        let end = self.now().plus_ms(RECOVERY_MS_MAX);
        while !is_true() {
            if self.now() >= end || self.context.failure().is_some() {
                return false;
            }
            self.wait(POLL_INTERVAL_MS);
        }
        true
    }

    /// Fails the run unless `what` becomes true.
    pub(super) fn expect(&self, what: &str, is_true: impl Fn() -> bool) -> Option<()> {
        if !self.poll(is_true) && self.context.failure().is_none() {
            let state = self.describe_lagging_replica();
            self.context.fail(format!("the operator waits in vain until {what}: {state}"));
        }
        self.context.failure().is_none().then_some(())
    }

    /// `None` stands for all partitions. Returns whether a controller has answered.
    fn elect_uncleanly(&self, topic_partitions: Option<Vec<ElectLeadersRequestTopic>>) -> bool {
        let clients = Rc::clone(&self.clients);
        let request = ElectLeadersRequest {
            election_type: UNCLEAN_ELECTION,
            topic_partitions,
            ..Default::default()
        };
        self.finish(async move { clients.controllers.call(&request).await.is_ok() }) == Some(true)
    }

    /// Replaces a connection to a controller that has lost its power, with a request that does nothing.
    fn reconnect(&self) -> Option<()> {
        self.expect("a controller answers", || self.elect_uncleanly(Some(Vec::new())))
    }

    fn stop(&self, machine: &Machine) -> Option<()> {
        machine.request_shutdown();
        self.expect("a node stops", || !machine.is_running())
    }

    pub(super) fn switch_off(&self) {
        self.machines.iter().for_each(|machine| machine.crash(Crash::PowerCut));
    }

    pub(super) fn first_partition(&self, topic: &str) -> Option<TopicPartition> {
        self.partitions_of(topic).first().copied()
    }

    pub(super) fn leader_of(&self, topic: &str) -> Option<&Machine> {
        self.machine(self.history.partition(self.first_partition(topic)?)?.leader)
    }

    /// Creates a topic with one partition and one replica, and waits until its broker knows it.
    pub(super) fn create_on(
        &self,
        broker: NodeId,
        topic: &str,
        configs: &[(&str, &str)],
    ) -> Option<()> {
        let mut request = self.clients.create_request(topic, 1, configs);
        request.topics[0].assignments[0].broker_ids = vec![broker];
        let id =
            TopicPartition { topic_id: self.change(request)?.topics[0].topic_id, partition: 0 };
        let machine = self.machine(broker)?;
        self.expect("a topic exists", || machine.known_epoch(id).is_some())
    }

    /// Makes this broker the only replica of a topic with one partition.
    fn move_to(&self, broker: NodeId, topic: &str) -> Option<()> {
        let id = self.first_partition(topic)?;
        self.move_partition(id, Some(vec![broker]), false);
        let has_moved = || self.history.partition(id).is_some_and(|it| it.replicas == [broker]);
        self.expect("a partition has moved", has_moved)
    }

    /// The log of the only transaction coordinator. A restore from the bucket does not bring it back.
    pub(super) fn transaction_log(&self) -> Option<TopicPartition> {
        if self.first_partition(TRANSACTION_STATE).is_none() {
            self.create_topic(TRANSACTION_STATE, 1, &[("cleanup.policy", "compact")]);
            self.expect("a topic exists", || self.first_partition(TRANSACTION_STATE).is_some())?;
        }
        self.first_partition(TRANSACTION_STATE)
    }
}
