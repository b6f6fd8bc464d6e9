//! Random failures of the cluster. Each one ends after a random time.

use std::collections::BTreeMap;

use millrace_engine::io::sim::Link;
use millrace_engine::types::{Nanos, NodeId};

use super::super::rng::Rng;
use super::Cluster;
use super::clients::append_late;
use super::controller::{APIS, MessageFailure};
use super::coverage::FailureKind;
use super::machine::{Crash, Machine};
use super::network::{CLIENTS, CONTROLLER, address, link};

/// The longest time between two failures, and the longest duration of one. Milliseconds.
const INTERVAL_MS_MAX: u64 = 700;
const DURATION_MS_MAX: u64 = 3_000;

/// What happens at a later time.
#[derive(Debug, Clone)]
enum Event {
    /// The next failure.
    Fail,
    StartBroker(NodeId),
    RepairLinks(Vec<Link>),
    RepairDisk(NodeId),
    RepairController,
}

/// The planned events.
pub struct Failures {
    events: BTreeMap<(Nanos, u64), Event>,
    planned: u64,
}

impl Failures {
    pub fn new(now: Nanos) -> Self {
        let mut failures = Self { events: BTreeMap::new(), planned: 0 };
        failures.plan(now, Event::Fail);
        failures
    }

    fn plan(&mut self, at: Nanos, event: Event) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    /// Plans to start a broker that has stopped.
    pub fn plan_start(&mut self, now: Nanos, id: NodeId, rng: &Rng) {
        let pause_ms = rng.log_uniform(DURATION_MS_MAX);
        self.plan(now.plus_ms(pause_ms), Event::StartBroker(id));
    }

    /// Returns when the next event is due.
    pub fn next_event(&self) -> Option<Nanos> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// Executes the events that are due.
    pub fn run_until(&mut self, now: Nanos, cluster: &Cluster) {
        while let Some(first) = self.events.first_entry().filter(|first| first.key().0 <= now) {
            match first.remove() {
                Event::Fail => {
                    self.fail(now, cluster);
                    let pause_ms = cluster.context.rng.log_uniform(INTERVAL_MS_MAX);
                    self.plan(now.plus_ms(pause_ms), Event::Fail);
                }
                Event::StartBroker(id) => {
                    let machine = cluster.machine(id).filter(|machine| !machine.is_running());
                    if let Some(machine) = machine.filter(|_| cluster.is_expendable(id))
                        && cluster.context.rng.chance_percent(30)
                    {
                        cluster.note(FailureKind::EmptyDisk, || format!("broker {id}"));
                        machine.replace_disk();
                    }
                    cluster.start_broker(id);
                }
                Event::RepairDisk(id) => {
                    cluster.machine(id).into_iter().for_each(Machine::repair_disk);
                }
                Event::RepairController => cluster.server.failure.set(None),
                Event::RepairLinks(links) => {
                    cluster.context.trace(|| format!("{now:?}: repaired {links:?}"));
                    links.into_iter().for_each(|link| cluster.wire.repair_link(link));
                }
            }
        }
    }

