//! The state of a mirror, from the reports of all brokers.

use std::collections::BTreeMap;

use millrace_formats::types::NodeId;
use millrace_protocol::messages::millrace_mirror::{
    MirrorComparison, MirrorPartitionReport, MirrorProducer, MirrorReport, MirrorTopicReport,
};
use serde::Serialize;

#[derive(Debug, Clone, Default)]
pub struct MirrorStatus {
    pub name: String,
    pub source_id: String,
    /// Secrets have no value.
    pub settings: BTreeMap<String, Option<String>>,
    pub patterns: Vec<String>,
    /// How many surveys of the source each broker has completed.
    pub surveys: BTreeMap<NodeId, i64>,
    /// The last comparison of each broker, if the request has asked for it.
    pub comparisons: BTreeMap<NodeId, MirrorComparison>,
    pub problems: Vec<String>,
    /// Each has all its partitions. It is paused or stopped only if all brokers know that.
    pub topics: BTreeMap<String, MirrorTopicReport>,
}

/// A mirrored partition, as users see it.
#[derive(Serialize)]
pub struct PartitionRow<'a> {
    pub mirror: &'a str,
    pub topic: &'a str,
    pub partition: i32,
    pub state: &'a str,
    pub source_offset: Option<i64>,
    pub destination_offset: Option<i64>,
    pub lag: Option<i64>,
    pub lag_ms: Option<i64>,
    pub problem: Option<&'a str>,
}

/// A transaction that a stop has aborted in one partition.
pub struct Aborted<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub producer: &'a MirrorProducer,
    /// The partitions in which the source had already ended it, perhaps with a commit.
    pub ended_in: Vec<String>,
}

pub fn merge(by_broker: BTreeMap<NodeId, Vec<MirrorReport>>) -> Vec<MirrorStatus> {
    let none: BTreeMap<_, _> = by_broker.keys().map(|id| (*id, 0)).collect();
    let mut mirrors = BTreeMap::new();
    for (broker, reports) in by_broker {
        for MirrorReport {
            name,
            source_id,
            settings,
            patterns,
            surveys,
            problems,
            topics,
            comparison,
        } in reports
        {
            let status = mirrors.entry(name.clone()).or_insert_with(|| MirrorStatus {
                name: name.into(),
                source_id: source_id.into(),
                settings: settings
                    .into_iter()
                    .map(|it| (it.name.into(), it.value.map(String::from)))
                    .collect(),
                patterns: patterns.into_iter().map(String::from).collect(),
                surveys: none.clone(),
                comparisons: none
                    .keys()
                    .map(|id| (*id, MirrorComparison { count: 0, ..Default::default() }))
                    .collect(),
                ..MirrorStatus::default()
            });
            status.surveys.insert(broker, surveys);
            status.comparisons.insert(broker, comparison);
            status.problems.extend(problems.iter().map(|it| format!("broker {broker}: {it}")));
            topics.into_iter().for_each(|topic| status.add(topic));
        }
    }
    mirrors.into_values().collect()
}

impl MirrorStatus {
    fn add(&mut self, mut topic: MirrorTopicReport) {
        let (groups, partitions) =
            (std::mem::take(&mut topic.groups), std::mem::take(&mut topic.partitions));
        let merged = self.topics.entry(topic.name.to_string()).or_insert_with(|| topic.clone());
        if merged.is_stopped() || topic.state == "MIRRORING" {
            merged.state = topic.state;
        }
        merged.groups.extend(groups);
        let missing = (0..topic.partition_count).skip(merged.partitions.len());
        merged.partitions.extend(missing.map(|index| MirrorPartitionReport {
            index,
            leader_epoch: -1,
            copied_offset: -1,
            source_offset: -1,
            lag: -1,
            lag_ms: -1,
            problem: "no broker of this cluster leads it, or it is being opened or moved".into(),
            ..MirrorPartitionReport::default()
        }));
        for partition in partitions {
            let known =
                usize::try_from(partition.index).ok().and_then(|at| merged.partitions.get_mut(at));
            if let Some(known) = known.filter(|known| known.leader_epoch < partition.leader_epoch) {
                *known = partition;
            }
        }
    }

    pub fn partitions(&self) -> impl Iterator<Item = (&MirrorTopicReport, &MirrorPartitionReport)> {
        self.topics.values().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)))
    }

    pub fn rows(&self) -> impl Iterator<Item = PartitionRow<'_>> {
        let known = |number: i64| (number >= 0).then_some(number);
        self.partitions().map(move |(topic, it)| PartitionRow {
            mirror: &self.name,
            topic: &topic.name,
            partition: it.index,
            state: if it.has_failed { "FAILED" } else { &topic.state },
            source_offset: known(it.source_offset),
            destination_offset: known(it.copied_offset),
            lag: known(it.lag),
            lag_ms: known(it.lag_ms),
            problem: Some(it.problem.as_str()).filter(|text| !text.is_empty()),
        })
    }

    pub fn is_stopped(&self) -> bool {
        self.topics.values().all(MirrorTopicReport::is_stopped)
    }

    /// Whether each broker has begun and completed a survey since it had these counts.
    pub fn has_surveyed_since(&self, earlier: &BTreeMap<NodeId, i64>) -> bool {
        self.surveys.iter().all(|(id, count)| earlier.get(id).is_some_and(|it| *count >= it + 2))
    }

    /// Records do not name their transaction, so a later epoch or a later marker of its producer counts as its end.
    pub fn aborted(&self) -> Vec<Aborted<'_>> {
        let mut by_producer = BTreeMap::<_, Vec<_>>::new();
        for (topic, partition) in self.partitions() {
            for producer in partition.producers.iter().chain(&partition.transactions) {
                by_producer.entry(producer.id).or_default().push((
                    &topic.name,
                    partition.index,
                    producer,
                ));
            }
        }
        let mut found = Vec::new();
        for (topic, partition) in self.partitions().filter(|(topic, _)| topic.is_stopped()) {
            for own in &partition.transactions {
                let later = by_producer[&own.id].iter().filter(|(.., other)| {
                    other.epoch > own.epoch
                        || (other.epoch == own.epoch
                            && other.first_offset < 0
                            && other.last_ms >= own.last_ms)
                });
                let ended_in = later.map(|(topic, index, _)| format!("{topic}-{index}")).collect();
                found.push(Aborted {
                    topic: &topic.name,
                    partition: partition.index,
                    producer: own,
                    ended_in,
                });
            }
        }
        found
    }
}
