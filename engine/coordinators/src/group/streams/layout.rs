//! Derives the partitions of internal topics and the tasks from a topology and its source topics.
//!
//! Kafka Streams with the classic protocol and Kafka's coordinator derive different counts for some topologies. New topics get those of
//! the classic protocol, so that the application can return to it. Existing topics may have either.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::call::{Status, StatusCode};
use super::task::{TASKS_MAX, TaskId};
use super::topology::{InternalTopic, Subtopology, Topology, summary};
use crate::group::partition_for::java_hash;

/// The most partitions that the inputs and changelogs of a topology may have.
const PARTITIONS_MAX: usize = 1_000_000;

/// The tasks of one subtopology.
#[derive(Debug, Clone, Copy)]
pub(super) struct TaskRange {
    pub(super) count: i32,
    pub(super) is_stateful: bool,
}

#[derive(Debug, Default)]
pub(super) struct Layout {
    /// Why there are no tasks.
    pub(super) problem: Option<Status>,
    pub(super) tasks: BTreeMap<Arc<str>, TaskRange>,
    /// Internal topics that have to be created, with their partition counts.
    pub(super) missing: Vec<InternalTopic>,
}

impl Layout {
    /// `existing` returns the partition count of a topic.
    pub(super) fn of(topology: &Topology, existing: &dyn Fn(&str) -> Option<i32>) -> Self {
        let sources = topology.subtopologies.iter().flat_map(|part| &part.source_topics);
        let absent: BTreeSet<_> = sources.filter(|name| existing(name).is_none()).collect();
        let result = if absent.is_empty() {
            let by =
                |rules| Counts::derive(topology, existing, rules).and_then(Counts::into_layout);
            let derived = by(Rules::Classic).or_else(|_| by(Rules::KafkaCoordinator));
            derived.map_err(|detail| (StatusCode::IncorrectlyPartitionedTopics, detail))
        } else {
            let names = summary(absent.into_iter().map(|name| name.as_str()));
            Err((StatusCode::MissingSourceTopics, format!("Source topics {names} are missing.")))
        };
        result.unwrap_or_else(|status| Self { problem: Some(status), ..Self::default() })
    }

    pub(super) fn contains(&self, id: &TaskId) -> bool {
        self.tasks
            .get(&id.subtopology)
            .is_some_and(|tasks| (0..tasks.count).contains(&id.partition))
    }
}

/// Why the partition counts of repartition topics cannot be derived from any source topics.
pub(super) fn find_flaw(topology: &Topology) -> Option<String> {
    Counts::new(topology, &|_| Some(1), Rules::Classic).check_derived().err()
}

/// Whose partition counts are derived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rules {
    Classic,
    KafkaCoordinator,
}

struct Counts<'a> {
    parts: Vec<&'a Subtopology>,
    existing: &'a dyn Fn(&str) -> Option<i32>,
    /// Repartition topics whose count the application has chosen.
    fixed: BTreeMap<&'a str, i32>,
    /// What the counts of all repartition topics should be.
    wanted: BTreeMap<&'a str, i32>,
}

impl<'a> Counts<'a> {
    /// The counts before joins are considered.
    fn new(
        topology: &'a Topology,
        existing: &'a dyn Fn(&str) -> Option<i32>,
        rules: Rules,
    ) -> Self {
        let parts = in_order(topology, rules);
        let repartitioned = parts.iter().flat_map(|part| &part.repartition_sources);
        let fixed = repartitioned.filter(|topic| topic.partitions != 0);
        let fixed: BTreeMap<_, _> = fixed.map(|it| (it.name.as_str(), it.partitions)).collect();
        let mut counts = Self { parts, existing, wanted: fixed.clone(), fixed };
        match rules {
            Rules::Classic => counts.derive_by_readers(),
            Rules::KafkaCoordinator => counts.derive_by_writers(),
        }
        counts
    }

