//! Random failures of the cluster. Each one ends after a random time.

use std::collections::BTreeMap;

use millrace_engine::boot::METADATA_DIR;
use millrace_formats::types::{Nanos, NodeId};
use millrace_io::sim::{FaultRule, Link, OpKind};

use super::super::rng::Rng;
use super::Cluster;
use super::clients::append_late;
use super::coverage::FailureKind;
use super::machine::{Crash, Machine};
use super::network::{CLIENTS, address, link};
use super::quorum::relay::{APIS, MessageFailure};
use super::scenarios::stall;

/// The longest time between two failures, and the longest duration of one. Milliseconds.
const INTERVAL_MS_MAX: u64 = 700;
const DURATION_MS_MAX: u64 = 3_000;
/// A power cut of controllers waits for up to this many changes of a disk: a vote or a snapshot takes several.
const DISK_CHANGES_MAX: u64 = 12;
/// How long only brokers fail at first. Few records are written while controllers fail too. Milliseconds.
const BROKERS_ONLY_MS: u64 = 3_000;

/// What happens at a later time.
#[derive(Debug, Clone)]
enum Event {
    /// The next failure.
    Fail,
    StartNode(NodeId),
    RepairLinks(Vec<Link>),
    RepairDisk(NodeId),
    RepairRelay,
}

/// A power cut that waits until a controller writes.
struct PowerCut {
    writer: NodeId,
    /// The state of its disk from which on the cut is due.
    disk_version: u64,
    kind: FailureKind,
}

/// The planned events.
pub struct Failures {
    events: BTreeMap<(Nanos, u64), Event>,
    planned: u64,
    power_cut: Option<PowerCut>,
    brokers_only_until: Nanos,
}

impl Failures {
    pub fn new(now: Nanos) -> Self {
        let brokers_only_until = now.plus_ms(BROKERS_ONLY_MS);
        let mut failures =
            Self { events: BTreeMap::new(), planned: 0, power_cut: None, brokers_only_until };
        failures.plan(now, Event::Fail);
        failures
    }

    fn plan(&mut self, at: Nanos, event: Event) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    /// Plans to start a node that has stopped.
    pub fn plan_start(&mut self, now: Nanos, id: NodeId, rng: &Rng) {
        let pause_ms = rng.log_uniform(DURATION_MS_MAX);
        self.plan(now.plus_ms(pause_ms), Event::StartNode(id));
    }

    /// Returns when the next event is due.
    pub fn next_event(&self) -> Option<Nanos> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// Executes the events that are due.
    pub fn run_until(&mut self, now: Nanos, cluster: &Cluster) {
        let is_due = |cut: &mut PowerCut| {
            cluster.machine(cut.writer).is_some_and(|it| it.sim.disk_version() > cut.disk_version)
        };
        if let Some(PowerCut { writer, kind, .. }) = self.power_cut.take_if(is_due) {
            cluster.note(kind, || format!("while controller {writer} writes"));
            let is_affected =
                |it: &&Machine| it.id == writer || kind == FailureKind::QuorumPowerCut;
            self.cut_power(now, cluster.controllers().filter(is_affected), &cluster.context.rng);
        }
        while let Some(first) = self.events.first_entry().filter(|first| first.key().0 <= now) {
            match first.remove() {
                Event::Fail => {
                    let rng = &cluster.context.rng;
                    if let Some(target) = rng.choose(&cluster.targets.borrow())
                        && rng.chance_percent(30)
                    {
                        cluster.append_backlog(*target);
                    }
                    self.fail(now, cluster);
                    let pause_ms = rng.log_uniform(INTERVAL_MS_MAX);
                    self.plan(now.plus_ms(pause_ms), Event::Fail);
                }
                Event::StartNode(id) => {
                    let machine = cluster.machine(id).filter(|machine| !machine.is_running());
                    if let Some(machine) =
                        machine.filter(|it| can_lose_disk(cluster, it) && it.is_broker)
                        && cluster.context.rng.chance_percent(30)
                    {
                        cluster.note(FailureKind::EmptyDisk, || format!("broker {id}"));
                        machine.replace_disk();
                    }
                    cluster.start_node(id);
                }
                Event::RepairDisk(id) => {
                    cluster.machine(id).into_iter().for_each(Machine::repair_disk);
                }
                Event::RepairRelay => cluster.relay.failure.set(None),
                Event::RepairLinks(links) => {
                    cluster.context.trace(|| format!("{now:?}: repaired {links:?}"));
                    links.into_iter().for_each(|link| cluster.wire.repair_link(link));
                }
            }
        }
    }

