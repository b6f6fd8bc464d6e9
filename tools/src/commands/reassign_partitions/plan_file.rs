//! The JSON files of `kafka-reassign-partitions`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millrace_admin::text::join;
use millrace_client::partition::NamedPartition;
use millrace_formats::types::NodeId;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::commands::error::{CommandError, invalid, print_warning};
use crate::commands::json_file;

const ANY_LOG_DIR: &str = "any";

/// The fields are in the order in which Kafka prints them.
#[derive(Deserialize, Serialize)]
#[serde(expecting = "an object with the field `partitions`")]
pub(super) struct PlanFile {
    #[serde(default = "first_version")]
    version: i32,
    #[serde(default)]
    partitions: Vec<PlannedPartition>,
    /// Without `flatten`, serde would also accept an array for the object.
    #[serde(flatten, skip_serializing)]
    _others: IgnoredAny,
}

#[derive(Deserialize, Serialize)]
#[serde(expecting = "an object with the fields `topic`, `partition` and `replicas`")]
struct PlannedPartition {
    topic: String,
    partition: i32,
    replicas: Vec<NodeId>,
    log_dirs: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with the field `topics`")]
struct TopicsFile {
    #[serde(default = "first_version")]
    version: i32,
    #[serde(default)]
    topics: Vec<NamedTopic>,
    #[serde(flatten)]
    _others: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with the field `topic`")]
struct NamedTopic {
    topic: String,
}

const fn first_version() -> i32 {
    1
}

fn check_version(version: i32) -> Result<(), CommandError> {
    if version == 1 {
        Ok(())
    } else {
        invalid(format!("Not supported version field value {version}"))
    }
}

pub(super) fn duplicates<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.into_iter().filter_map(|item| seen.replace(item)).collect()
}

/// A list as Java prints it.
pub(super) fn bracketed(items: impl IntoIterator<Item = impl ToString>) -> String {
    format!("[{}]", items.into_iter().map(|it| it.to_string()).collect::<Vec<_>>().join(", "))
}

pub(super) fn read_topics(path: &Path) -> Result<Vec<String>, CommandError> {
    let file: TopicsFile = json_file::read(path)?;
    check_version(file.version)?;
    let topics: Vec<_> = file.topics.into_iter().map(|it| it.topic).collect();
    if topics.is_empty() {
        print_warning(&format!("{} lists no `topics`", path.display()));
    }
    let repeated = duplicates(&topics);
    if !repeated.is_empty() {
        let repeated = bracketed(repeated);
        return invalid(format!(
            "List of topics to reassign contains duplicate entries: {repeated}"
        ));
    }
    Ok(topics)
}

/// The log directory for each replica, by its broker and its partition.
pub(super) type LogDirs = BTreeMap<(NodeId, NamedPartition), String>;

#[derive(Default)]
pub(super) struct Plan {
    pub replicas: BTreeMap<NamedPartition, Vec<NodeId>>,
    pub log_dirs: LogDirs,
}

impl Plan {
    /// Only a plan that `is_executed` has to be free of contradictions.
    pub(super) fn read(path: &Path, is_executed: bool) -> Result<Self, CommandError> {
        let file: PlanFile = json_file::read(path)?;
        check_version(file.version)?;
        let mut plan = Self::default();
        for item in &file.partitions {
            let name = item.name();
            if let Some(dirs) = item.log_dirs.as_ref().filter(|it| it.len() != item.replicas.len())
            {
                let (replicas, dirs) = (bracketed(&item.replicas), bracketed(dirs));
                return invalid(format!(
                    "Size of replicas list {replicas} is different from size of log dirs list {dirs} for partition {name}"
                ));
            }
            let dirs = item.replicas.iter().zip(item.log_dirs.iter().flatten());
            let chosen = dirs.filter(|(_, dir)| *dir != ANY_LOG_DIR);
            plan.log_dirs.extend(chosen.map(|(id, dir)| ((*id, name.clone()), dir.clone())));
            plan.replicas.insert(name, item.replicas.clone());
        }
        if is_executed {
            file.check()?;
        } else if file.partitions.is_empty() {
            print_warning(&format!("{} lists no `partitions`", path.display()));
        }
        Ok(plan)
    }

    pub(super) fn topics(&self) -> BTreeSet<&str> {
        self.replicas.keys().map(|partition| partition.topic.as_str()).collect()
    }

    pub(super) fn brokers(&self) -> BTreeSet<NodeId> {
        self.replicas.values().flatten().copied().collect()
    }

    pub(super) fn to_file(&self) -> PlanFile {
        let partitions = self.replicas.iter().map(|(name, replicas)| {
            let dir = |id: &NodeId| self.log_dirs.get(&(*id, name.clone())).map(String::as_str);
            let dirs = replicas.iter().map(|id| dir(id).unwrap_or(ANY_LOG_DIR).to_owned());
            PlannedPartition {
                topic: name.topic.clone(),
                partition: name.index,
                replicas: replicas.clone(),
                log_dirs: Some(dirs.collect()),
            }
        });
        PlanFile { version: 1, partitions: partitions.collect(), _others: IgnoredAny }
    }
}

impl PlannedPartition {
    fn name(&self) -> NamedPartition {
        NamedPartition::new(&self.topic, self.partition)
    }
}

impl PlanFile {
    fn check(&self) -> Result<(), CommandError> {
        if self.partitions.is_empty() {
            return invalid("Partition reassignment list cannot be empty");
        }
        if self.partitions.iter().any(|it| it.replicas.is_empty()) {
            return invalid("Partition replica list cannot be empty");
        }
        let repeated = duplicates(self.partitions.iter().map(PlannedPartition::name));
        if !repeated.is_empty() {
            let repeated = join(repeated);
            return invalid(format!(
                "Partition reassignment contains duplicate topic partitions: {repeated}"
            ));
        }
        let faults = self.partitions.iter().filter_map(|it| {
            let ids = Some(duplicates(&it.replicas)).filter(|ids| !ids.is_empty())?;
            Some(format!("{} contains multiple entries for {}", it.name(), join(ids)))
        });
        match faults.collect::<Vec<_>>().join(". ") {
            faults if faults.is_empty() => Ok(()),
            faults => invalid(format!(
                "Partition replica lists may not contain duplicate entries: {faults}"
            )),
        }
    }
}
