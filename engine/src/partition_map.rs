//! A map from partitions that finds most of them without a search. A request looks its partition up about ten times.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::RangeBounds;

use millrace_formats::types::TopicPartition;

/// Iterates in the order of the partitions.
#[derive(Debug)]
pub(crate) struct PartitionMap<T> {
    entries: Vec<(TopicPartition, T)>,
    /// The index of each partition in `entries`.
    indexes: BTreeMap<TopicPartition, u32>,
    /// The index that was last found for each hash. It may be that of another partition by now.
    hints: Vec<Cell<u32>>,
}

impl<T> Default for PartitionMap<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), indexes: BTreeMap::new(), hints: Vec::new() }
    }
}

impl<T> PartitionMap<T> {
    #[inline]
    fn index_of(&self, id: &TopicPartition) -> Option<usize> {
        let key = (id.topic_id.0 as u32).wrapping_add_signed(id.partition);
        // The upper bits of a multiplicative (Fibonacci) hash.
        let hint =
            self.hints.get((key.wrapping_mul(0x9e37_79b9) as usize * self.hints.len()) >> 32)?;
        match self.entries.get(hint.get() as usize) {
            Some((found, _)) if found == id => Some(hint.get() as usize),
            _ => self.search(id, hint),
        }
    }

    #[cold]
    fn search(&self, id: &TopicPartition, hint: &Cell<u32>) -> Option<usize> {
        hint.set(*self.indexes.get(id)?);
        Some(hint.get() as usize)
    }

    #[inline]
    pub fn get(&self, id: &TopicPartition) -> Option<&T> {
        self.index_of(id).map(|index| &self.entries[index].1)
    }

    #[inline]
    pub fn get_mut(&mut self, id: &TopicPartition) -> Option<&mut T> {
        self.index_of(id).map(|index| &mut self.entries[index].1)
    }

    pub fn contains_key(&self, id: &TopicPartition) -> bool {
        self.index_of(id).is_some()
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn get_or_insert_with(&mut self, id: TopicPartition, new: impl FnOnce() -> T) -> &mut T {
        let index = self.index_of(&id).unwrap_or_else(|| self.push(id, new()));
        &mut self.entries[index].1
    }

    pub fn insert(&mut self, id: TopicPartition, value: T) {
        match self.get_mut(&id) {
            Some(known) => *known = value,
            None => _ = self.push(id, value),
        }
    }

    fn push(&mut self, id: TopicPartition, value: T) -> usize {
        let index = self.entries.len();
        self.indexes.insert(id, u32::try_from(index).expect("fewer than 2^32 partitions"));
        self.entries.push((id, value));
        self.hints.resize((4 * self.entries.capacity()).max(256), Cell::new(0));
        index
    }

    pub fn remove(&mut self, id: &TopicPartition) -> Option<T> {
        let index = self.indexes.remove(id)?;
        let (_, value) = self.entries.swap_remove(index as usize);
        if let Some((moved, _)) = self.entries.get(index as usize) {
            self.indexes.insert(*moved, index);
        }
        Some(value)
    }

    pub fn range(
        &self,
        range: impl RangeBounds<TopicPartition>,
    ) -> impl Iterator<Item = (&TopicPartition, &T)> {
        self.indexes.range(range).map(|(id, index)| (id, &self.entries[*index as usize].1))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&TopicPartition, &T)> {
        self.range(..)
    }

    pub fn keys(&self) -> impl Iterator<Item = &TopicPartition> {
        self.indexes.keys()
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&TopicPartition, &mut T)> {
        self.entries.sort_unstable_by_key(|(id, _)| *id);
        self.indexes.values_mut().zip(0..).for_each(|(index, sorted)| *index = sorted);
        self.entries.iter_mut().map(|(id, value)| (&*id, value))
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::splitmix::mix;
    use millrace_formats::types::Uuid;

    use super::*;

    #[test]
    fn behaves_like_a_sorted_map_although_hashes_collide() {
        let (mut map, mut model) = (PartitionMap::default(), BTreeMap::new());
        for step in 0..20_000 {
            let [topic, partition, action, ..] = mix(step).to_le_bytes();
            let id = TopicPartition {
                topic_id: Uuid((topic % 5).into()),
                partition: (partition % 40).into(),
            };
            match action {
                0 => assert!(map.iter_mut().eq(model.iter_mut())),
                1 => assert!(map.range(id..).eq(model.range(id..))),
                2..80 => assert_eq!(map.remove(&id), model.remove(&id)),
                80..120 => {
                    assert_eq!(map.get_or_insert_with(id, || step), model.entry(id).or_insert(step))
                }
                120..160 => {
                    map.insert(id, step);
                    model.insert(id, step);
                }
                _ => assert_eq!((map.get(&id), map.len()), (model.get(&id), model.len())),
            }
        }
    }
}
