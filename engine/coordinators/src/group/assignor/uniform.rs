//! The `uniform` assignor.
//!
//! The partitions of a pool are interchangeable, so [`balance`] decides only how many of them each member gets. Members
//! then keep as many of their previous partitions as that allows.

use std::collections::{BTreeMap, VecDeque};

use millrace_formats::types::TopicId;

use super::balance::{self, Shares};
use super::{Assignment, Subscriber, Subscriptions};

/// Ordered by index first, so that a member that must give up partitions loses some of each topic.
type Partition = (i32, TopicId);

pub(super) fn assign(members: &[Subscriber<'_>], subscriptions: &Subscriptions) -> Vec<Assignment> {
    let Ownership { owned, mut free } = Ownership::of(members, subscriptions);
    let counts = |pools: &BTreeMap<usize, Vec<Partition>>| -> Shares {
        pools.iter().map(|(&pool, partitions)| (pool, partitions.len())).collect()
    };
    let free_counts: Vec<usize> = free.iter().map(Vec::len).collect();
    let shares = balance::shares(subscriptions, owned.iter().map(counts).collect(), &free_counts);

    let mut assignments = vec![Assignment::new(); members.len()];
    let mut give = |member: usize, (index, topic): Partition| {
        assignments[member].entry(topic).or_default().insert(index);
    };
    // For each pool, the members that lack partitions, and how many.
    let mut lacking = vec![VecDeque::new(); free.len()];
    for (member, (owned, mut shares)) in owned.into_iter().zip(shares).enumerate() {
        for (pool, mut partitions) in owned {
            let share = shares.entry(pool).or_default();
            partitions.sort_unstable();
            free[pool].extend(partitions.drain(partitions.len().min(*share)..));
            *share -= partitions.len();
            partitions.into_iter().for_each(|partition| give(member, partition));
        }
        for (pool, count) in shares.into_iter().filter(|&(_, count)| count > 0) {
            lacking[pool].push_back((member, count));
        }
    }
    // Members take turns, which spreads each topic over them.
    for (mut partitions, mut lacking) in free.into_iter().zip(lacking) {
        partitions.sort_unstable_by_key(|&(index, topic)| (topic, index));
        for partition in partitions {
            let (member, count) = lacking.pop_front().expect("the shares add up to the pool");
            give(member, partition);
            if count > 1 {
                lacking.push_back((member, count - 1));
            }
        }
    }
    assignments
}

/// The part of the previous assignment that is still valid.
struct Ownership {
    /// By member and pool.
    owned: Vec<BTreeMap<usize, Vec<Partition>>>,
    /// By pool.
    free: Vec<Vec<Partition>>,
}

impl Ownership {
    fn of(members: &[Subscriber<'_>], subscriptions: &Subscriptions) -> Self {
        // The pool of each topic, and which of its partitions have an owner.
        let mut topics: BTreeMap<TopicId, (usize, Vec<bool>)> = BTreeMap::new();
        for (index, pool) in subscriptions.pools.iter().enumerate() {
            for &(topic, count) in &pool.topics {
                topics.insert(topic, (index, (0..count).map(|_| false).collect()));
            }
        }
        let mut owned = vec![BTreeMap::<usize, Vec<Partition>>::new(); members.len()];
        for (member, owned) in members.iter().zip(&mut owned) {
            let subscribed = member.assignment.iter().filter(|it| member.topics.contains(it.0));
            for (topic, indexes) in subscribed {
                let Some((pool, is_owned)) = topics.get_mut(topic) else { continue };
                for &index in indexes {
                    let slot = usize::try_from(index).ok().and_then(|at| is_owned.get_mut(at));
                    if slot.is_some_and(|slot| !std::mem::replace(slot, true)) {
                        owned.entry(*pool).or_default().push((index, *topic));
                    }
                }
            }
        }
        let mut free = vec![Vec::new(); subscriptions.pools.len()];
        for (topic, (pool, is_owned)) in topics {
            let unowned = (0..).zip(is_owned).filter(|&(_, is_owned)| !is_owned);
            free[pool].extend(unowned.map(|(index, _)| (index, topic)));
        }
        Self { owned, free }
    }
}
