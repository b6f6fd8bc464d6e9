//! The partitions for which share coordinators have, or may have, state of a group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_formats::types::{Offset, TopicId, TopicPartition};
use millrace_metadata::topics::{NO_LEADER, TopicImage, Topics};

use super::call::{JoinPoint, JoinPoints, ShareHeartbeatCall, StartOffsets};
use crate::share::state::UNSET_START;

/// The topics that a share group has state for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatePartitions {
    pub(super) topics: BTreeMap<TopicId, StateTopic>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StateTopic {
    pub(super) name: Arc<str>,
    /// The start offsets that have yet to be stored. None of these partitions is in `initialized`.
    pub(super) initializing: BTreeMap<i32, Start>,
    pub(super) initialized: BTreeSet<i32>,
    /// Whether old state has yet to be deleted. No partition is initialized until then.
    pub(super) is_deleting: bool,
}

/// Where a group starts in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    At(Offset),
    Unresolved(JoinPoint),
}

impl Start {
    pub(super) const fn offset(self) -> Option<Offset> {
        if let Self::At(offset) = self { Some(offset) } else { None }
    }

    pub(super) const fn join_point(self) -> Option<JoinPoint> {
        if let Self::Unresolved(point) = self { Some(point) } else { None }
    }

    fn of_call(call: &ShareHeartbeatCall, id: TopicPartition) -> Option<Self> {
        let known = call.start_offsets.as_ref()?.get(&id).copied().map(Self::At);
        known.or_else(|| call.unresolved.get(&id).copied().map(Self::Unresolved))
    }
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

    /// Whether the first subscriber of a topic has to say where the group starts in some of its partitions.
    pub(super) fn has_unset_starts(&self, id: TopicId) -> bool {
        let mut starts = self.topics.get(&id).into_iter().flat_map(|it| it.initializing.values());
        starts.any(|start| *start == Start::At(UNSET_START))
    }

    /// Notes the partitions of a topic that is new to the group, so that they are not taken for ones that were added later.
    pub(super) fn add_unset(&mut self, topic: &TopicImage) {
        if self.is_new(topic.id) {
            let starts = all_partitions(topic).map(|id| (id.partition, Start::At(UNSET_START)));
            self.entry(topic.id, &topic.name).initializing.extend(starts);
        }
    }

    /// Takes the starts that [`Self::add_unset`] has left open from a call.
    pub(super) fn set_starts(&mut self, topic: &TopicImage, call: &ShareHeartbeatCall) {
        for (&partition, start) in &mut self.entry(topic.id, &topic.name).initializing {
            if *start == Start::At(UNSET_START) {
                let id = TopicPartition { topic_id: topic.id, partition };
                *start = Start::of_call(call, id).unwrap_or(*start);
            }
        }
    }

    /// Marks the partitions of a topic that have no state as initializing. `call` applies only if the topic is new to the group. All
    /// other partitions have appeared after the subscription, so the group reads them from their beginning.
    pub(super) fn add_missing(&mut self, topic: &TopicImage, call: Option<&ShareHeartbeatCall>) {
        let call = call.filter(|_| self.is_new(topic.id));
        let known = self.entry(topic.id, &topic.name);
        for id in all_partitions(topic).filter(|id| !known.initialized.contains(&id.partition)) {
            let start = call.and_then(|call| Start::of_call(call, id)).unwrap_or(Start::At(0));
            known.initializing.entry(id.partition).or_insert(start);
        }
    }

    fn initializing(&self) -> impl Iterator<Item = (TopicPartition, Start)> {
        self.topics.iter().flat_map(|(&topic_id, topic)| {
            let starts = topic.initializing.iter();
            starts.map(move |(&partition, &start)| (TopicPartition { topic_id, partition }, start))
        })
    }

    pub(super) fn known_starts(&self) -> StartOffsets {
        self.initializing().filter_map(|(id, start)| Some((id, start.offset()?))).collect()
    }

    /// The partitions without a start offset that have a leader to ask.
    pub(super) fn resolvable(&self, topics: &Topics) -> JoinPoints {
        let all = self.initializing().filter_map(|(id, start)| Some((id, start.join_point()?)));
        all.filter(|(id, _)| topics.partition(*id).is_some_and(|it| it.leader != NO_LEADER))
            .collect()
    }

    pub(super) fn deleting(&self) -> impl Iterator<Item = TopicId> {
        self.topics.iter().filter(|(_, topic)| topic.is_deleting).map(|(id, _)| *id)
    }

    /// Whether there is state that can be stored or deleted now.
    pub(super) fn has_work(&self, topics: &Topics) -> bool {
        self.deleting().next().is_some()
            || !self.known_starts().is_empty()
            || !self.resolvable(topics).is_empty()
    }

    pub(super) fn remove_unused(&mut self) {
        self.topics.retain(|_, topic| topic.is_deleting || topic.has_partitions());
    }
}

/// The ids of the partitions of a topic.
pub fn all_partitions(topic: &TopicImage) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|it| TopicPartition { topic_id: topic.id, partition: it.index })
}
