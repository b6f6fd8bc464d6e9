//! The partitions of a shard. The table notes each mutable access, so no code can change a log and forget to wake its readers.

use std::collections::BTreeMap;
use std::collections::btree_map::{Entry, IterMut};
use std::ops::Deref;

use millrace_formats::types::TopicPartition;

#[derive(Debug)]
pub(in crate::shard) struct PartitionTable<T> {
    states: BTreeMap<TopicPartition, T>,
    touched: Vec<TopicPartition>,
}

impl<T> PartitionTable<T> {
    pub const fn new() -> Self {
        Self { states: BTreeMap::new(), touched: Vec::new() }
    }

    pub fn get_mut(&mut self, id: &TopicPartition) -> Option<&mut T> {
        self.touch(*id).get_mut(id)
    }

    pub fn insert(&mut self, id: TopicPartition, state: T) {
        self.touch(id).insert(id, state);
    }

    pub fn remove(&mut self, id: &TopicPartition) -> Option<T> {
        self.touch(*id).remove(id)
    }

    pub fn entry(&mut self, id: TopicPartition) -> Entry<'_, TopicPartition, T> {
        self.touch(id).entry(id)
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, TopicPartition, T> {
        self.touched.extend(self.states.keys());
        self.states.iter_mut()
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.iter_mut().map(|(_, state)| state)
    }

    /// Takes the partitions that may have changed. One may occur several times.
    pub fn take_touched(&mut self) -> impl Iterator<Item = TopicPartition> {
        self.touched.drain(..)
    }

    fn touch(&mut self, id: TopicPartition) -> &mut BTreeMap<TopicPartition, T> {
        if self.touched.last() != Some(&id) {
            self.touched.push(id);
        }
        &mut self.states
    }
}

impl<T> Deref for PartitionTable<T> {
    type Target = BTreeMap<TopicPartition, T>;

    fn deref(&self) -> &Self::Target {
        &self.states
    }
}
