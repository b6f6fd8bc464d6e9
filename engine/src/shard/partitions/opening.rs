//! Items of calls that wait for their partition to open.
//!
//! A call may name several partitions, and calls are pipelined. Each item therefore waits on its own partition, in
//! order of arrival: a partition that opens slowly delays neither the others nor their order.

use std::fmt;

use millrace_formats::types::TopicPartition;

use crate::partition::append::Clock;
use crate::shard::append::QueuedAppend;
use crate::shard::event::Effect;
use crate::shard::{PartitionState, Shard};

type RunItem = dyn FnOnce(&mut Shard, Clock, &mut Vec<Effect>);

/// An item that waits for its partition to open.
pub enum QueuedItem {
    /// A batch to append.
    Append(QueuedAppend),
    /// Anything else: runs when the partition has opened, failed to open or been removed.
    Other(Box<RunItem>),
}

impl QueuedItem {
    /// An item that is not an append.
    pub fn other(run: impl FnOnce(&mut Shard, Clock, &mut Vec<Effect>) + 'static) -> Self {
        Self::Other(Box::new(run))
    }
}

impl fmt::Debug for QueuedItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(append) => f.debug_tuple("Append").field(append).finish(),
            Self::Other(_) => f.write_str("Other"),
        }
    }
}

impl Shard {
    pub(in crate::shard) fn is_opening(&self, id: TopicPartition) -> bool {
        matches!(self.partitions.get(&id), Some(PartitionState::Opening(_)))
    }

    /// Queues an item on a partition that is opening, and opens that partition before those without waiting calls.
    pub(in crate::shard) fn wait_until_open(
        &mut self,
        id: TopicPartition,
        item: QueuedItem,
        effects: &mut Vec<Effect>,
    ) {
        let Some(PartitionState::Opening(queue)) = self.partitions.get_mut(&id) else {
            unreachable!("only a partition that is opening has a queue");
        };
        queue.push(item);
        if let Some(topic) = self.image.topics.by_id(id.topic_id) {
            effects.push(Effect::PrioritizeOpen(self.dir_of(&topic.name, id)));
        }
    }

    /// Processes the items that waited for a partition, which has opened, failed to open or been removed.
    pub(super) fn resume_queued(
        &mut self,
        now: Clock,
        queue: Vec<QueuedItem>,
        effects: &mut Vec<Effect>,
    ) {
        let mut appends = Vec::new();
        for item in queue {
            match item {
                QueuedItem::Append(append) => appends.push(append),
                QueuedItem::Other(run) => run(self, now, effects),
            }
        }
        self.commits.resume(appends.into_iter());
    }
}
