//! The `simple` assignor of share groups.
//!
//! All partitions of a pool get the same number of members: the lowest that leaves no subscriber idle. The shares of the subscribers differ
//! by at most one partition. Within these rules, members keep their partitions.

use std::collections::{BTreeMap, VecDeque};

use millrace_formats::types::TopicId;

use super::{Assignment, Subscriber, Subscriptions};

/// Ordered by index first, so that each member gets and loses partitions of all topics.
type Partition = (i32, TopicId);

/// Divides the `assignable` partitions. Returns the new assignment of each of `members`, in their order.
pub(in crate::group) fn assign(
    members: &[Subscriber<'_>],
    assignable: &Assignment,
) -> Vec<Assignment> {
    let counts = assignable.iter().map(|(id, it)| (*id, it.len().try_into().unwrap_or(i32::MAX)));
    let mut assignments = vec![Assignment::new(); members.len()];
    for pool in Subscriptions::of(members, &counts.collect()).pools {
        let in_pool = |assignment: &Assignment| {
            let topics = pool.topics.iter().filter_map(|(id, _)| assignment.get_key_value(id));
            let all =
                topics.flat_map(|(&id, indexes)| indexes.iter().map(move |&index| (index, id)));
            let mut all: Vec<Partition> = all.collect();
            all.sort_unstable();
            all
        };
        let previous = pool.subscribers.iter().map(|&member| in_pool(members[member].assignment));
        let shares = divide(&in_pool(assignable), previous.collect());
        for (&member, share) in pool.subscribers.iter().zip(shares) {
            for (index, topic) in share {
                assignments[member].entry(topic).or_default().insert(index);
            }
        }
    }
    assignments
}

/// Divides one pool, given the previous share of each subscriber. Neither list is empty.
fn divide(partitions: &[Partition], previous: Vec<Vec<Partition>>) -> Vec<Vec<Partition>> {
    let members_each = previous.len().div_ceil(partitions.len());
    let places = partitions.len() * members_each;
    let (share_min, mut larger_shares) = (places / previous.len(), places % previous.len());
    let mut vacancies: BTreeMap<_, _> = partitions.iter().map(|it| (*it, members_each)).collect();
    let mut occupy = |partition: &Partition| match vacancies.get_mut(partition) {
        Some(count @ 1..) => {
            *count -= 1;
            true
        }
        _ => false,
    };
    let mut previous: Vec<_> = previous.into_iter().map(Vec::into_iter).collect();
    let mut shares: Vec<Vec<Partition>> = Vec::with_capacity(previous.len());
    for owned in &mut previous {
        shares.push(owned.filter(&mut occupy).take(share_min).collect());
    }
    for (share, mut owned) in shares.iter_mut().zip(previous) {
        if larger_shares > 0
            && let Some(partition) = owned.find(&mut occupy)
        {
            share.push(partition);
            larger_shares -= 1;
        }
    }
    let mut vacant = vacancies.into_iter().flat_map(|(it, count)| std::iter::repeat_n(it, count));
    // If partitions have several members, `share_min` is 1, so this gives no member the same partition twice.
    for share in &mut shares {
        share.extend(vacant.by_ref().take(share_min.saturating_sub(share.len())));
    }
    // The smaller shares always outnumber the members that a vacant partition has.
    let mut smaller: VecDeque<_> = shares.iter_mut().filter(|it| it.len() == share_min).collect();
    for partition in vacant {
        let position = smaller.iter().position(|share| !share.contains(&partition));
        if let Some(share) = position.and_then(|position| smaller.remove(position)) {
            share.push(partition);
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use millrace_formats::types::Uuid;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    fn partitions(indexes: impl IntoIterator<Item = i32>) -> Vec<Partition> {
        indexes.into_iter().map(|index| (index, Uuid(1))).collect()
    }

    proptest! {
        #[test]
        fn any_previous_shares_become_balanced_and_then_stay(count in 1..12, previous in vec(btree_set(0..14, 0..6), 1..30)) {
            let all = partitions(0..count);
            let shares = divide(&all, previous.into_iter().map(partitions).collect());
            let members_each = shares.len().div_ceil(all.len());
            for partition in &all {
                prop_assert_eq!(shares.iter().filter(|it| it.contains(partition)).count(), members_each);
            }
            let sizes = || shares.iter().map(Vec::len);
            prop_assert_eq!(sizes().sum::<usize>(), all.len() * members_each);
            prop_assert!(sizes().max().unwrap() - sizes().min().unwrap() <= 1);
            prop_assert_eq!(&divide(&all, shares.clone()), &shares);
        }
    }

    #[test]
    fn new_member_takes_only_its_share_from_the_others() {
        let (all, mut shares) = (partitions(0..12), Vec::new());
        for _ in 0..12 {
            let before: Vec<Vec<Partition>> = shares.clone();
            shares.push(Vec::new());
            shares = divide(&all, shares);
            assert!(
                shares.iter().zip(before).all(|(new, old)| new.iter().all(|it| old.contains(it)))
            );
        }
    }

    #[test]
    fn members_get_only_assignable_partitions_of_their_topics() {
        let [one, two, missing] = [1, 2, 3].map(Uuid);
        let topics: [BTreeSet<_>; 3] = [[one].into(), [one, two].into(), [missing].into()];
        let assignment = &Assignment::from([(two, [0, 5].into())]);
        let members = topics.each_ref().map(|topics| Subscriber {
            member_id: "",
            instance_id: None,
            topics,
            assignment,
        });
        let assignable = Assignment::from([(one, [3].into()), (two, [0, 2].into())]);
        let expected = [[(one, [3].into())].into(), assignable.clone(), Assignment::new()];
        assert_eq!(assign(&members, &assignable), expected);
    }
}
