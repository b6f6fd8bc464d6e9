//! Jobs that open partitions, and which of them have been cancelled.
//!
//! A partition can be reassigned to another broker and back while it is being opened. The result of the first job then describes files
//! that are about to be deleted. The jobs of one partition end in the order of their start, because each waits for the previous
//! incarnation of the directory, so counting them is enough.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use millrace_formats::types::TopicPartition;

/// The jobs that have not ended, by partition.
#[derive(Debug, Default)]
pub(super) struct RunningOpens(BTreeMap<TopicPartition, Opens>);

#[derive(Debug, Default)]
struct Opens {
    running: usize,
    /// Whether the partition waits for the result of the newest one.
    is_awaited: bool,
}

impl RunningOpens {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn begin(&mut self, id: TopicPartition) {
        let opens = self.0.entry(id).or_default();
        opens.running += 1;
        opens.is_awaited = true;
    }

    /// The partition has left the shard.
    pub fn cancel(&mut self, id: TopicPartition) {
        if let Some(opens) = self.0.get_mut(&id) {
            opens.is_awaited = false;
        }
    }

    /// The oldest job of a partition has ended. Returns whether the partition waits for its result.
    pub fn end(&mut self, id: TopicPartition) -> bool {
        let Entry::Occupied(mut opens) = self.0.entry(id) else { return false };
        opens.get_mut().running -= 1;
        opens.get().running == 0 && opens.remove().is_awaited
    }
}