    /// Lets something fail. Returns `None` if the chosen failure is not possible now.
    fn fail(&mut self, now: Nanos, cluster: &Cluster) -> Option<()> {
        let rng = &cluster.context.rng;
        let (kind, duration_ms) = (choose_kind(rng), rng.log_uniform(DURATION_MS_MAX));
        let end = now.plus_ms(duration_ms);
        let machine = rng.choose(&cluster.machines).filter(|machine| machine.is_running())?;
        let partition = rng.choose(&cluster.controller.borrow().partitions())?.0;
        let id = machine.id;
        let mut details = format!("broker {id} for {duration_ms} ms");
        match kind {
            FailureKind::Kill | FailureKind::PowerCut => {
                machine.crash(if kind == FailureKind::Kill {
                    Crash::Kill
                } else {
                    Crash::PowerCut
                });
                self.plan(end, Event::StartBroker(id));
            }
            FailureKind::TotalPowerCut => {
                for machine in cluster.machines.iter().filter(|machine| machine.is_running()) {
                    machine.crash(Crash::PowerCut);
                    self.plan_start(now, machine.id, rng);
                }
            }
            FailureKind::Shutdown => machine.request_shutdown(),
            FailureKind::Suspension => machine.suspended_until.set(end),
            FailureKind::ClockJump => machine.advance_clock(duration_ms),
            FailureKind::WallClockChange => {
                let ms = i64::try_from(duration_ms).unwrap_or_default();
                machine.sim.adjust_wall_clock(if rng.chance_percent(50) { ms } else { -ms });
            }
            FailureKind::Election => {
                details = format!("{partition:?}");
                cluster.controller.borrow_mut().elect_preferred(partition);
            }
            FailureKind::Reassignment => {
                let replicas = choose_replicas(cluster);
                details = format!("{partition:?} to {replicas:?}");
                cluster.controller.borrow_mut().reassign(partition, &replicas);
            }
            FailureKind::LogDirMove => {
                details = format!("{partition:?} on broker {id}");
                machine.move_partition(partition, rng);
            }
            // A failed flush would lose records that the broker has acknowledged.
            FailureKind::DiskError => machine.is_durable.get().then(|| machine.fail_disk(rng))?,
            FailureKind::FullDisk => {
                machine.fill_disk(rng.log_uniform(400_000));
                self.plan(end, Event::RepairDisk(id));
            }
            FailureKind::LinkFailure => {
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
                cluster.server.failure.set(Some(MessageFailure { kind, api, percent }));
                self.plan(end, Event::RepairController);
                // The controller counts the messages that are affected.
                return Some(());
            }
            FailureKind::EmptyDisk
            | FailureKind::LostUnflushedData
            | FailureKind::Isolation
            | FailureKind::LossDuringProposal
            | FailureKind::LostShrink
            | FailureKind::PowerCutDuringStall
            | FailureKind::UnmountedDisk
            | FailureKind::MoveDuringLoad
            | FailureKind::DelayedEndTxn
            | FailureKind::DuplicatedEndTxn
            | FailureKind::LateClientRequest
            | FailureKind::DuplicatedMarker
            | FailureKind::Zombie => unreachable!("{kind:?} has no weight"),
        }
        cluster.note(kind, || details);
        Some(())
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
fn choose_replicas(cluster: &Cluster) -> Vec<NodeId> {
    let (rng, mut left) = (&cluster.context.rng, cluster.brokers.clone());
    let count = rng.between(2, left.len().min(3) as u64 + 1);
    let mut take = || {
        let at = usize::try_from(rng.below(left.len() as u64)).unwrap_or_default();
        left.swap_remove(at)
    };
    (0..count).map(|_| take()).collect()
}

/// Chooses links of a broker: to one node, to all, or to all but the clients, for whom it then seems to be the leader for too long.
/// They fail in one direction or both.
fn links_to_fail(cluster: &Cluster, id: NodeId) -> Vec<Link> {
    let rng = &cluster.context.rng;
    let mut others: Vec<NodeId> = cluster.brokers.iter().copied().filter(|it| *it != id).collect();
    others.extend([CONTROLLER, CLIENTS]);
    let nodes = match rng.below(5) {
        0 => others,
        1 => others.into_iter().filter(|other| *other != CLIENTS).collect(),
        2 => vec![CONTROLLER],
        _ => rng.choose(&others).copied().into_iter().collect(),
    };
    let both = nodes.into_iter().flat_map(|other| [link(id, other), link(other, id)]);
    match rng.below(4) {
        0 => both.filter(|link| link.from == address(id)).collect(),
        1 => both.filter(|link| link.to == address(id)).collect(),
        _ => both.collect(),
    }
}
