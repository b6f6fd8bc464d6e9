//! The machines, their common clock, and what has to hold at every moment.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use millrace_controller::{Quorum, QuorumSettings, QuorumStatus};
use millrace_formats::types::{LeaderEpoch, Nanos, NodeId, Offset};
use millrace_io::sim::{FileCopy, Sim, TreeCopy};
use millrace_metadata::MetadataImage;
use millrace_metadata::bootstrap::SUPPORTED_FEATURES;
use millrace_metadata::broker_config::FixedBrokerConfig;
use millrace_metadata::controller::{ClusterSettings, ControllerSettings};
use millrace_metadata::record::Endpoint;
use millrace_metadata::snapshot_schedule::SnapshotSettings;

use crate::clients;
use crate::network::{Network, Port, Process, address};

pub const DIR: &str = "/data";
pub const LOG_DIR: &str = "/data/__cluster_metadata-0";
pub const LISTENER: &str = "CONTROLLER";
pub const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
/// The machine of the clients.
const CLIENTS: NodeId = 0;
/// Later than the start of any machine.
const START: Nanos = Nanos(1 << 40);
const STEP_NANOS_MIN: u64 = 500_000;
const TIMEOUT_MS: u64 = 60_000;

/// What the controllers and clients have seen.
#[derive(Default)]
pub struct Ledger {
    pub leaders: BTreeMap<LeaderEpoch, NodeId>,
    high_watermarks: BTreeMap<LeaderEpoch, Offset>,
    /// Why controllers have stopped, or not started.
    pub failures: BTreeMap<NodeId, String>,
    /// The topics whose creation was acknowledged.
    pub topics: Vec<String>,
    pub stops_writing: bool,
    /// The machines that may belong to another cluster. Clients do not know them.
    strangers: BTreeSet<NodeId>,
    pub broker_image: Arc<MetadataImage>,
    pub broker_snapshots: u64,
    history: Vec<String>,
}

impl Ledger {
    pub fn note(&mut self, now: Nanos, event: &str) {
        self.history.push(format!("{:>6} ms: {event}", now.ms_since(START)));
    }

    pub fn check_leader(&mut self, epoch: LeaderEpoch, id: NodeId) {
        assert_eq!(*self.leaders.entry(epoch).or_insert(id), id, "two leaders of epoch {epoch}");
    }

    fn check(&mut self, before: &QuorumStatus, status: &QuorumStatus) {
        let QuorumStatus { epoch, high_watermark, .. } = *status;
        // A node that joins discards the log that it has copied from Kafka.
        let has_joined = status.log_end == 0 && !status.is_loaded && status.leader_id.is_none();
        assert!(
            high_watermark >= before.high_watermark || has_joined,
            "{before:?} became {status:?}"
        );
        if let Some(id) = status.leader_id {
            self.check_leader(epoch, id);
        }
        let earlier = self.high_watermarks.range(..epoch).map(|(_, offset)| *offset).max();
        assert!(
            !status.is_active || Some(high_watermark) > earlier,
            "{status:?} lacks {earlier:?}"
        );
        let highest = self.high_watermarks.entry(epoch).or_default();
        *highest = high_watermark.max(*highest);
    }
}

fn summary(status: &QuorumStatus) -> String {
    let QuorumStatus { role, is_active, leader_id, epoch, voters, .. } = status;
    let voters: Vec<_> = voters.iter().map(|it| (it.key.id, it.key.directory_id.0 as u8)).collect();
    format!("{role:?}, active {is_active}, epoch {epoch}, leader {leader_id:?}, voters {voters:?}")
}

/// The settings of one of the static voters 1 to `voters`.
pub fn settings(id: NodeId, voters: NodeId) -> QuorumSettings {
    let (host, port) = (address(id).host.into(), address(id).port);
    QuorumSettings {
        node_id: id,
        cluster_id: None,
        dir: DIR.into(),
        data_dirs: Vec::new(),
        endpoints: vec![Endpoint { name: LISTENER.into(), host, port, security_protocol: 0 }],
        voters: (1..=voters).map(|id| (id, address(id))).collect(),
        bootstrap_servers: Vec::new(),
        auto_join: None,
        leader_timeout_ms: 2_000,
        election_timeout_ms: 1_000,
        request_timeout_ms: 2_000,
        idle_interval_ms: 0,
        segment_bytes: 1 << 20,
        snapshots: SnapshotSettings::default(),
        controller: ControllerSettings {
            node_id: id,
            partitions_default: 1,
            replication_factor_default: 1,
            delete_topic_enable: true,
            supported_features: SUPPORTED_FEATURES.to_vec(),
        },
        cluster: ClusterSettings {
            session_timeout_ms: 3_600_000,
            has_short_sessions: false,
            leader_imbalance_check_ms: None,
            unclean_election_check_ms: 300_000,
        },
        broker_config: Arc::new(FixedBrokerConfig::new(Default::default())),
        initial_credentials: Vec::new(),
        own_credentials: Vec::new(),
    }
}