    fn cut_power<'a>(
        &mut self,
        now: Nanos,
        machines: impl Iterator<Item = &'a Machine>,
        rng: &Rng,
    ) {
        for machine in machines.filter(|machine| machine.is_running()) {
            machine.crash(Crash::PowerCut);
            self.plan_start(now, machine.id, rng);
        }
    }

    /// Lets something fail. Returns `None` if the chosen failure is not possible now.
    fn fail(&mut self, now: Nanos, cluster: &Cluster) -> Option<()> {
        let rng = &cluster.context.rng;
        let (kind, duration_ms) = (choose_kind(rng), rng.log_uniform(DURATION_MS_MAX));
        let end = now.plus_ms(duration_ms);
        let is_any = now >= self.brokers_only_until;
        let may_fail = |machine: &&Machine| machine.is_running() && (machine.is_broker || is_any);
        let machine = choose_machine(cluster, kind).filter(may_fail)?;
        let partition = rng.choose(&cluster.history.partitions())?.0;
        let id = machine.id;
        let mut details = format!("node {id} for {duration_ms} ms");
        match kind {
            FailureKind::Kill | FailureKind::ControllerKill | FailureKind::PowerCut => {
                machine.crash(if kind == FailureKind::PowerCut {
                    Crash::PowerCut
                } else {
                    Crash::Kill
                });
                self.plan(end, Event::StartNode(id));
            }
            FailureKind::TotalPowerCut => {
                self.cut_power(now, cluster.machines.iter().filter(may_fail), rng)
            }
            FailureKind::Shutdown | FailureKind::ControllerShutdown => machine.request_shutdown(),
            FailureKind::Suspension | FailureKind::ControllerSuspension => {
                machine.suspended_until.set(end)
            }
            FailureKind::ClockJump => machine.advance_clock(duration_ms),
            FailureKind::WallClockChange => {
                let ms = i64::try_from(duration_ms).unwrap_or_default();
                machine.sim.adjust_wall_clock(if rng.chance_percent(50) { ms } else { -ms });
            }
            FailureKind::Election => {
                details = format!("{partition:?}");
                cluster.move_partition(partition, None, true);
            }
            FailureKind::Reassignment => {
                let replicas = choose_replicas(cluster);
                details = format!("{partition:?} to {replicas:?}");
                cluster.move_partition(partition, Some(replicas), false);
            }
            FailureKind::LogDirMove => {
                details = format!("{partition:?} on broker {id}");
                machine.move_partition(partition, rng);
            }
            // A failed flush would lose records that the broker has acknowledged. A controller stops after it, and needs an operator.
            FailureKind::DiskError => {
                let is_harmless =
                    machine.is_durable.get() && !cluster.layout.controllers.contains(&id);
                is_harmless.then(|| machine.fail_disk(rng))?;
            }
            FailureKind::FullDisk | FailureKind::FullControllerDisk => {
                machine.fill_disk(rng.log_uniform(400_000));
                self.plan(end, Event::RepairDisk(id));
            }
            FailureKind::LinkFailure | FailureKind::ControllerLinkFailure => {
                let links = links_to_fail(cluster, id);
                details = format!("{links:?} for {duration_ms} ms");
                links.iter().for_each(|link| cluster.wire.fail_link(*link));
                self.plan(end, Event::RepairLinks(links));
            }
            FailureKind::LateAppend => {
                let target = *rng.choose(&cluster.targets.borrow())?;
                append_late(&cluster.context, machine.client()?, target);
            }
            FailureKind::LostRequest
            | FailureKind::DelayedRequest
            | FailureKind::LostResponse
            | FailureKind::DelayedResponse => {
                let api = rng.choose(&APIS).copied().filter(|_| rng.chance_percent(60));
                let percent = if api.is_some() { 100 } else { 30 };
                cluster.relay.failure.set(Some(MessageFailure { kind, api, percent }));
                self.plan(end, Event::RepairRelay);
                // The relay counts the messages that are affected.
                return Some(());
            }
            _ => return self.fail_controller(kind, end, machine, cluster),
        }
        cluster.note(kind, || details);
        Some(())
    }

    /// The failures that only controllers have.
    fn fail_controller(
        &mut self,
        kind: FailureKind,
        end: Nanos,
        machine: &Machine,
        cluster: &Cluster,
    ) -> Option<()> {
        let (id, duration_ms) = (machine.id, end.ms_since(cluster.now()));
        match kind {
            FailureKind::StalledMetadataFlush => {
                machine.sim.add_fault(FaultRule::Next(
                    OpKind::Sync,
                    METADATA_DIR.to_owned(),
                    stall(duration_ms),
                ));
            }
            FailureKind::EmptyControllerDisk => {
                can_lose_disk(cluster, machine).then(|| machine.crash(Crash::PowerCut))?;
                machine.replace_disk();
                self.plan(end, Event::StartNode(id));
            }
            // These are counted when they take effect.
            FailureKind::ControllerPowerCut | FailureKind::QuorumPowerCut => {
                let disk_version =
                    machine.sim.disk_version() + cluster.context.rng.below(DISK_CHANGES_MAX);
                self.power_cut = Some(PowerCut { writer: id, disk_version, kind });
                return Some(());
            }
            FailureKind::VoterRemoval => return cluster.remove_voter(machine),
            FailureKind::VoterAddition => return cluster.restore_voter(),
            _ => unreachable!("{kind:?} has no weight"),
        }
        cluster.note(kind, || format!("node {id} for {duration_ms} ms"));
        Some(())
    }
}

