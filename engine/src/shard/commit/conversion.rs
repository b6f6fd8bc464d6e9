//! Appends whose batches have to be converted to the compression of their topic.
//!
//! Compressing takes long, so it runs outside the event loop. Meanwhile the appends of the partition wait in order of
//! arrival. At most [`CONVERSIONS_MAX`] conversions run at a time, and none starts while memory is full, which bounds the
//! memory for their results.

use std::collections::{BTreeMap, VecDeque};

use millrace_base::limits::CONVERSIONS_MAX;
use millrace_formats::types::TopicPartition;

use super::append::QueuedAppend;
use crate::partition::AppendError;
use crate::shard::Shard;
use crate::shard::event::{Conversion, ConvertedBatch, Effect, Job};

/// The appends of partitions that convert a batch.
#[derive(Debug, Default)]
pub struct Conversions {
    /// The batch at the front of each queue is being converted, or is the next.
    queues: BTreeMap<TopicPartition, VecDeque<QueuedAppend>>,
    /// Conversions that have not started.
    waiting: VecDeque<Box<Conversion>>,
    running: usize,
}

impl Conversions {
    /// Whether no append waits for a conversion.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Whether an append to this partition waits for a conversion.
    pub fn has(&self, id: TopicPartition) -> bool {
        self.queues.contains_key(&id)
    }

    /// The appends that have to wait because the partition converts a batch.
    pub fn queue_mut(&mut self, id: TopicPartition) -> Option<&mut VecDeque<QueuedAppend>> {
        self.queues.get_mut(&id)
    }

    /// Adds the batch of `append`, whose partition converts no other.
    pub fn add(&mut self, append: QueuedAppend, conversion: Conversion) {
        self.queues.insert(conversion.partition, VecDeque::from([append]));
        self.waiting.push_back(Box::new(conversion));
    }
}

impl Shard {
    /// Starts conversions as far as memory allows. Refuses the appends that wait if the shard accepts none any more.
    pub(super) fn start_conversions(&mut self, effects: &mut Vec<Effect>) {
        if self.commits.conversions.waiting.is_empty() {
            return;
        }
        if self.is_closing || self.is_offline || self.is_memory_unreclaimable() {
            for conversion in std::mem::take(&mut self.commits.conversions.waiting) {
                let queue = self.commits.conversions.queues.remove(&conversion.partition);
                for append in queue.into_iter().flatten() {
                    let error = Err(AppendError::Storage);
                    self.complete_append_item(append.place, error, None, effects);
                }
            }
        }
        while self.commits.conversions.running < CONVERSIONS_MAX
            && !self.is_memory_full()
            && let Some(conversion) = self.commits.conversions.waiting.pop_front()
        {
            self.commits.conversions.running += 1;
            effects.push(Effect::Run(Job::Convert(conversion)));
        }
    }

    /// Lets the appends of a partition continue at the end of the iteration, before those that arrived later.
    pub(in crate::shard) fn on_converted(
        &mut self,
        id: TopicPartition,
        result: Result<ConvertedBatch, AppendError>,
    ) {
        self.commits.conversions.running -= 1;
        let mut queue = self.commits.conversions.queues.remove(&id).unwrap_or_default();
        if let Some(first) = queue.front_mut() {
            first.converted = Some(Box::new(result));
        }
        self.commits.resume(queue.into_iter());
    }
}
