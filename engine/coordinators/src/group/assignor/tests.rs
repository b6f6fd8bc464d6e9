//! Properties of the assignors, for arbitrary groups and for large ones.

use millrace_formats::types::Uuid;
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;

use super::*;

type Counts = BTreeMap<TopicId, i32>;

#[derive(Debug, Clone, Default)]
struct Member {
    id: String,
    instance_id: Option<String>,
    topics: BTreeSet<TopicId>,
    assignment: Assignment,
}

fn member(id: impl ToString, topics: impl IntoIterator<Item = u128>) -> Member {
    let topics = topics.into_iter().map(Uuid).collect();
    Member { id: id.to_string(), topics, ..Member::default() }
}

fn counts(partitions: impl IntoIterator<Item = i32>) -> Counts {
    (0..).map(Uuid).zip(partitions).collect()
}

fn partitions(assignment: &Assignment) -> BTreeSet<(TopicId, i32)> {
    assignment.iter().flat_map(|(&topic, set)| set.iter().map(move |&it| (topic, it))).collect()
}

fn load(member: &Member) -> usize {
    member.assignment.values().map(BTreeSet::len).sum()
}

/// Replaces the assignments, checks that they are valid, and returns how many partitions members have lost.
fn rebalance(assignor: Assignor, members: &mut [Member], counts: &Counts) -> usize {
    let subscribers = members.iter().map(|member| Subscriber {
        member_id: &member.id,
        instance_id: member.instance_id.as_deref(),
        topics: &member.topics,
        assignment: &member.assignment,
    });
    let assignments = assignor.assign(&subscribers.collect::<Vec<_>>(), counts);
    assert_eq!(assignments.len(), members.len());
    let (mut lost, mut assigned) = (0, Vec::new());
    for (member, new) in members.iter_mut().zip(assignments) {
        assert!(new.iter().all(|(topic, set)| member.topics.contains(topic) && !set.is_empty()));
        lost += partitions(&member.assignment).difference(&partitions(&new)).count();
        assigned.extend(partitions(&new));
        member.assignment = new;
    }
    assigned.sort_unstable();
    let subscribed = counts.iter().filter(|it| members.iter().any(|m| m.topics.contains(it.0)));
    let expected = subscribed.flat_map(|(&topic, &count)| (0..count).map(move |it| (topic, it)));
    assert_eq!(assigned, expected.collect::<Vec<_>>());
    lost
}

fn assert_balanced(members: &[Member]) {
    let mut highest: BTreeMap<TopicId, usize> = BTreeMap::new();
    for member in members {
        for topic in member.assignment.keys() {
            let highest = highest.entry(*topic).or_default();
            *highest = load(member).max(*highest);
        }
    }
    for member in members {
        let highest = member.topics.iter().filter_map(|topic| highest.get(topic)).max();
        assert!(highest.is_none_or(|&highest| highest <= load(member) + 1), "{member:?}");
    }
}

/// Members whose previous assignments overlap and have unknown topics and partitions.
fn any_members() -> impl Strategy<Value = Vec<Member>> {
    let previous = btree_map((0..7_u128).prop_map(Uuid), btree_set(-1..14, 1..10), 0..5);
    vec((btree_set(0..7_u128, 0..6), previous, any::<bool>()), 0..9).prop_map(|members| {
        let build = |(id, (topics, assignment, is_static)): (usize, (_, _, bool))| Member {
            instance_id: is_static.then(|| format!("instance-{}", 9 - id)),
            assignment,
            ..member(id, topics)
        };
        members.into_iter().enumerate().map(build).collect()
    })
}

