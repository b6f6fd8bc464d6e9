//! Spreads the replicas of new partitions over racks and brokers.
//!
//! In order of priority: the leader is active, the replicas are in as many racks as possible, active brokers come before fenced ones, and
//! all brokers get equal shares. Brokers without a rack count as one rack.

use std::collections::BTreeMap;

use millrace_formats::types::NodeId;

use crate::cluster::BrokerImage;

#[derive(Debug, Default)]
struct Rack {
    active: Vec<NodeId>,
    fenced: Vec<NodeId>,
}

impl Rack {
    /// The broker for the replica number `depth` in this rack, if the active broker at `first` gets the first one. `round` varies the others.
    fn broker(&self, first: usize, round: usize, depth: usize) -> Option<NodeId> {
        let count = self.active.len();
        if let Some(depth) = depth.checked_sub(count) {
            let len = self.fenced.len();
            return (depth < len).then(|| self.fenced[(first + depth) % len]);
        }
        let step = if depth == 0 { 0 } else { 1 + (round + depth - 1) % (count - 1) };
        Some(self.active[(first + step) % count])
    }
}

/// The brokers that can get new replicas.
#[derive(Debug)]
pub(super) struct Racks {
    racks: Vec<Rack>,
    /// The active brokers with alternating racks, each as the index of its rack and its index there.
    leaders: Vec<(usize, usize)>,
    broker_count: usize,
}

impl Racks {
    pub(super) fn new<'a>(brokers: impl Iterator<Item = &'a BrokerImage>) -> Self {
        let mut by_name: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
        let mut broker_count = 0;
        for broker in brokers {
            let rack = by_name.entry(broker.rack.as_deref()).or_default();
            (if broker.is_active() { &mut rack.active } else { &mut rack.fenced }).push(broker.id);
            broker_count += 1;
        }
        let racks: Vec<Rack> = by_name.into_values().collect();
        let of_rack = |(at, rack): (usize, &Rack)| (0..rack.active.len()).map(move |i| (at, i));
        let mut leaders: Vec<_> = racks.iter().enumerate().flat_map(of_rack).collect();
        leaders.sort_unstable_by_key(|&(rack, index)| (index, rack));
        Self { racks, leaders, broker_count }
    }

    pub(super) const fn broker_count(&self) -> usize {
        self.broker_count
    }

    pub(super) const fn has_active_broker(&self) -> bool {
        !self.leaders.is_empty()
    }

    /// The replicas of the partition number `index` among those that are placed with the same `start`. There must be an active broker.
    ///
    /// In each round, every active broker leads one partition. The followers change from round to round, so that the partitions of a
    /// failed broker move to many others.
    pub(super) fn place(&self, start: usize, index: usize, replicas: usize) -> Vec<NodeId> {
        let (leaders, racks) = (self.leaders.len(), self.racks.len());
        let round = start / leaders + index / leaders;
        let (home, leader) = self.leaders[(start + index) % leaders];
        let others = (1..racks).map(|step| (home + 1 + (round + step - 1) % (racks - 1)) % racks);
        let order =
            || [(home, leader)].into_iter().chain(others.clone().map(|at| (at, leader + round)));
        let at_depth = |depth| {
            order().filter_map(move |(at, first)| self.racks[at].broker(first, round, depth))
        };
        (0..self.broker_count).flat_map(at_depth).take(replicas).collect()
    }
}
