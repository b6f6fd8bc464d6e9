//! Evens out the bytes, the replicas and the preferred leaders of the brokers that can get replicas.

use super::placement::{Placement, SMALL_BYTES};

/// Brokers are even if they differ by at most this part of the mean.
const TOLERANCE_DIVISOR: u64 = 20;
/// Evening out the numbers can make another move of bytes worthwhile, and the reverse. This ends within a few rounds.
const ROUNDS_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Measure {
    Bytes,
    Replicas,
}

/// The mean load of the brokers, and the difference between two of them that needs no move.
#[derive(Clone, Copy)]
struct Level {
    mean: u64,
    tolerance: u64,
}

impl Measure {
    fn load(self, placement: &Placement<'_>, node: usize) -> u64 {
        match self {
            Self::Bytes => placement.nodes[node].bytes,
            Self::Replicas => placement.nodes[node].held.len() as u64,
        }
    }

    fn level(self, placement: &Placement<'_>) -> Level {
        let loads = placement.open.iter().map(|node| self.load(placement, *node));
        let mean = loads.fold(0, u64::saturating_add) / placement.open.len().max(1) as u64;
        let floor = if self == Self::Bytes { SMALL_BYTES } else { 1 };
        Level { mean, tolerance: floor.max(mean / TOLERANCE_DIVISOR) }
    }
}

/// How freely a pass moves replicas. A later kind is used only when the earlier ones achieve nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// From above the mean to below it, and only of topics of which the source has more replicas. Otherwise a new broker would get
    /// the whole of the largest topic, and with it most of the traffic.
    SpreadingTopics,
    /// From above the mean to below it.
    TowardsMean,
    /// Between any two brokers, because racks or large partitions can put the mean out of reach.
    Pairwise,
    /// One replica that turns the difference around, but at least halves it.
    Overshooting,
}

struct Balancer<'p, 'a> {
    placement: &'p mut Placement<'a>,
    measure: Measure,
    level: Level,
    bytes: Level,
}

pub(super) fn replicas(placement: &mut Placement<'_>) {
    let bytes = Measure::Bytes.level(placement);
    for _ in 0..ROUNDS_MAX {
        let [_, has_moved] = [Measure::Bytes, Measure::Replicas].map(|measure| {
            let level = measure.level(placement);
            Balancer { placement, measure, level, bytes }.run()
        });
        if !has_moved {
            break;
        }
    }
}

impl Balancer<'_, '_> {
    /// Returns whether anything has moved. It ends, because each move lowers the sum of the squares of the loads.
    fn run(&mut self) -> bool {
        let passes = [Pass::SpreadingTopics, Pass::TowardsMean, Pass::Pairwise, Pass::Overshooting];
        let mut has_moved = false;
        while passes.into_iter().any(|pass| self.sweep(pass)) {
            has_moved = true;
        }
        has_moved
    }

    fn load(&self, node: usize) -> u64 {
        self.measure.load(self.placement, node)
    }

    fn sweep(&mut self, pass: Pass) -> bool {
        let mut order = self.placement.open.clone();
        order.sort_by_key(|node| self.load(*node));
        let mut has_moved = false;
        for from in order.iter().rev() {
            for to in &order {
                has_moved |= self.transfer(pass, *from, *to);
            }
        }
        has_moved
    }

    /// The load that may move between two brokers.
    fn quota(&self, pass: Pass, from: usize, to: usize) -> u64 {
        let (high, low, mean) = (self.load(from), self.load(to), self.level.mean);
        let gap = high.saturating_sub(low);
        match pass {
            _ if gap <= self.level.tolerance => 0,
            Pass::Pairwise => gap / 2,
            Pass::Overshooting if self.measure == Measure::Bytes => gap / 4 * 3,
            Pass::Overshooting => 0,
            _ => high.saturating_sub(mean).min(mean.saturating_sub(low)),
        }
    }

