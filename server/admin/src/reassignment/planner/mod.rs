//! Chooses the replicas of partitions (docs/reference/partition-commands.md). The same layout always gives the same plan.

mod balance;
mod placement;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use millrace_client::partition::NamedPartition;
use millrace_formats::types::NodeId;

use self::placement::Placement;
use crate::broker_dirs::BrokerDir;
use crate::text::show_bytes;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It can get replicas.
    #[default]
    Open,
    /// It keeps its replicas, and gets no others.
    Down,
    /// It is cordoned or not registered. The controller refuses a reassignment that names it, so it loses those replicas whose
    /// partitions have to change.
    Barred,
    /// It loses all its replicas.
    Leaving,
}

/// The bytes that a broker can still take.
#[derive(Clone, Copy, Debug, Default)]
pub struct Room {
    pub total: u64,
    /// In one directory, because a replica cannot span several.
    pub largest: u64,
}

impl Room {
    pub fn fits(self, bytes: u64) -> bool {
        bytes <= self.total.min(self.largest)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Broker {
    pub rack: Option<String>,
    pub state: State,
    pub room: Room,
    /// Including topics that are not in the layout.
    pub stored_bytes: u64,
}

#[derive(Clone, Debug)]
pub struct Partition {
    pub name: NamedPartition,
    /// The first one is the preferred leader.
    pub replicas: Vec<NodeId>,
    pub in_sync: Vec<NodeId>,
    pub bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// Every broker that a partition names is here.
    pub brokers: BTreeMap<NodeId, Broker>,
    /// Sorted by name.
    pub partitions: Vec<Partition>,
}

/// Switches off the checks of a plan.
#[derive(Clone, Copy, Debug, Default)]
pub struct Overrides {
    pub allow_single_rack: bool,
    pub allow_full_disk: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Goal {
    pub replication_factor: Option<usize>,
    /// Whether replicas also move only to even out racks, bytes and numbers.
    pub balances: bool,
    pub overrides: Overrides,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub partition: NamedPartition,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
    /// The size of one replica.
    pub bytes: u64,
}

impl Move {
    pub fn added(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// What the broker with these directories has copied so far.
    pub fn bytes_in(&self, dirs: &[BrokerDir]) -> u64 {
        let replica = dirs.iter().find_map(|it| it.replica(&self.partition));
        replica.map_or(0, |it| it.bytes.min(self.bytes))
    }

    pub fn bytes_to_copy(&self) -> u64 {
        self.bytes.saturating_mul(self.added().count() as u64)
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "too few brokers: {partition} needs {wanted} replicas, but only {possible} brokers can have one (add, start or uncordon a \
         broker, or use `rebalance --topic {} --replication-factor {}`)", partition.topic, possible.max(&1)
    )]
    TooFewBrokers { partition: NamedPartition, wanted: usize, possible: usize },
    #[error(
        "no broker has room for {partition} with its {}: add a disk or a broker, or use --allow-full-disk", show_bytes(*bytes)
    )]
    NoRoom { partition: NamedPartition, bytes: u64 },
    #[error(
        "all replicas of {partition} would be in rack `{rack}`: use a broker of another rack, or add --allow-single-rack"
    )]
    SingleRack { partition: NamedPartition, rack: String },
}

/// The moves that reach a goal, sorted by partition.
pub fn plan(layout: &Layout, goal: Goal) -> Result<Vec<Move>, Refusal> {
    let mut placement = Placement::new(layout, goal.overrides);
    placement.make_required_changes(goal.replication_factor)?;
    if goal.balances {
        placement.spread_over_racks();
        balance::replicas(&mut placement);
    }
    balance::leaders(&mut placement, goal.balances);
    let targets = layout.partitions.iter().enumerate().map(|(at, it)| (it, placement.ids(at)));
    let moves = targets.filter(|(it, to)| it.replicas != *to).map(|(it, to)| Move {
        partition: it.name.clone(),
        from: it.replicas.clone(),
        to,
        bytes: it.bytes,
    });
    Ok(moves.collect())
}