proptest! {
    #[test]
    fn uniform_is_balanced_and_stable(mut members in any_members(), sizes in vec(0..13, 0..7)) {
        let counts = counts(sizes);
        rebalance(Assignor::Uniform, &mut members, &counts);
        assert_balanced(&members);
        prop_assert_eq!(rebalance(Assignor::Uniform, &mut members, &counts), 0);
    }

    #[test]
    fn order_of_members_does_not_matter(members in any_members(), sizes in vec(0..13, 0..7)) {
        for assignor in [Assignor::Uniform, Assignor::Range] {
            let mut forward = members.clone();
            let mut backward: Vec<Member> = members.iter().rev().cloned().collect();
            rebalance(assignor, &mut forward, &counts(sizes.clone()));
            rebalance(assignor, &mut backward, &counts(sizes.clone()));
            for (one, other) in forward.iter().zip(backward.iter().rev()) {
                prop_assert_eq!(&one.assignment, &other.assignment);
            }
        }
    }

    #[test]
    fn uniform_moves_the_minimum_if_subscriptions_are_equal(
        size in 1..9_usize,
        owners in vec(0..12_usize, 1..60),
    ) {
        let mut members: Vec<Member> = (0..size).map(|id| member(id, 0..2)).collect();
        for (index, &owner) in (0..).zip(&owners) {
            if let Some(owner) = members.get_mut(owner) {
                owner.assignment.entry(Uuid(index as u128 % 2)).or_default().insert(index / 2);
            }
        }
        // The best that any balanced assignment can do is to leave the extra partitions with the largest owners.
        let total = owners.len();
        let mut loads: Vec<usize> = members.iter().map(load).collect();
        loads.sort_unstable_by(|a, b| b.cmp(a));
        let quota = |rank| total / size + usize::from(rank < total % size);
        let minimum = loads.iter().enumerate().map(|(rank, load)| load.saturating_sub(quota(rank)));
        let counts = counts([total.div_ceil(2) as i32, total as i32 / 2]);
        prop_assert_eq!(rebalance(Assignor::Uniform, &mut members, &counts), minimum.sum::<usize>());
        assert_balanced(&members);
    }

    #[test]
    fn range_co_partitions_topics_of_the_same_size(size in 1..9, partitions in 1..30) {
        let mut members: Vec<Member> = (0..size).map(|id| member(id, 0..2)).collect();
        rebalance(Assignor::Range, &mut members, &counts([partitions; 2]));
        for Member { assignment, .. } in &members {
            prop_assert_eq!(assignment.get(&Uuid(0)), assignment.get(&Uuid(1)));
        }
    }
}

#[test]
fn range_orders_static_members_first_and_by_instance_id() {
    let with_instance =
        |id, instance: &str| Member { instance_id: Some(instance.to_owned()), ..member(id, [0]) };
    // In UTF-16, the emoji sorts before U+FF5E.
    let mut members =
        [member("a", [0]), with_instance("b", "\u{FF5E}"), with_instance("c", "\u{1F600}")];
    rebalance(Assignor::Range, &mut members, &counts([7]));
    let ranges = members.each_ref().map(|it| Vec::from_iter(it.assignment[&Uuid(0)].clone()));
    assert_eq!(ranges, [vec![5, 6], vec![3, 4], vec![0, 1, 2]]);

    members[2].id = "restarted".to_owned();
    assert_eq!(rebalance(Assignor::Range, &mut members, &counts([7])), 0);
}

#[test]
fn uniform_spreads_each_topic_over_the_members() {
    let mut members = [member("a", 0..3), member("b", 0..3)];
    rebalance(Assignor::Uniform, &mut members, &counts([4; 3]));
    assert!(members.iter().flat_map(|it| it.assignment.values()).all(|set| set.len() == 2));
}

#[test]
fn few_partitions_move_when_a_member_joins_or_leaves_a_large_group() {
    let counts = counts([100; 100]);
    let same = |id: u128| member(id, 0..100);
    let different = |id: u128| member(id, (0..100).filter(|it| (id * 31 + it * it) % 97 < 60));
    // With different subscriptions, the members that lack a partition may not subscribe to those that become free.
    for (new_member, moves_max) in [(&same as &dyn Fn(u128) -> Member, 0), (&different, 10)] {
        let mut members: Vec<Member> = (0..1000).map(new_member).collect();
        rebalance(Assignor::Uniform, &mut members, &counts);
        assert_balanced(&members);

        members.push(new_member(1000));
        let moved = rebalance(Assignor::Uniform, &mut members, &counts);
        assert_balanced(&members);
        assert_eq!(moved, load(&members[1000]));

        members.remove(17);
        assert!(rebalance(Assignor::Uniform, &mut members, &counts) <= moves_max);
        assert_balanced(&members);
    }
}

#[test]
fn one_member_hands_over_to_a_thousand() {
    let counts = counts([10; 1000]);
    let mut members = vec![member("first", 0..1000)];
    rebalance(Assignor::Uniform, &mut members, &counts);
    members.extend((0..999).map(|id| member(id, (0..20).map(|it| (id + it * 37) % 1000))));
    rebalance(Assignor::Uniform, &mut members, &counts);
    assert_balanced(&members);
}

#[test]
fn settings_name_assignors_as_in_kafka() {
    let class = "org.apache.kafka.coordinator.group.assignor.RangeAssignor";
    assert_eq!(Assignor::from_setting(class), Some(Assignor::Range));
    assert_eq!(Assignor::from_setting("uniform"), Some(Assignor::Uniform));
    assert_eq!(Assignor::from_setting("com.example.RangeAssignor"), None);
    assert_eq!(Assignor::from_name(class), None);
}
