//! The replicas while a plan takes shape, and the changes that have to be made.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::NodeId;

use super::{Broker, Layout, Overrides, Refusal, Room, State};

/// Smaller partitions are placed by their number, and smaller differences between brokers do not matter.
pub(super) const SMALL_BYTES: u64 = 1 << 20;

/// A broker. Brokers are identified by their position in [`Placement::nodes`].
pub(super) struct Node<'a> {
    id: NodeId,
    pub broker: &'a Broker,
    /// Brokers without a rack count as one rack.
    rack: usize,
    room: Room,
    pub bytes: u64,
    /// Its replicas, as their sizes and their partitions.
    pub held: BTreeSet<(u64, usize)>,
    /// The number of its replicas of each topic.
    pub of_topic: BTreeMap<usize, usize>,
}

/// A partition. Partitions are identified by their position in the layout.
pub(super) struct Slot {
    pub topic: usize,
    pub bytes: u64,
    pub nodes: Vec<usize>,
    /// Whether it has lost or gained a replica.
    pub is_changed: bool,
}

pub(super) struct Placement<'a> {
    layout: &'a Layout,
    overrides: Overrides,
    pub nodes: Vec<Node<'a>>,
    pub slots: Vec<Slot>,
    /// The nodes that can get replicas.
    pub open: Vec<usize>,
}

impl<'a> Placement<'a> {
    pub(super) fn new(layout: &'a Layout, overrides: Overrides) -> Self {
        let racks: Vec<_> = layout.brokers.values().map(|broker| &broker.rack).collect();
        let nodes = layout.brokers.iter().map(|(id, broker)| Node {
            id: *id,
            broker,
            rack: racks.iter().take_while(|rack| ***rack != broker.rack).count(),
            room: broker.room,
            bytes: 0,
            held: BTreeSet::new(),
            of_topic: BTreeMap::new(),
        });
        let nodes: Vec<_> = nodes.collect();
        let open = (0..nodes.len()).filter(|at| nodes[*at].broker.state == State::Open).collect();
        let mut placement = Self { layout, overrides, nodes, slots: Vec::new(), open };
        let mut topic = 0;
        for (at, partition) in layout.partitions.iter().enumerate() {
            if layout.partitions[topic].name.topic != partition.name.topic {
                topic = at;
            }
            let position = |id| placement.nodes.binary_search_by_key(id, |node| node.id).ok();
            let nodes: Vec<_> = partition.replicas.iter().filter_map(position).collect();
            let bytes = partition.bytes;
            placement.slots.push(Slot { topic, bytes, nodes: nodes.clone(), is_changed: false });
            nodes.into_iter().for_each(|node| placement.count_in(at, node));
        }
        placement
    }

    pub(super) fn ids(&self, at: usize) -> Vec<NodeId> {
        self.slots[at].nodes.iter().map(|node| self.nodes[*node].id).collect()
    }

    fn count_in(&mut self, at: usize, node: usize) {
        let (slot, node) = (&self.slots[at], &mut self.nodes[node]);
        node.bytes = node.bytes.saturating_add(slot.bytes);
        node.held.insert((slot.bytes, at));
        *node.of_topic.entry(slot.topic).or_default() += 1;
    }

    /// Whether the node had a replica of the partition before the plan.
    fn had(&self, at: usize, node: usize) -> bool {
        self.layout.partitions[at].replicas.contains(&self.nodes[node].id)
    }

    fn insert(&mut self, at: usize, position: usize, node: usize) {
        if !self.had(at, node) {
            let room = &mut self.nodes[node].room;
            room.total = room.total.saturating_sub(self.slots[at].bytes);
        }
        self.slots[at].nodes.insert(position, node);
        self.slots[at].is_changed = true;
        self.count_in(at, node);
    }

    /// Returns the position that the replica had.
    fn remove(&mut self, at: usize, node: usize) -> usize {
        let had = self.had(at, node);
        let slot = &mut self.slots[at];
        let position = slot.nodes.iter().take_while(|it| **it != node).count();
        slot.nodes.remove(position);
        slot.is_changed = true;
        let node = &mut self.nodes[node];
        node.bytes = node.bytes.saturating_sub(slot.bytes);
        node.held.remove(&(slot.bytes, at));
        node.of_topic.entry(slot.topic).and_modify(|count| *count -= 1);
        if !had {
            node.room.total = node.room.total.saturating_add(slot.bytes);
        }
        position
    }

    pub(super) fn replace(&mut self, at: usize, from: usize, to: usize) {
        let position = self.remove(at, from);
        self.insert(at, position, to);
    }

    /// The number of replicas of the partition in the rack of the node.
    fn in_rack(&self, at: usize, node: usize) -> usize {
        let rack = self.nodes[node].rack;
        self.slots[at].nodes.iter().filter(|it| self.nodes[**it].rack == rack).count()
    }

    fn can_take(&self, at: usize, node: usize) -> bool {
        let slot = &self.slots[at];
        let fits = || self.nodes[node].room.fits(slot.bytes) || self.had(at, node);
        !slot.nodes.contains(&node) && (self.overrides.allow_full_disk || fits())
    }

