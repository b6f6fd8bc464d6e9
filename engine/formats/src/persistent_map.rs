//! An ordered map that is cheap to clone and cheap to change after a clone, for the large tables of
//! a metadata image. It is in this crate because SASL reads one of them, the SCRAM credentials.
//!
//! It is a B+ tree whose nodes are shared by reference count. A clone copies one pointer, and a
//! change copies only the nodes between the root and one leaf, so the cost of both hardly depends
//! on the number of entries.
//!
//! Every produce and fetch request looks up its topics here. The ordered map of `rpds` is a binary
//! tree with separately allocated nodes and entries, so a lookup follows many more pointers.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::slice;
use std::sync::Arc;

/// Entries in a leaf, or children of a branch, at which a node splits in half by default.
const NODE_LEN_MAX: usize = 64;

/// A node with a lower bound of its keys.
type Child<K, V> = (K, Arc<Node<K, V>>);

#[derive(Clone)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    /// The non-empty children by ascending key. Lookups do not depend on the bound of the first
    /// child, so it need not be exact.
    Branch(Vec<Child<K, V>>),
}

/// An ordered map with structural sharing between clones. Nodes split at `N` items: small ones make changes cheaper, and large ones lookups.
#[derive(Clone)]
pub struct PersistentMap<K, V, const N: usize = NODE_LEN_MAX> {
    /// A leaf, or a branch with at least two children.
    root: Arc<Node<K, V>>,
    len: usize,
}

impl<K, V, const N: usize> Default for PersistentMap<K, V, N> {
    fn default() -> Self {
        Self { root: Arc::new(Node::Leaf(Vec::new())), len: 0 }
    }
}

impl<K, V, const N: usize> PersistentMap<K, V, N> {
    /// The number of entries.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no entries.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All entries by ascending key.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> + Clone {
        let mut iter = Iter::default();
        iter.enter(&self.root);
        iter
    }

    /// All keys in ascending order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// All values by ascending key.
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord, V, const N: usize> PersistentMap<K, V, N> {
    /// Looks up a value.
    #[must_use]
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let mut node = &self.root;
        loop {
            match &**node {
                Node::Leaf(entries) => {
                    let at = position(entries, key).ok()?;
                    return entries.get(at).map(|(_, value)| value);
                }
                Node::Branch(children) => node = &children.get(child_index(children, key))?.1,
            }
        }
    }

    /// Whether there is a value for `key`.
    #[must_use]
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// The entries whose keys are not less than `key`, by ascending key.
    pub fn iter_from<'a, Q: Ord + ?Sized>(
        &'a self,
        key: &Q,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V, Q, N>
    where
        K: Borrow<Q>,
    {
        let mut iter = Iter::default();
        let mut node = Some(&self.root);
        while let Some(next) = node.take() {
            match &**next {
                Node::Leaf(entries) => {
                    let at = position(entries, key).unwrap_or_else(|at| at);
                    iter.leaf = entries.get(at..).unwrap_or_default().iter();
                }
                Node::Branch(children) => {
                    let at = child_index(children, key);
                    let mut siblings = children.get(at..).unwrap_or_default().iter();
                    node = siblings.next().map(|(_, child)| child);
                    iter.branches.push(siblings);
                }
            }
        }
        iter
    }

    /// The entries outside the leaves that this map shares with `other`, by ascending key, each with its value in `other`. They include
    /// all that differ. If one map is a changed clone of the other, the work depends on the changes only.
    pub fn unshared<'a, 'o>(
        &'a self,
        other: &'o Self,
    ) -> impl Iterator<Item = (&'a K, &'a V, Option<&'o V>)> {
        let (mut ours, mut theirs) = (Iter::default(), Iter::default());
        if !Arc::ptr_eq(&self.root, &other.root) {
            ours.enter(&self.root);
            theirs.enter(&other.root);
        }
        std::iter::from_fn(move || ours.next_unshared(&mut theirs))
    }

    /// The entries that `other` lacks or has with another value, at the cost of [`Self::unshared`].
    pub fn difference<'a>(&'a self, other: &Self) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        V: PartialEq,
    {
        self.unshared(other)
            .filter_map(|(key, ours, theirs)| (theirs != Some(ours)).then_some((key, ours)))
    }
}

