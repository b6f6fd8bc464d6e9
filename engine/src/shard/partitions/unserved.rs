//! Partitions that the metadata expect this broker to serve, and that it cannot.

use std::collections::BTreeSet;

use millrace_formats::types::TopicPartition;

use crate::shard::Shard;

/// Does not include the partitions of offline log directories, which the broker reports to controllers and clients.
#[derive(Debug)]
pub struct UnservedPartitions {
    /// Partitions of any shard whose records were missing at the start. They must not be created again.
    missing: BTreeSet<TopicPartition>,
    /// Partitions of this shard that are missing, could not be opened, or have lost the end of their log.
    unserved: BTreeSet<TopicPartition>,
}

impl UnservedPartitions {
    pub(in crate::shard) const fn new(missing: BTreeSet<TopicPartition>) -> Self {
        Self { missing, unserved: BTreeSet::new() }
    }

    pub(super) fn is_missing(&self, id: TopicPartition) -> bool {
        self.missing.contains(&id)
    }

    /// Notes the result of an attempt to open a partition. It holds during the next attempt.
    pub(super) fn set_served(&mut self, id: TopicPartition, is_served: bool) {
        if is_served {
            self.unserved.remove(&id);
        } else {
            self.unserved.insert(id);
        }
    }

    /// The replica was removed, or begins again with the records of another broker.
    pub(super) fn forget(&mut self, id: TopicPartition) {
        self.missing.remove(&id);
        self.unserved.remove(&id);
    }
}

impl Shard {
    /// The number of partitions that are missing, could not be opened, or have lost the end of their log.
    #[must_use]
    pub fn unserved_partitions(&self) -> usize {
        self.unserved.unserved.len()
    }
}