/// Whether other nodes have all that a node has promised to keep.
fn can_lose_disk(cluster: &Cluster, machine: &Machine) -> bool {
    let is_controller = cluster.layout.controllers.contains(&machine.id);
    (!machine.is_broker || cluster.is_expendable(machine.id))
        && (!is_controller || cluster.can_spare_voter(machine.id))
}

/// Chooses a machine that can have a kind of failure. Half of the failures of controllers hit the active one.
fn choose_machine(cluster: &Cluster, kind: FailureKind) -> Option<&Machine> {
    let rng = &cluster.context.rng;
    match kind {
        FailureKind::ClockJump | FailureKind::WallClockChange => rng.choose(&cluster.machines),
        FailureKind::ControllerKill
        | FailureKind::ControllerPowerCut
        | FailureKind::QuorumPowerCut
        | FailureKind::ControllerShutdown
        | FailureKind::ControllerSuspension
        | FailureKind::ControllerLinkFailure
        | FailureKind::StalledMetadataFlush
        | FailureKind::FullControllerDisk
        | FailureKind::EmptyControllerDisk
        | FailureKind::VoterRemoval
        | FailureKind::VoterAddition => match cluster.active_controller() {
            Some((active, _)) if rng.chance_percent(50) => Some(active),
            _ => cluster.machine(*rng.choose(&cluster.layout.controllers)?),
        },
        _ => rng.choose(cluster.brokers()),
    }
}

fn choose_kind(rng: &Rng) -> FailureKind {
    let mut left = rng.below(FailureKind::WEIGHTS.iter().map(|(_, weight)| weight).sum());
    for (kind, weight) in FailureKind::WEIGHTS {
        match left.checked_sub(*weight) {
            Some(rest) => left = rest,
            None => return *kind,
        }
    }
    unreachable!("the number is below the sum of the weights")
}

/// Chooses brokers for the replicas of a partition.
pub fn choose_replicas(cluster: &Cluster) -> Vec<NodeId> {
    let (rng, mut left) = (&cluster.context.rng, cluster.layout.brokers.clone());
    let count = rng.between(2, left.len().min(3) as u64 + 1);
    let mut take = || {
        let at = usize::try_from(rng.below(left.len() as u64)).unwrap_or_default();
        left.swap_remove(at)
    };
    (0..count).map(|_| take()).collect()
}

/// Chooses links of a node: to one other, to the controllers, to all, or to all but the clients, for whom it then seems to be the leader
/// for too long. They fail in one direction or both.
fn links_to_fail(cluster: &Cluster, id: NodeId) -> Vec<Link> {
    let rng = &cluster.context.rng;
    let others: Vec<NodeId> =
        cluster.layout.nodes().chain([CLIENTS]).filter(|it| *it != id).collect();
    let nodes = match rng.below(5) {
        0 => others,
        1 => others.into_iter().filter(|other| *other != CLIENTS).collect(),
        2 => {
            others.into_iter().filter(|other| cluster.layout.controllers.contains(other)).collect()
        }
        _ => rng.choose(&others).copied().into_iter().collect(),
    };
    let both = nodes.into_iter().flat_map(|other| [link(id, other), link(other, id)]);
    match rng.below(4) {
        0 => both.filter(|link| link.from == address(id)).collect(),
        1 => both.filter(|link| link.to == address(id)).collect(),
        _ => both.collect(),
    }
}