    /// Whether the replica has all records, or will have them when its move ends.
    pub(super) fn is_sound(&self, at: usize, node: usize) -> bool {
        let Node { id, broker, .. } = &self.nodes[node];
        broker.state == State::Open
            && (self.layout.partitions[at].in_sync.contains(id) || !self.had(at, node))
    }

    /// A partition with a replica in trouble changes only if it has to.
    pub(super) fn is_movable(&self, at: usize) -> bool {
        self.slots[at].nodes.iter().all(|node| self.is_sound(at, *node))
    }

    /// Whether a move that is not required is possible, and leaves the replicas spread at least as well over the racks.
    pub(super) fn may_move(&self, at: usize, from: usize, to: usize) -> bool {
        let keeps_racks = || {
            self.nodes[from].rack == self.nodes[to].rack
                || self.in_rack(at, to) < self.in_rack(at, from)
        };
        self.can_take(at, to) && keeps_racks() && self.is_movable(at)
    }

    /// Orders nodes from the one that should get a replica of the partition to the one that should lose it.
    fn crowding(&self, at: usize, position: usize) -> (usize, u64, usize, u64) {
        let node = &self.nodes[position];
        let bytes = if self.slots[at].bytes < SMALL_BYTES { 0 } else { node.bytes };
        (self.in_rack(at, position), bytes, node.held.len(), node.broker.stored_bytes)
    }

    fn best_destination(&self, at: usize) -> Option<usize> {
        let candidates = self.open.iter().copied().filter(|node| self.can_take(at, *node));
        candidates.min_by_key(|node| self.crowding(at, *node))
    }

    /// The partitions from the largest to the smallest, so that the small ones even out the differences.
    fn by_size(&self) -> Vec<usize> {
        let mut order: Vec<_> = (0..self.slots.len()).collect();
        order.sort_by_key(|at| Reverse(self.slots[*at].bytes));
        order
    }

    /// Empties the brokers that leave, and gives the partitions `factor` replicas.
    pub(super) fn make_required_changes(&mut self, factor: Option<usize>) -> Result<(), Refusal> {
        for at in self.by_size() {
            let nodes = &self.slots[at].nodes;
            let wanted = factor.unwrap_or(nodes.len());
            let is_leaving = |node: &usize| self.nodes[*node].broker.state == State::Leaving;
            if wanted != nodes.len() || nodes.iter().any(is_leaving) {
                self.reshape(at, wanted)?;
            }
        }
        Ok(())
    }

    fn reshape(&mut self, at: usize, wanted: usize) -> Result<(), Refusal> {
        let before = self.slots[at].nodes.clone();
        let mut vacant = Vec::new();
        for node in before.iter().rev() {
            if matches!(self.nodes[*node].broker.state, State::Leaving | State::Barred) {
                vacant.push(self.remove(at, *node));
            }
        }
        while self.slots[at].nodes.len() > wanted {
            let nodes = self.slots[at].nodes.iter().copied();
            let rank = |node: &usize| (!self.is_sound(at, *node), self.crowding(at, *node));
            let Some(worst) = nodes.max_by_key(rank) else { break };
            self.remove(at, worst);
        }
        let name = &self.layout.partitions[at].name;
        let partition = || name.clone();
        let kept = self.slots[at].nodes.iter().filter(|node| !self.open.contains(node));
        let possible = self.open.len() + kept.count();
        if possible < wanted {
            return Err(Refusal::TooFewBrokers { partition: partition(), wanted, possible });
        }
        while self.slots[at].nodes.len() < wanted {
            let Some(node) = self.best_destination(at) else {
                let (partition, bytes) = (partition(), self.slots[at].bytes);
                return Err(Refusal::NoRoom { partition, bytes });
            };
            let end = self.slots[at].nodes.len();
            self.insert(at, vacant.pop().map_or(end, |position| position.min(end)), node);
        }
        let after = &self.slots[at].nodes;
        let rack = &self.nodes[after[0]].broker.rack;
        // The other rack may only be down for a moment, but the placement stays.
        let is_elsewhere = |(position, node): (usize, &Node<'_>)| {
            let Broker { rack: other, state, .. } = node.broker;
            let counts = matches!(state, State::Open | State::Down) || before.contains(&position);
            counts && other.is_some() && other != rack
        };
        let is_single = wanted > 1 && self.in_rack(at, after[0]) == wanted;
        match rack.clone().filter(|_| is_single && !self.overrides.allow_single_rack) {
            Some(rack) if self.nodes.iter().enumerate().any(is_elsewhere) => {
                Err(Refusal::SingleRack { partition: partition(), rack })
            }
            _ => Ok(()),
        }
    }

    /// Moves replicas that share a rack to racks that have none of their partition.
    pub(super) fn spread_over_racks(&mut self) {
        for at in self.by_size() {
            while let Some((from, to)) = self.move_to_new_rack(at) {
                self.replace(at, from, to);
            }
        }
    }

    fn move_to_new_rack(&self, at: usize) -> Option<(usize, usize)> {
        let sharing = self.slots[at].nodes.iter().filter(|node| self.in_rack(at, **node) > 1);
        let from = *sharing.max_by_key(|node| self.crowding(at, **node))?;
        let to = self.best_destination(at).filter(|to| self.in_rack(at, *to) == 0)?;
        self.is_movable(at).then_some((from, to))
    }
}