    fn derive(
        topology: &'a Topology,
        existing: &'a dyn Fn(&str) -> Option<i32>,
        rules: Rules,
    ) -> Result<Self, String> {
        let mut counts = Self::new(topology, existing, rules);
        counts.check_derived()?;
        let parts = counts.parts.clone();
        let repartitioned = parts.iter().flat_map(|part| &part.repartition_sources);
        let repartitioned: BTreeSet<_> = repartitioned.map(|topic| topic.name.as_str()).collect();
        let common_fixed = common(counts.fixed.keys().map(|name| counts.count(name)))
            .filter(|_| rules == Rules::KafkaCoordinator);
        for part in parts {
            for group in &part.copartition_groups {
                let names = part.copartitioned(group).flatten().map(|name| name.as_str());
                let (internal, external) = names.partition(|name| repartitioned.contains(name));
                counts.copartition(&internal, &external, common_fixed)?;
            }
        }
        Ok(counts)
    }

    fn count(&self, topic: &str) -> i32 {
        (self.existing)(topic).or_else(|| self.wanted.get(topic).copied()).unwrap_or(0)
    }

    fn largest_known_input(&self, part: &Subtopology) -> Option<i32> {
        let internal = part.repartition_sources.iter();
        let derived = internal.filter_map(|topic| self.wanted.get(topic.name.as_str()).copied());
        derived.chain(part.source_topics.iter().filter_map(|name| (self.existing)(name))).max()
    }

    /// In the order of their readers, repartition topics get the largest count that is known among the inputs of all their writers.
    ///
    /// Kafka Streams passes over all topics until it knows all counts. This keeps that order, but visits only those that have a result.
    fn derive_by_readers(&mut self) {
        let [mut readers, mut writers]: [BTreeMap<&str, Vec<usize>>; 2] = Default::default();
        let parts = self.parts.clone();
        for (index, &part) in parts.iter().enumerate() {
            for topic in &part.repartition_sources {
                readers.entry(topic.name.as_str()).or_default().push(index);
            }
            for sink in &part.repartition_sinks {
                writers.entry(sink.as_str()).or_default().push(index);
            }
        }
        let sinks_of = |index: usize| {
            let part: &'a Subtopology = parts[index];
            let sinks = part.repartition_sinks.iter().map(|sink| sink.as_str());
            sinks.filter_map(|sink| Some((*readers.get(sink)?.first()?, sink)))
        };
        let mut known: Vec<_> = parts.iter().map(|part| self.largest_known_input(part)).collect();
        let ready = (0..parts.len()).filter(|index| known[*index].is_some());
        let mut due: BTreeSet<_> = ready.flat_map(&sinks_of).map(|sink| (0, sink)).collect();
        while let Some((pass, place @ (_, name))) = due.pop_first() {
            let Entry::Vacant(wanted) = self.wanted.entry(name) else { continue };
            let count = writers[name].iter().filter_map(|writer| known[*writer]).max();
            wanted.insert(count.unwrap_or(0));
            for &reader in &readers[name] {
                if known[reader].is_none() {
                    due.extend(
                        sinks_of(reader).map(|sink| (pass + usize::from(sink < place), sink)),
                    );
                }
                known[reader] = known[reader].max(count);
            }
        }
    }

    /// A repartition topic gets the largest count that is known among the inputs of the first subtopology that writes to it.
    ///
    /// Kafka passes over all subtopologies until it knows all counts. This keeps that order, but visits each at most twice.
    fn derive_by_writers(&mut self) {
        let mut due: BTreeSet<_> = (0..self.parts.len()).map(|index| (0, index)).collect();
        let (mut waiting, mut readers) = (BTreeSet::new(), BTreeMap::<&str, Vec<usize>>::new());
        while let Some((pass, index)) = due.pop_first() {
            let part = self.parts[index];
            let Some(count) = self.largest_known_input(part) else {
                waiting.insert(index);
                let internal = part.repartition_sources.iter().map(|topic| topic.name.as_str());
                internal.for_each(|name| readers.entry(name).or_default().push(index));
                continue;
            };
            for sink in &part.repartition_sinks {
                self.wanted.entry(sink.as_str()).or_insert(count);
                for reader in readers.remove(sink.as_str()).into_iter().flatten() {
                    if waiting.remove(&reader) {
                        due.insert((pass + usize::from(reader < index), reader));
                    }
                }
            }
        }
    }