/// Three voters that have committed some topics, beside other machines that are not started. Returns the leader too.
pub fn running(others: impl IntoIterator<Item = QuorumSettings>) -> (Cluster, NodeId) {
    let voter = |id| QuorumSettings { cluster_id: Some(CLUSTER_ID.to_owned()), ..settings(id, 3) };
    let mut cluster = Cluster::new(0, (1..=3).map(voter).chain(others));
    (1..=3).for_each(|host| cluster.start(host));
    cluster.wait_for_writes(10);
    let leader = cluster.leader().expect("it has acknowledged writes");
    (cluster, leader)
}

/// Repeats a scenario for more and more changes of a disk, until it returns that there were not so many. `QUORUM_STEP=1` leaves none out.
pub fn at_each_change(scenario: impl Fn(u64) -> bool) {
    let step: u64 = std::env::var("QUORUM_STEP").map_or(9, |text| text.parse().expect("a number"));
    let count = (1..).take_while(|round| scenario(round * step)).count();
    assert!(count > 0, "there were fewer than {step} changes");
}

pub struct Machine {
    pub sim: Sim,
    pub settings: QuorumSettings,
    pub is_started: bool,
    pub is_paused: bool,
}

impl Machine {
    fn new(sim: Sim, settings: QuorumSettings) -> Self {
        Self { sim, settings, is_started: false, is_paused: false }
    }
}

fn new_sim(seed: u64, host: NodeId, now: Nanos) -> Sim {
    let sim = Sim::new(seed << 8 | u64::from(host.cast_unsigned()));
    sim.suspend_until(now);
    sim
}

pub struct Cluster {
    seed: u64,
    pub now: Nanos,
    pub machines: BTreeMap<NodeId, Machine>,
    clients: Sim,
    pub network: Rc<Network>,
    pub ledger: Rc<RefCell<Ledger>>,
}

impl Cluster {
    /// Machines with the numbers from 1 on, whose controllers are not started yet, and running clients.
    pub fn new(seed: u64, settings: impl IntoIterator<Item = QuorumSettings>) -> Self {
        let sim = |host| new_sim(seed, host, START);
        let machine = |(host, settings)| (host, Machine::new(sim(host), settings));
        let machines: BTreeMap<_, _> = (1..).zip(settings).map(machine).collect();
        let (clients, network, ledger) = (sim(CLIENTS), Rc::default(), Rc::default());
        let port = Port { network: Rc::clone(&network), env: clients.env(0), host: CLIENTS };
        clients::spawn(&port, machines.keys().copied().collect(), &ledger);
        Self { seed, now: START, machines, clients, network, ledger }
    }

    pub fn add_stranger(&mut self, host: NodeId, settings: QuorumSettings) {
        self.machines.insert(host, Machine::new(new_sim(self.seed, host, self.now), settings));
        self.ledger.borrow_mut().strangers.insert(host);
    }

    pub fn hosts(&self) -> Vec<NodeId> {
        self.machines.keys().copied().collect()
    }

    pub fn machine(&mut self, host: NodeId) -> &mut Machine {
        self.machines.get_mut(&host).expect("the machine exists")
    }

    pub fn note(&self, event: &str) {
        self.ledger.borrow_mut().note(self.now, event);
    }

    pub fn start(&mut self, host: NodeId) {
        let machine = self.machine(host);
        if std::mem::replace(&mut machine.is_started, true) {
            return;
        }
        let (env, settings) = (machine.sim.env(0), machine.settings.clone());
        self.note(&format!("start {host}"));
        self.network.dark.borrow_mut().remove(&host);
        let (network, ledger) = (Rc::clone(&self.network), Rc::clone(&self.ledger));
        env.clone().spawn(async move {
            let port = Port { network: Rc::clone(&network), env: env.clone(), host };
            let failure = match Quorum::start(env.clone(), settings, port).await {
                Ok(quorum) => {
                    let process = Rc::new(Process::new(env, quorum));
                    network.listening.borrow_mut().insert(host, Rc::clone(&process));
                    watch(host, &process, &ledger).await
                }
                Err(error) => error.to_string(),
            };
            ledger.borrow_mut().failures.insert(host, failure);
        });
    }