impl<K, V> Node<K, V> {
    fn first_key(&self) -> Option<&K> {
        match self {
            Self::Leaf(entries) => entries.first().map(|(key, _)| key),
            Self::Branch(children) => children.first()?.1.first_key(),
        }
    }
}

impl<K: Ord + Clone, V: Clone, const N: usize> PersistentMap<K, V, N> {
    /// Looks up a value to change it in this map only, not in its clones.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        // Nothing is copied for a key that does not exist.
        self.get(key)?;
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                Node::Leaf(entries) => {
                    let at = position(entries, key).ok()?;
                    return entries.get_mut(at).map(|(_, value)| value);
                }
                Node::Branch(children) => {
                    let at = child_index(children, key);
                    node = &mut children.get_mut(at)?.1;
                }
            }
        }
    }

    /// Sets a value and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let root = Arc::make_mut(&mut self.root);
        let old = root.insert(key, value, N);
        if old.is_none() {
            self.len += 1;
        }
        if let Some(upper) = root.split_if_full(N) {
            let lower = (upper.0.clone(), Arc::clone(&self.root));
            self.root = Arc::new(Node::Branch(vec![lower, upper]));
        }
        old
    }

    /// Removes an entry and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        // Nothing is copied for a key that does not exist.
        self.get(key)?;
        let value = Arc::make_mut(&mut self.root).remove(key)?;
        self.len -= 1;
        while let Node::Branch(children) = &*self.root
            && let [(_, only)] = &children[..]
        {
            self.root = Arc::clone(only);
        }
        Some(value)
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    const fn is_empty(&self) -> bool {
        match self {
            Self::Leaf(entries) => entries.is_empty(),
            Self::Branch(children) => children.is_empty(),
        }
    }

    /// The caller splits this node if it is full afterwards.
    fn insert(&mut self, key: K, value: V, len_max: usize) -> Option<V> {
        match self {
            Self::Leaf(entries) => match position(entries, &key) {
                Ok(at) => entries.get_mut(at).map(|(_, old)| std::mem::replace(old, value)),
                Err(at) => {
                    entries.insert(at, (key, value));
                    None
                }
            },
            Self::Branch(children) => {
                let at = child_index(children, &key);
                let child = Arc::make_mut(&mut children.get_mut(at)?.1);
                let old = child.insert(key, value, len_max);
                if let Some(upper) = child.split_if_full(len_max) {
                    children.insert(at + 1, upper);
                }
                old
            }
        }
    }

    /// Splits off the upper half of a full node and returns it with the lower bound of its keys.
    fn split_if_full(&mut self, len_max: usize) -> Option<Child<K, V>> {
        fn upper_half<K: Clone, T>(
            items: &mut Vec<(K, T)>,
            len_max: usize,
        ) -> Option<(K, Vec<(K, T)>)> {
            if items.len() < len_max {
                return None;
            }
            let upper = items.split_off(len_max / 2);
            Some((upper.first()?.0.clone(), upper))
        }
        let (bound, upper) = match self {
            Self::Leaf(entries) => {
                let (bound, upper) = upper_half(entries, len_max)?;
                (bound, Self::Leaf(upper))
            }
            Self::Branch(children) => {
                let (bound, upper) = upper_half(children, len_max)?;
                (bound, Self::Branch(upper))
            }
        };
        Some((bound, Arc::new(upper)))
    }

    /// Nodes are removed when they are empty, but never merged: entries are seldom deleted in such
    /// numbers that it matters, and every start builds the tree anew.
    fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match self {
            Self::Leaf(entries) => {
                let at = position(entries, key).ok()?;
                Some(entries.remove(at).1)
            }
            Self::Branch(children) => {
                let at = child_index(children, key);
                let child = Arc::make_mut(&mut children.get_mut(at)?.1);
                let value = child.remove(key)?;
                if child.is_empty() {
                    children.remove(at);
                }
                Some(value)
            }
        }
    }
}