    /// Bytes move with the largest replicas that fit, which takes few moves. Numbers move with the smallest, which copies little.
    fn transfer(&mut self, pass: Pass, from: usize, to: usize) -> bool {
        let quota = self.quota(pass, from, to);
        // The last bytes of a quota would take many small replicas.
        let rest = if self.measure == Measure::Bytes { quota / 8 } else { 0 };
        let (mut left, mut last) = (quota, None);
        while left > rest {
            let Some((bytes, at)) = self.next(pass, (from, to), left, last) else { break };
            self.placement.replace(at, from, to);
            last = Some((bytes, at));
            left -= if self.measure == Measure::Bytes { bytes } else { 1 };
            if pass == Pass::Overshooting {
                break;
            }
        }
        last.is_some()
    }

    /// The next replica to move after `last`.
    fn next(
        &self,
        pass: Pass,
        (from, to): (usize, usize),
        quota: u64,
        last: Option<(u64, usize)>,
    ) -> Option<(u64, usize)> {
        let (source, destination) = (&self.placement.nodes[from], &self.placement.nodes[to]);
        let may_move = |(_, at): &(u64, usize)| {
            let topic = &self.placement.slots[*at].topic;
            let spreads = || source.of_topic.get(topic) > destination.of_topic.get(topic);
            self.placement.may_move(*at, from, to) && (pass != Pass::SpreadingTopics || spreads())
        };
        if self.measure == Measure::Bytes {
            let end = last.unwrap_or((u64::MAX, 0)).min((quota, usize::MAX));
            // Replicas that are tiny beside the tolerance would have to move by the thousand.
            let smallest = (self.level.tolerance / 64).min(self.mean_replica_bytes(from) / 2);
            let candidates = source.held.range(..end).rev().copied();
            return candidates.take_while(|(bytes, _)| *bytes > smallest).find(may_move);
        }
        // The bytes of the two brokers must stay within the tolerance, or between their present values.
        let (mean, margin) = (self.bytes.mean, self.bytes.tolerance / 2);
        let lowest = destination.bytes.min(mean.saturating_sub(margin));
        let highest = source.bytes.max(mean.saturating_add(margin));
        let largest =
            source.bytes.saturating_sub(lowest).min(highest.saturating_sub(destination.bytes));
        // Spreading topics must not use up this margin with large replicas while there are smaller ones.
        let largest =
            if pass == Pass::SpreadingTopics { largest.min(SMALL_BYTES) } else { largest };
        let candidates = source.held.range(last.unwrap_or_default()..).copied();
        candidates.take_while(|(bytes, _)| *bytes <= largest).find(may_move)
    }

    fn mean_replica_bytes(&self, node: usize) -> u64 {
        let node = &self.placement.nodes[node];
        node.bytes / node.held.len().max(1) as u64
    }
}

/// Changes the order of replicas, which copies nothing. Unless `reorders_all`, only in partitions that change anyway.
pub(super) fn leaders(placement: &mut Placement<'_>, reorders_all: bool) {
    let mut led = vec![0_usize; placement.nodes.len()];
    placement.slots.iter().filter_map(|slot| slot.nodes.first()).for_each(|node| led[*node] += 1);
    let is_free =
        |at: &usize| placement.slots[*at].is_changed || (reorders_all && placement.is_movable(*at));
    let mut free: Vec<_> = (0..placement.slots.len()).filter(is_free).collect();
    free.sort_by_key(|at| !placement.slots[*at].is_changed);
    // Large differences go first, so that few partitions change.
    let mut gap = led.iter().copied().max().unwrap_or(0).max(2);
    loop {
        let mut has_changed = false;
        for at in free.iter().copied() {
            let nodes = &placement.slots[at].nodes;
            let sound = (1..nodes.len()).filter(|it| placement.is_sound(at, nodes[*it]));
            let Some(best) = sound.min_by_key(|it| led[nodes[*it]]) else { continue };
            if led[nodes[0]] >= led[nodes[best]] + gap || !placement.is_sound(at, nodes[0]) {
                led[nodes[0]] -= 1;
                led[nodes[best]] += 1;
                placement.slots[at].nodes[..=best].rotate_right(1);
                has_changed = true;
            }
        }
        if gap == 2 && !has_changed {
            return;
        }
        gap = (gap / 2).max(2);
    }
}
