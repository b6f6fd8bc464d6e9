//! Decides how many partitions of each pool the members get from the `uniform` assignor.
//!
//! The result is balanced as Kafka defines it: no member could take a partition from one that has at least two more.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::Subscriptions;

/// The number of partitions that one member has in each pool, by the index of the pool.
pub(super) type Shares = BTreeMap<usize, usize>;

/// How often one assignment may examine a pool that the receiver does not subscribe to. This bounds the time that the shard
/// spends on a group with very many different subscriptions. The next assignment continues to balance it.
const MISSES_MAX: usize = 4_000_000;

/// Returns the new shares of each member, given those that it owns and the number of free partitions in each pool.
pub(super) fn shares(
    subscriptions: &Subscriptions,
    owned: Vec<Shares>,
    free: &[usize],
) -> Vec<Shares> {
    let mut pools_of = vec![Vec::new(); owned.len()];
    for (index, pool) in subscriptions.pools.iter().enumerate() {
        pool.subscribers.iter().for_each(|&member| pools_of[member].push(index));
    }
    let mut balancer = Balancer {
        pools_of,
        loads: owned.iter().map(|shares| shares.values().sum()).collect(),
        movable: vec![Shares::new(); owned.len()],
        misses_left: MISSES_MAX,
    };
    // Pools with few subscribers leave the least choice, so they go first.
    let mut pools: Vec<usize> = (0..free.len()).filter(|&pool| free[pool] > 0).collect();
    pools.sort_by_key(|&pool| subscriptions.pools[pool].subscribers.len());
    for pool in pools {
        balancer.distribute(pool, free[pool], &subscriptions.pools[pool].subscribers);
    }
    // Moving a partition that had no owner interrupts no consumer, so that is tried before any other moves.
    balancer.level();
    for (movable, owned) in balancer.movable.iter_mut().zip(owned) {
        owned.into_iter().for_each(|(pool, count)| *movable.entry(pool).or_default() += count);
    }
    balancer.level();
    balancer.movable
}

/// All vectors are indexed by member. The load of a member is its number of partitions.
struct Balancer {
    /// The subscribed pools, ascending.
    pools_of: Vec<Vec<usize>>,
    loads: Vec<usize>,
    /// The part of the load that may move. No count is zero.
    movable: Vec<Shares>,
    misses_left: usize,
}

impl Balancer {
    /// Gives `count` partitions of a pool, one by one, to the subscriber with the lowest load.
    fn distribute(&mut self, pool: usize, count: usize, subscribers: &[usize]) {
        let mut by_load: BinaryHeap<_> =
            subscribers.iter().map(|&member| Reverse((self.loads[member], member))).collect();
        for _ in 0..count {
            let Some(mut lowest) = by_load.peek_mut() else { return };
            let Reverse((load, member)) = &mut *lowest;
            *load += 1;
            self.add(*member, pool);
        }
    }

    /// Lets the member with the lowest load take from the one with the highest, until no move is left. That ends because
    /// each move lowers the sum of the squared loads.
    fn level(&mut self) {
        let members = 0..self.loads.len();
        let mut donors: BTreeSet<_> =
            members.clone().filter_map(|member| self.as_donor(member)).collect();
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            let mut receivers: BTreeSet<_> =
                members.clone().map(|member| (self.loads[member], member)).collect();
            while let Some((load, receiver)) = receivers.pop_first() {
                let Some((donor, pool)) = self.find_donor(receiver, &donors) else { continue };
                donors.remove(&(load, receiver));
                donors.remove(&(self.loads[donor], donor));
                receivers.remove(&(self.loads[donor], donor));
                self.remove(donor, pool);
                self.add(receiver, pool);
                for member in [donor, receiver] {
                    donors.extend(self.as_donor(member));
                    receivers.insert((self.loads[member], member));
                }
                has_moved = true;
            }
        }
    }

    fn as_donor(&self, member: usize) -> Option<(usize, usize)> {
        (!self.movable[member].is_empty()).then_some((self.loads[member], member))
    }

    /// The member with the highest load from which `receiver` should take a partition, and the pool.
    fn find_donor(
        &mut self,
        receiver: usize,
        donors: &BTreeSet<(usize, usize)>,
    ) -> Option<(usize, usize)> {
        let subscribed = &self.pools_of[receiver];
        if subscribed.is_empty() {
            return None;
        }
        for &(_, donor) in donors.range((self.loads[receiver] + 2, 0)..).rev() {
            for pool in self.movable[donor].keys() {
                if subscribed.binary_search(pool).is_ok() {
                    return Some((donor, *pool));
                }
                self.misses_left = self.misses_left.checked_sub(1)?;
            }
        }
        None
    }

    fn add(&mut self, member: usize, pool: usize) {
        self.loads[member] += 1;
        *self.movable[member].entry(pool).or_default() += 1;
    }

    fn remove(&mut self, member: usize, pool: usize) {
        self.loads[member] -= 1;
        if let Some(count @ 2..) = self.movable[member].remove(&pool) {
            self.movable[member].insert(pool, count - 1);
        }
    }
}
