//! The topology of an application, as the coordinator stores it.

use std::collections::BTreeSet;

use millrace_formats::codec::Str;

use super::task::SUBTOPOLOGY_ID_BYTES_MAX;
use crate::group::memory::names_bytes;

/// The most bytes that the ids of all subtopologies may take in a list of tasks, and what an entry takes beyond its id.
const ID_BYTES_MAX: usize = 64 * 1024;
const ENTRY_BYTES: usize = 8;
/// How many topics a status names.
const NAMED_TOPICS_MAX: usize = 3;

millrace_formats::message! {
    /// A topology. Requests encode it in the same way.
    pub struct Topology(0..=0, flexible 0..) {
        epoch: i32,
        subtopologies: Vec<Subtopology>,
    }

    /// A part of a topology that exchanges records with the others only through topics.
    pub struct Subtopology {
        id: Str,
        source_topics: Vec<Str>,
        source_patterns: Vec<Str>,
        changelog_topics: Vec<InternalTopic>,
        repartition_sinks: Vec<Str>,
        repartition_sources: Vec<InternalTopic>,
        copartition_groups: Vec<CopartitionGroup>,
    }

    /// A topic that the broker creates for an application.
    pub struct InternalTopic {
        name: Str,
        /// 0 if it follows from the source topics.
        partitions: i32,
        /// 0 for the default.
        replication_factor: i16,
        configs: Vec<KeyValue>,
    }

    /// A setting or a tag.
    pub struct KeyValue {
        key: Str,
        value: Str,
    }

    /// Topics that need the same number of partitions, as indexes in the lists of their [`Subtopology`].
    pub struct CopartitionGroup {
        source_topics: Vec<i16>,
        source_patterns: Vec<i16>,
        repartition_sources: Vec<i16>,
    }
}

impl Eq for Topology {}
impl Eq for InternalTopic {}

impl Subtopology {
    /// The topics whose partitions its tasks read.
    pub(super) fn inputs(&self) -> impl Iterator<Item = &Str> {
        self.source_topics.iter().chain(self.repartition_sources.iter().map(|topic| &topic.name))
    }

    pub(super) fn internal_topics(&self) -> impl Iterator<Item = &InternalTopic> {
        self.repartition_sources.iter().chain(&self.changelog_topics)
    }

    /// The names in a group; none for an index that is out of range.
    pub(super) fn copartitioned(
        &self,
        group: &CopartitionGroup,
    ) -> impl Iterator<Item = Option<&Str>> {
        let index = |index: &i16| usize::try_from(*index).ok();
        let sources = group.source_topics.iter().map(move |at| self.source_topics.get(index(at)?));
        let repartitioned = group.repartition_sources.iter();
        sources.chain(
            repartitioned.map(move |at| Some(&self.repartition_sources.get(index(at)?)?.name)),
        )
    }

    fn find_flaw(&self) -> Option<String> {
        let id = &self.id;
        let mut copartitioned =
            self.copartition_groups.iter().flat_map(|it| self.copartitioned(it));
        if let Some(topic) = self.changelog_topics.iter().find(|topic| topic.partitions != 0) {
            let InternalTopic { name, partitions, .. } = topic;
            Some(format!(
                "Changelog topic {name} must have an undefined partition count, but it is set to {partitions}."
            ))
        } else if let Some(topic) = self.repartition_sources.iter().find(|it| it.partitions < 0) {
            Some(format!("Repartition topic {} has a negative partition count.", topic.name))
        } else if self.inputs().next().is_none() {
            Some(format!("Subtopology {id} has no source topics."))
        } else if copartitioned.any(|name| name.is_none()) {
            Some(format!("A copartition group of subtopology {id} has an index out of range."))
        } else {
            None
        }
    }
}

impl Topology {
    /// The estimated memory of the topology, and of the indexes and the layout that follow from it.
    pub(super) fn memory_bytes(&self) -> usize {
        let parts = self.subtopologies.iter().map(|part| {
            let external = [&part.source_topics, &part.source_patterns, &part.repartition_sinks];
            let internal = part.internal_topics().flat_map(|topic| {
                topic.configs.iter().flat_map(|it| [&it.key, &it.value]).chain([&topic.name])
            });
            let joins = part
                .copartition_groups
                .iter()
                .flat_map(|it| [&it.source_topics, &it.source_patterns, &it.repartition_sources]);
            size_of::<Subtopology>()
                + names_bytes(external.into_iter().flatten().chain(internal).chain([&part.id]))
                + joins.map(|indexes| size_of::<Vec<i16>>() + 2 * indexes.len()).sum::<usize>()
        });
        2 * parts.sum::<usize>()
    }

    /// All topics that it names, some of them repeatedly.
    pub fn topics(&self) -> impl Iterator<Item = &Str> {
        self.subtopologies.iter().flat_map(|part| {
            let changelogs = part.changelog_topics.iter().map(|topic| &topic.name);
            part.inputs().chain(&part.repartition_sinks).chain(changelogs)
        })
    }

    /// Whether both are equal, apart from the order of their subtopologies.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.epoch == other.epoch && self.sorted() == other.sorted()
    }

    fn sorted(&self) -> Vec<&Subtopology> {
        let mut parts: Vec<_> = self.subtopologies.iter().collect();
        parts.sort_by_key(|part| &part.id);
        parts
    }

    /// Why it cannot work with any topics, as a message for the client.
    pub(super) fn find_flaw(&self) -> Option<String> {
        let ids = || self.subtopologies.iter().map(|part| &part.id);
        let mut seen = BTreeSet::new();
        if self.epoch < 0 {
            Some("The topology epoch must not be negative.".to_owned())
        } else if ids().map(|id| id.len() + ENTRY_BYTES).sum::<usize>() > ID_BYTES_MAX
            || ids().any(|id| id.len() > SUBTOPOLOGY_ID_BYTES_MAX)
        {
            Some("The topology has too many subtopologies, or their ids are too long.".to_owned())
        } else if let Some(id) = ids().find(|id| !seen.insert(*id)) {
            Some(format!("Subtopology {id} is defined twice."))
        } else {
            self.subtopologies.iter().find_map(Subtopology::find_flaw)
        }
    }
}

/// Names the first few topics, for a status.
pub fn summary<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let further = names.len().saturating_sub(NAMED_TOPICS_MAX);
    let named = names.take(NAMED_TOPICS_MAX).collect::<Vec<_>>().join(", ");
    if further == 0 { named } else { format!("{named} and {further} additional topics") }
}
