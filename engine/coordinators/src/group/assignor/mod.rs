//! The assignors of consumer groups (KIP-848) and share groups, which compute the target assignment.
//!
//! They are pure functions, and the result for a consumer group does not depend on the order of the members.

mod balance;
mod range;
pub(super) mod simple;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};

use millrace_formats::types::{TopicId, TopicPartition};

/// The partitions of one member by topic. No set is empty.
pub type Assignment = BTreeMap<TopicId, BTreeSet<i32>>;

pub(super) fn partitions_of(assignment: &Assignment) -> impl Iterator<Item = TopicPartition> {
    assignment.iter().flat_map(|(&topic_id, indexes)| {
        indexes.iter().map(move |&partition| TopicPartition { topic_id, partition })
    })
}

pub(super) fn to_assignment<'a>(
    partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Assignment {
    let mut assignment = Assignment::new();
    for id in partitions {
        assignment.entry(id.topic_id).or_default().insert(id.partition);
    }
    assignment
}

pub(super) fn contains(assignment: &Assignment, id: &TopicPartition) -> bool {
    assignment.get(&id.topic_id).is_some_and(|indexes| indexes.contains(&id.partition))
}

/// A member of a group, as an assignor sees it.
#[derive(Debug, Clone, Copy)]
pub struct Subscriber<'a> {
    /// The member id, which is unique in the group.
    pub member_id: &'a str,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The topics to which it subscribes, by name or by regular expression.
    pub topics: &'a BTreeSet<TopicId>,
    /// Its previous target assignment.
    pub assignment: &'a Assignment,
}

/// A way to distribute partitions among the members of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Gives all members about the same number of partitions, and moves as few as possible.
    Uniform,
    /// Gives each member a range of each topic, so that topics of the same size are co-partitioned.
    Range,
}

impl Assignor {
    /// The name that clients use in `group.remote.assignor`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Finds an assignor by its [name](Self::name).
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    /// Interprets an item of `group.consumer.assignors`, which is a name or one of Kafka's classes.
    #[must_use]
    pub fn from_setting(item: &str) -> Option<Self> {
        match item.strip_prefix("org.apache.kafka.coordinator.group.assignor.") {
            Some("UniformAssignor") => Some(Self::Uniform),
            Some("RangeAssignor") => Some(Self::Range),
            _ => Self::from_name(item),
        }
    }

    /// Returns the new assignment of each of `members`, in their order.
    ///
    /// Every partition of a subscribed topic gets exactly one owner. Topics that are not in `partition_counts` are
    /// skipped. Previous assignments may overlap, and may have partitions that do not exist.
    #[must_use]
    pub fn assign(
        self,
        members: &[Subscriber<'_>],
        partition_counts: &BTreeMap<TopicId, i32>,
    ) -> Vec<Assignment> {
        // Static members come first, by instance id, so that a restart with a new member id changes nothing. Kafka compares
        // UTF-16 code units, and a range must stay with its member when the coordinator moves to Kafka.
        let mut order: Vec<usize> = (0..members.len()).collect();
        order.sort_by_cached_key(|&index| {
            let Subscriber { member_id, instance_id, .. } = members[index];
            let units: Vec<u16> = instance_id.unwrap_or(member_id).encode_utf16().collect();
            (instance_id.is_none(), units, member_id)
        });
        let sorted: Vec<Subscriber<'_>> = order.iter().map(|&index| members[index]).collect();
        let subscriptions = Subscriptions::of(&sorted, partition_counts);
        let assignments = match self {
            Self::Uniform => uniform::assign(&sorted, &subscriptions),
            Self::Range => range::assign(&subscriptions),
        };
        let mut result = vec![Assignment::new(); members.len()];
        for (index, assignment) in order.into_iter().zip(assignments) {
            result[index] = assignment;
        }
        result
    }
}

/// Topics that have the same subscribers. If all members subscribe to the same topics, there is one pool.
#[derive(Debug)]
struct Pool {
    /// The topics with their numbers of partitions.
    topics: Vec<(TopicId, i32)>,
    /// Indexes of members, ascending and not empty.
    subscribers: Vec<usize>,
}

/// The subscriptions of a group, in a form whose size does not grow with members times topics if members agree.
#[derive(Debug)]
struct Subscriptions {
    pools: Vec<Pool>,
    member_count: usize,
}

impl Subscriptions {
    fn of(members: &[Subscriber<'_>], partition_counts: &BTreeMap<TopicId, i32>) -> Self {
        let mut by_subscription: BTreeMap<&BTreeSet<TopicId>, Vec<usize>> = BTreeMap::new();
        for (index, member) in members.iter().enumerate() {
            by_subscription.entry(member.topics).or_default().push(index);
        }
        let mut subscriptions_of: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        for (subscription, topics) in by_subscription.keys().enumerate() {
            for topic in *topics {
                subscriptions_of.entry(*topic).or_default().push(subscription);
            }
        }
        let mut topics_of: BTreeMap<Vec<usize>, Vec<(TopicId, i32)>> = BTreeMap::new();
        for (topic, subscriptions) in subscriptions_of {
            if let Some(&count @ 1..) = partition_counts.get(&topic) {
                topics_of.entry(subscriptions).or_default().push((topic, count));
            }
        }
        let members_of: Vec<Vec<usize>> = by_subscription.into_values().collect();
        let pool = |(subscriptions, topics): (Vec<usize>, _)| {
            let mut subscribers: Vec<usize> =
                subscriptions.iter().flat_map(|&index| &members_of[index]).copied().collect();
            subscribers.sort_unstable();
            Pool { topics, subscribers }
        };
        Self { pools: topics_of.into_iter().map(pool).collect(), member_count: members.len() }
    }
}