/// The position of `key` in a leaf, or the one at which to insert it.
fn position<K: Borrow<Q>, V, Q: Ord + ?Sized>(entries: &[(K, V)], key: &Q) -> Result<usize, usize> {
    entries.binary_search_by(|(other, _)| other.borrow().cmp(key))
}

/// The only child that can hold `key`.
fn child_index<K: Borrow<Q>, T, Q: Ord + ?Sized>(children: &[(K, T)], key: &Q) -> usize {
    children.partition_point(|(bound, _)| bound.borrow() <= key).saturating_sub(1)
}

/// Iterates over the entries of a tree from left to right.
struct Iter<'a, K, V> {
    /// The children still to be visited of each branch above the current leaf.
    branches: Vec<slice::Iter<'a, Child<K, V>>>,
    leaf: slice::Iter<'a, (K, V)>,
}

impl<K, V> Default for Iter<'_, K, V> {
    fn default() -> Self {
        Self { branches: Vec::new(), leaf: [].iter() }
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { branches: self.branches.clone(), leaf: self.leaf.clone() }
    }
}

impl<'a, K, V> Iter<'a, K, V> {
    fn enter(&mut self, node: &'a Node<K, V>) {
        match node {
            Node::Leaf(entries) => self.leaf = entries.iter(),
            Node::Branch(children) => self.branches.push(children.iter()),
        }
    }

    /// The node after the current leaf.
    fn peek_node(&mut self) -> Option<&'a Arc<Node<K, V>>> {
        loop {
            match self.branches.last()?.as_slice().first() {
                Some((_, node)) => return Some(node),
                None => drop(self.branches.pop()),
            }
        }
    }

    fn next_node(&mut self) -> Option<&'a Node<K, V>> {
        self.peek_node()?;
        self.branches.last_mut()?.next().map(|(_, node)| &**node)
    }

    /// Drops the entries before `key`. Returns the value of `key`, and drops that too.
    fn take_value(&mut self, key: &K) -> Option<&'a V>
    where
        K: Ord,
    {
        loop {
            match self.leaf.as_slice().first().map(|(first, _)| first.cmp(key)) {
                Some(Ordering::Less) => drop(self.leaf.next()),
                Some(Ordering::Equal) => return self.leaf.next().map(|(_, value)| value),
                Some(Ordering::Greater) => return None,
                // A node with later keys may be shared.
                None if self.peek_node()?.first_key()? > key => return None,
                None => {
                    let node = self.next_node()?;
                    self.enter(node);
                }
            }
        }
    }

    /// Advances through two trees together, and skips the nodes that they share without reading them.
    fn next_unshared<'o>(
        &mut self,
        other: &mut Iter<'o, K, V>,
    ) -> Option<(&'a K, &'a V, Option<&'o V>)>
    where
        K: Ord,
    {
        loop {
            if let Some((key, value)) = self.leaf.next() {
                return Some((key, value, other.take_value(key)));
            }
            let ours = self.peek_node()?;
            if let Some((key, _)) = other.leaf.as_slice().first() {
                if Some(key) < ours.first_key() {
                    other.leaf.next();
                    continue;
                }
            } else if let Some(theirs) = other.peek_node() {
                if Arc::ptr_eq(ours, theirs) {
                    self.next_node();
                    other.next_node();
                    continue;
                }
                let order = theirs.first_key().cmp(&ours.first_key());
                if order.is_le() {
                    other.next_node();
                    other.enter(theirs);
                }
                if order.is_lt() {
                    continue;
                }
            }
            self.next_node();
            self.enter(ours);
        }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.leaf.next() {
                return Some((key, value));
            }
            let node = self.next_node()?;
            self.enter(node);
        }
    }
}

impl<K: Ord, V: PartialEq, const N: usize> PartialEq for PersistentMap<K, V, N> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.difference(other).next().is_none()
    }
}

impl<K: fmt::Debug, V: fmt::Debug, const N: usize> fmt::Debug for PersistentMap<K, V, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests;