    pub fn start_all(&mut self) {
        self.hosts().into_iter().for_each(|host| self.start(host));
    }

    pub fn kill(&mut self, host: NodeId) {
        self.end(host, "kill", Sim::kill);
    }

    pub fn cut_power(&mut self, host: NodeId) {
        self.network.dark.borrow_mut().insert(host);
        self.end(host, "cut the power of", Sim::power_cut);
    }

    pub fn stop(&mut self, host: NodeId) {
        if self.process(host).is_some() && !self.machines[&host].is_paused {
            self.note(&format!("ask {host} to stop"));
            self.on(host, async |quorum| quorum.stop().await);
            self.kill(host);
        }
    }

    /// Kills a controller, and removes [`DIR`] or [`LOG_DIR`].
    pub fn lose(&mut self, host: NodeId, dir: &str) {
        self.end(host, &format!("remove {dir} of"), Sim::kill);
        self.machine(host)
            .sim
            .replace_tree(Path::new(dir), &TreeCopy::new())
            .expect("it is removed");
    }

    /// Replaces [`DIR`].
    pub fn install(&self, host: NodeId, tree: &TreeCopy) {
        self.machines[&host].sim.replace_tree(Path::new(DIR), tree).expect("it is replaced");
    }

    pub fn edit_last_segment(&self, host: NodeId, edit: impl FnOnce(&mut Vec<u8>)) {
        let mut tree = self.machines[&host].sim.copy_tree(Path::new(DIR));
        let segment =
            tree.iter_mut().rfind(|(path, _)| path.extension().is_some_and(|it| it == "log"));
        let file = segment.and_then(|(_, file)| file.as_mut()).expect("there is a segment");
        let mut bytes = file.written_bytes();
        edit(&mut bytes);
        *file = FileCopy::new(&bytes);
        self.install(host, &tree);
    }

    /// Cuts the power of a machine as soon as its disk has changed this often, and starts it again. Returns false if `is_over` comes first.
    pub fn restart_after(
        &mut self,
        host: NodeId,
        changes: u64,
        is_over: impl Fn(&Self) -> bool,
    ) -> bool {
        let version = self.machines[&host].sim.disk_version() + changes;
        let end = self.now.plus_ms(TIMEOUT_MS);
        while !is_over(self) {
            assert!(self.now < end, "the disk of {host} has stopped changing");
            let Machine { sim, is_paused, .. } = &self.machines[&host];
            while !is_paused
                && sim.disk_version() < version
                && sim.next_event().is_some_and(|at| at <= self.now.plus_ms(2))
            {
                sim.run_steps(1);
            }
            if sim.disk_version() >= version {
                self.cut_power(host);
                self.start(host);
                return true;
            }
            self.run_for(1);
        }
        false
    }

    /// Cuts a machine off from the other controllers, but not from the clients.
    pub fn isolate(&self, host: NodeId) {
        let cuts = self.machines.keys().flat_map(|other| [(*other, host), (host, *other)]);
        self.network.cuts.borrow_mut().extend(cuts);
    }

    /// Starts a controller that has to fail, and ends it. Returns its message.
    pub fn failure_of(&mut self, host: NodeId) -> String {
        self.start(host);
        self.wait_for("a failure", |cluster| cluster.ledger.borrow().failures.contains_key(&host));
        self.kill(host);
        self.ledger.borrow_mut().failures.remove(&host).expect("it has failed")
    }