    fn check_derived(&self) -> Result<(), String> {
        let mut read = self.parts.iter().flat_map(|part| &part.repartition_sources);
        read.find(|topic| !self.wanted.contains_key(topic.name.as_str())).map_or(Ok(()), |topic| {
            Err(format!(
                "The partition count of repartition topic {} cannot be derived: no subtopology writes to it, or only a loop does.",
                topic.name
            ))
        })
    }

    /// Gives the repartition topics of a copartition group the count of its other topics.
    fn copartition(
        &mut self,
        internal: &BTreeSet<&'a str>,
        external: &BTreeSet<&'a str>,
        common_fixed: Option<i32>,
    ) -> Result<(), String> {
        let fixed = internal.iter().filter(|name| self.fixed.contains_key(**name));
        let deciding: BTreeSet<&str> = external.iter().chain(fixed).copied().collect();
        let count = if deciding.is_empty() {
            // In Kafka's coordinator, a fixed count anywhere in the topology also decides here.
            common_fixed.or_else(|| internal.iter().map(|name| self.count(name)).max()).unwrap_or(0)
        } else {
            common(deciding.iter().map(|name| self.count(name))).ok_or_else(|| {
                let counts = deciding.iter().map(|name| format!("{name}={}", self.count(name)));
                let counts: Vec<_> = counts.collect();
                let counts = summary(counts.iter().map(String::as_str));
                format!(
                    "Following topics do not have the same number of partitions: [{{{counts}}}]"
                )
            })?
        };
        self.wanted.extend(internal.iter().map(|name| (*name, count)));
        Ok(())
    }

    fn into_layout(self) -> Result<Layout, String> {
        let (mut tasks, mut missing) = (BTreeMap::new(), BTreeMap::new());
        let (mut task_count, mut partition_count) = (0, 0);
        for part in &self.parts {
            let count = part.inputs().map(|name| self.count(name)).max().unwrap_or(0);
            let is_stateful = !part.changelog_topics.is_empty();
            tasks.insert(part.id.as_str().into(), TaskRange { count, is_stateful });
            task_count += count.unsigned_abs() as usize;
            let topics = part.inputs().count() + part.changelog_topics.len();
            partition_count += count.unsigned_abs() as usize * topics;
            for topic in part.internal_topics() {
                let name = topic.name.as_str();
                let wanted = self.fixed.get(name).or_else(|| self.wanted.get(name));
                let partitions = wanted.copied().unwrap_or(count);
                match (self.existing)(name) {
                    None => {
                        drop(missing.insert(name, InternalTopic { partitions, ..topic.clone() }))
                    }
                    Some(found) if found == partitions => {}
                    Some(found) => {
                        return Err(format!(
                            "Existing topic {name} has different number of partitions: expected {partitions}, found {found}"
                        ));
                    }
                }
            }
        }
        if task_count > TASKS_MAX || partition_count > PARTITIONS_MAX {
            return Err(format!(
                "The topology has {task_count} tasks, which use {partition_count} partitions. The limits are {TASKS_MAX} and \
                 {PARTITIONS_MAX}."
            ));
        }
        if missing.is_empty() {
            return Ok(Layout { tasks, ..Layout::default() });
        }
        let detail = format!("Internal topics are missing: {}", summary(missing.keys().copied()));
        let problem = Some((StatusCode::MissingInternalTopics, detail));
        Ok(Layout { problem, missing: missing.into_values().collect(), ..Layout::default() })
    }
}

/// Some counts depend on the order of the subtopologies, which Kafka Streams numbers and Kafka's coordinator takes from a `HashMap`.
fn in_order(topology: &Topology, rules: Rules) -> Vec<&Subtopology> {
    let mut parts: Vec<_> = topology.subtopologies.iter().collect();
    let buckets = (parts.len() * 4).div_ceil(3).next_power_of_two().max(16);
    parts.sort_by_cached_key(|part| match rules {
        Rules::Classic => part.id.parse().unwrap_or(usize::MAX),
        Rules::KafkaCoordinator => {
            let hash = java_hash(&part.id).cast_unsigned();
            (hash ^ (hash >> 16)) as usize % buckets
        }
    });
    parts
}

/// The value that all of `counts` have, if there are any.
fn common(mut counts: impl Iterator<Item = i32>) -> Option<i32> {
    counts.next().filter(|first| counts.all(|count| count == *first))
}
