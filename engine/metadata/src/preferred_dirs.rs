//! The log directories that an operator has chosen for replicas which this broker does not have yet.
//!
//! As in Kafka, they are only in memory, and belong to the name of a topic, which need not exist.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::types::{NodeId, Uuid};

use super::controller::topic_name;
use super::delta::MetadataDelta;
use super::image::MetadataImage;

/// The oldest choice makes room for a new one. With the longest names, this is about 4 MiB.
const REPLICAS_MAX: usize = 10_000;

/// Chooses the log directory of replicas that the broker does not have yet. Those that it has are ignored.
#[derive(Debug)]
pub struct PreferLogDir {
    /// The name of the topic.
    pub topic: Arc<str>,
    /// The indexes of the partitions.
    pub partitions: Vec<i32>,
    /// The id of the log directory.
    pub log_dir: Uuid,
}

/// The name of a topic and the index of a partition.
type ReplicaName = (Arc<str>, i32);

#[derive(Debug, Default)]
pub(super) struct PreferredDirs {
    /// Each directory with its key in `by_age`.
    dirs: BTreeMap<ReplicaName, (Uuid, u64)>,
    by_age: BTreeMap<u64, ReplicaName>,
}

impl PreferredDirs {
    pub(super) fn insert(&mut self, image: &MetadataImage, node_id: NodeId, choice: &PreferLogDir) {
        if topic_name::check(&choice.topic).is_err() {
            return;
        }
        let topic = image.topics.by_name(&choice.topic);
        for &index in &choice.partitions {
            let partition = topic.and_then(|topic| topic.partition(index));
            if index < 0 || partition.is_some_and(|it| it.replicas.contains(&node_id)) {
                continue;
            }
            self.remove(&choice.topic, index);
            if self.dirs.len() == REPLICAS_MAX
                && let Some((_, oldest)) = self.by_age.pop_first()
            {
                self.dirs.remove(&oldest);
            }
            let rank = self.by_age.last_key_value().map_or(0, |(rank, _)| rank + 1);
            let name = (Arc::clone(&choice.topic), index);
            self.by_age.insert(rank, name.clone());
            self.dirs.insert(name, (choice.log_dir, rank));
        }
    }

    pub(super) fn get(&self, topic: &Arc<str>, index: i32) -> Option<Uuid> {
        self.dirs.get(&(Arc::clone(topic), index)).map(|(dir, _)| *dir)
    }

    /// Forgets the choices for the replicas that a change has given to this broker.
    pub(super) fn remove_placed(&mut self, delta: &MetadataDelta, node_id: NodeId) {
        if self.dirs.is_empty() {
            return;
        }
        for of in delta.partitions_created().chain(delta.partitions_changed()) {
            if of.partition.replicas.contains(&node_id) {
                self.remove(&of.topic.name, of.partition.index);
            }
        }
    }

    fn remove(&mut self, topic: &Arc<str>, index: i32) {
        if let Some((_, rank)) = self.dirs.remove(&(Arc::clone(topic), index)) {
            self.by_age.remove(&rank);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_choices_make_room() {
        let (mut preferred, topic) = (PreferredDirs::default(), Arc::<str>::from("t"));
        let all = (0..).take(REPLICAS_MAX).collect();
        for (partitions, log_dir) in [(all, Uuid(500)), (vec![0, -1, i32::MAX], Uuid(501))] {
            let choice = PreferLogDir { topic: Arc::clone(&topic), partitions, log_dir };
            preferred.insert(&MetadataImage::default(), 1, &choice);
        }
        let found = [-1, 0, 1, 2, i32::MAX].map(|index| preferred.get(&topic, index));
        assert_eq!(found, [None, Some(Uuid(501)), None, Some(Uuid(500)), Some(Uuid(501))]);
        assert_eq!([preferred.dirs.len(), preferred.by_age.len()], [REPLICAS_MAX; 2]);
    }
}
