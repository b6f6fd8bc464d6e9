//! A set that counts how often each key was added.

use std::borrow::Borrow;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(in crate::group) struct Counts<K>(BTreeMap<K, usize>);

impl<K> Default for Counts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

/// Whether keys enter or leave the [`Counts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::group) enum Step {
    Add,
    Remove,
}

impl<K: Ord + Clone> Counts<K> {
    /// Adds or removes each of `keys` once. Returns whether a key appeared or disappeared.
    pub(in crate::group) fn step<'k>(
        &mut self,
        step: Step,
        keys: impl IntoIterator<Item = &'k K>,
    ) -> bool
    where
        K: 'k,
    {
        let before = self.0.len();
        for key in keys {
            match (step, self.0.get_mut(key)) {
                (Step::Add, Some(count)) => *count += 1,
                (Step::Add, None) => drop(self.0.insert(key.clone(), 1)),
                (Step::Remove, Some(count @ 2..)) => *count -= 1,
                (Step::Remove, _) => drop(self.0.remove(key)),
            }
        }
        if self.0.is_empty() {
            // An empty tree keeps its last node.
            self.0 = BTreeMap::new();
        }
        self.0.len() != before
    }

    pub(in crate::group) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.0.get(key).copied().unwrap_or(0)
    }

    pub(in crate::group) fn keys(&self) -> impl ExactSizeIterator<Item = &K> {
        self.0.keys()
    }
}
