//! The partitions of a shard. The table notes each mutable access, so no code can change a log and forget to wake its readers.

use std::ops::Deref;

use millrace_formats::types::TopicPartition;

use crate::partition_map::PartitionMap;

#[derive(Debug)]
pub(in crate::shard) struct PartitionTable<T> {
    states: PartitionMap<T>,
    touched: Vec<TopicPartition>,
}

impl<T> PartitionTable<T> {
    pub fn new() -> Self {
        Self { states: PartitionMap::default(), touched: Vec::new() }
    }

    #[inline]
    pub fn get_mut(&mut self, id: &TopicPartition) -> Option<&mut T> {
        self.touch(*id).get_mut(id)
    }

    pub fn insert(&mut self, id: TopicPartition, state: T) {
        self.touch(id).insert(id, state);
    }

    pub fn remove(&mut self, id: &TopicPartition) -> Option<T> {
        self.touch(*id).remove(id)
    }

    /// For changes that readers do not see, such as the time of their last read.
    pub fn get_mut_unnoticed(&mut self, id: &TopicPartition) -> Option<&mut T> {
        self.states.get_mut(id)
    }

    pub fn insert_if_missing(&mut self, id: TopicPartition, state: T) {
        self.touch(id).get_or_insert_with(id, || state);
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&TopicPartition, &mut T)> {
        self.touched.extend(self.states.keys());
        self.states.iter_mut()
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.iter_mut().map(|(_, state)| state)
    }

    pub fn has_touched(&self) -> bool {
        !self.touched.is_empty()
    }

    /// Exchanges the partitions that may have changed for an empty list. One may occur several times.
    pub fn take_touched(&mut self, empty: &mut Vec<TopicPartition>) {
        std::mem::swap(&mut self.touched, empty);
    }

    #[inline]
    fn touch(&mut self, id: TopicPartition) -> &mut PartitionMap<T> {
        if self.touched.last() != Some(&id) {
            self.touched.push(id);
        }
        &mut self.states
    }
}

impl<T> Deref for PartitionTable<T> {
    type Target = PartitionMap<T>;

    fn deref(&self) -> &Self::Target {
        &self.states
    }
}
