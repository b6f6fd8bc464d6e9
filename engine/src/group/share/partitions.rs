//! The partitions for which share coordinators have, or may have, state of a group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::call::StartOffsets;
use crate::metadata::topics::TopicImage;
use crate::types::{Offset, TopicId, TopicPartition};

/// The topics that a share group has state for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatePartitions {
    pub(super) topics: BTreeMap<TopicId, StateTopic>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StateTopic {
    pub(super) name: Arc<str>,
    /// The start offsets that have yet to be stored. None of these partitions is in `initialized`.
    pub(super) initializing: BTreeMap<i32, Offset>,
    pub(super) initialized: BTreeSet<i32>,
    /// Whether old state has yet to be deleted. No partition is initialized until then.
    pub(super) is_deleting: bool,
}

impl StateTopic {
    pub(super) fn has_partitions(&self) -> bool {
        !self.initializing.is_empty() || !self.initialized.is_empty()
    }
}

impl StatePartitions {
    pub(super) fn entry(&mut self, id: TopicId, name: &str) -> &mut StateTopic {
        let new = || StateTopic { name: name.into(), ..StateTopic::default() };
        self.topics.entry(id).or_insert_with(new)
    }

    pub(super) fn is_new(&self, id: TopicId) -> bool {
        !self.topics.get(&id).is_some_and(StateTopic::has_partitions)
    }

    /// Marks the partitions of a topic that have no state as initializing. `starts` applies only if the topic is new to the group. All
    /// other partitions have appeared after the subscription, so the group reads them from their beginning.
    pub(super) fn add_missing(&mut self, topic: &TopicImage, starts: Option<&StartOffsets>) {
        let starts = starts.filter(|_| self.is_new(topic.id));
        let known = self.entry(topic.id, &topic.name);
        for id in all_partitions(topic).filter(|id| !known.initialized.contains(&id.partition)) {
            let start = starts.and_then(|starts| starts.get(&id)).copied().unwrap_or(0);
            known.initializing.entry(id.partition).or_insert(start);
        }
    }

    pub(super) fn initializing(&self) -> StartOffsets {
        let all = self.topics.iter().flat_map(|(&topic_id, topic)| {
            let starts = topic.initializing.iter();
            starts.map(move |(&partition, &start)| (TopicPartition { topic_id, partition }, start))
        });
        all.collect()
    }

    pub(super) fn deleting(&self) -> impl Iterator<Item = TopicId> {
        self.topics.iter().filter(|(_, topic)| topic.is_deleting).map(|(id, _)| *id)
    }

    /// Whether share coordinators have yet to store or delete something.
    pub(super) fn is_changing(&self) -> bool {
        self.topics.values().any(|topic| topic.is_deleting || !topic.initializing.is_empty())
    }

    pub(super) fn remove_unused(&mut self) {
        self.topics.retain(|_, topic| topic.is_deleting || topic.has_partitions());
    }
}

/// The ids of the partitions of a topic.
pub fn all_partitions(topic: &TopicImage) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|it| TopicPartition { topic_id: topic.id, partition: it.index })
}