    /// Runs a task in the process of a controller, and waits for it.
    pub fn on<T: 'static>(
        &mut self,
        host: NodeId,
        task: impl AsyncFnOnce(&Quorum) -> T + 'static,
    ) -> T {
        let (process, result) = (self.process(host).expect("it runs"), Rc::new(Cell::new(None)));
        let slot = Rc::clone(&result);
        process.env.clone().spawn(async move { slot.set(Some(task(&process.quorum).await)) });
        let end = self.now.plus_ms(TIMEOUT_MS);
        loop {
            if let Some(result) = result.take() {
                return result;
            }
            assert!(self.now < end, "a task on {host} does not end");
            self.run_for(1);
        }
    }

    pub fn image(&self, host: NodeId) -> Arc<MetadataImage> {
        self.process(host).expect("it runs").quorum.image()
    }

    fn end(&mut self, host: NodeId, event: &str, end: fn(&Sim)) {
        self.note(&format!("{event} {host}"));
        self.network.listening.borrow_mut().remove(&host).inspect(|process| process.end());
        let machine = self.machine(host);
        (machine.is_started, machine.is_paused) = (false, false);
        end(&machine.sim);
    }

    pub fn process(&self, host: NodeId) -> Option<Rc<Process>> {
        self.network.listening.borrow().get(&host).cloned()
    }

    pub fn status(&self, host: NodeId) -> QuorumStatus {
        self.process(host).map(|process| process.quorum.status()).unwrap_or_default()
    }

    /// The machine of the active controller, if no later one is known.
    pub fn leader(&self) -> Option<NodeId> {
        let (epoch, id) =
            self.ledger.borrow().leaders.last_key_value().map(|(epoch, id)| (*epoch, *id))?;
        let status = self.status(id);
        (status.is_active && status.epoch == epoch).then_some(id)
    }

    pub fn run_for(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        while self.now < end {
            let running = self.machines.values().filter(|it| !it.is_paused).map(|it| &it.sim);
            let next = running.chain([&self.clients]).filter_map(Sim::next_event).min();
            self.now = next.unwrap_or(end).min(end).max(Nanos(self.now.0 + STEP_NANOS_MIN));
            self.clients.run_until(self.now);
            for machine in self.machines.values() {
                let advance = if machine.is_paused { Sim::suspend_until } else { Sim::run_until };
                advance(&machine.sim, self.now);
            }
        }
    }

    /// Runs until the condition holds. No controller may fail meanwhile, unless that fulfils it.
    pub fn wait_for(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let end = self.now.plus_ms(TIMEOUT_MS);
        while !holds(self) {
            self.check_no_failure();
            assert!(self.now < end, "waited in vain for {what}");
            self.run_for(100);
        }
    }

    pub fn check_no_failure(&self) {
        assert_eq!(self.ledger.borrow().failures, BTreeMap::new());
    }

    pub fn wait_for_writes(&mut self, count: usize) {
        let wanted = self.ledger.borrow().topics.len() + count;
        self.wait_for("writes", |cluster| cluster.ledger.borrow().topics.len() >= wanted);
    }

    /// Stops the writes, and checks that the broker and all running controllers end with the same metadata, which lack nothing.
    pub fn check_convergence(&mut self) {
        self.wait_for_writes(2);
        self.ledger.borrow_mut().stops_writing = true;
        self.wait_for("equal offsets", |cluster| {
            let offset = cluster.ledger.borrow().broker_image.provenance.offset + 1;
            let started = cluster.machines.iter().filter(|(_, machine)| machine.is_started);
            let mut statuses = started.map(|(host, _)| cluster.status(*host));
            statuses.all(|it| (it.high_watermark, it.log_end) == (offset, offset))
        });
        self.check_no_failure();
        let ledger = self.ledger.borrow();
        for process in self.network.listening.borrow().values() {
            assert_eq!(process.quorum.image(), ledger.broker_image);
        }
        self.check_nothing_is_lost(&ledger.broker_image);
    }

    pub fn check_nothing_is_lost(&self, image: &MetadataImage) {
        let ledger = self.ledger.borrow();
        let lost = ledger.topics.iter().filter(|it| image.topics.by_name(it).is_none());
        assert_eq!(lost.collect::<BTreeSet<_>>(), BTreeSet::new(), "acknowledged topics are lost");
    }

    pub fn trace(&self) -> Vec<u64> {
        self.machines
            .values()
            .map(|it| &it.sim)
            .chain([&self.clients])
            .map(Sim::trace_hash)
            .collect()
    }
}

/// Checks each status of a controller. Returns why it has failed.
async fn watch(host: NodeId, process: &Process, ledger: &RefCell<Ledger>) -> String {
    let mut seen = QuorumStatus::default();
    loop {
        let status = process.quorum.changed(&seen).await;
        let (mut ledger, text) = (ledger.borrow_mut(), summary(&status));
        if text != summary(&seen) {
            let offsets = status.high_watermark..status.log_end;
            ledger.note(process.env.now(), &format!("    {host}: {text}, {offsets:?}"));
        }
        if !ledger.strangers.contains(&host) {
            ledger.check(&seen, &status);
        }
        if let Some(failure) = status.failure {
            return failure;
        }
        seen = status;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}:\n{}", self.seed, self.ledger.borrow().history.join("\n"));
        }
    }
}
