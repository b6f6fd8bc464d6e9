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
use std::fmt;
use std::slice;
use std::sync::Arc;

/// Entries in a leaf, or children of a branch, at which a node splits in half.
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

/// An ordered map with structural sharing between clones.
#[derive(Clone)]
pub struct PersistentMap<K, V> {
    /// A leaf, or a branch with at least two children.
    root: Arc<Node<K, V>>,
    len: usize,
}

impl<K, V> Default for PersistentMap<K, V> {
    fn default() -> Self {
        Self { root: Arc::new(Node::Leaf(Vec::new())), len: 0 }
    }
}

impl<K, V> PersistentMap<K, V> {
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

impl<K: Ord, V> PersistentMap<K, V> {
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
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V, Q>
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

    /// The entries in the leaves that this map does not share with `other`, in any order. They include all that differ.
    pub fn unshared<'a>(&'a self, other: &Self) -> impl Iterator<Item = (&'a K, &'a V)> {
        let mut pending = vec![&self.root];
        let leaves = std::iter::from_fn(move || {
            loop {
                let node = pending.pop()?;
                match &**node {
                    _ if other.has_node(node) => {}
                    Node::Leaf(entries) => return Some(entries),
                    Node::Branch(children) => pending.extend(children.iter().map(|it| &it.1)),
                }
            }
        });
        leaves.flatten().map(|(key, value)| (key, value))
    }

    /// The entries that `other` lacks or has with another value, in any order. If one map is a changed clone of the other, the work
    /// depends on the changes only.
    pub fn difference<'a>(&'a self, other: &Self) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        V: PartialEq,
    {
        self.unshared(other).filter(|(key, value)| other.get(*key) != Some(*value))
    }

    /// A shared node is on the path to each of its keys.
    fn has_node(&self, wanted: &Arc<Node<K, V>>) -> bool {
        let Some(key) = wanted.first_key() else { return false };
        let mut path = std::iter::successors(Some(&self.root), |node| match &***node {
            Node::Leaf(_) => None,
            Node::Branch(children) => children.get(child_index(children, key)).map(|it| &it.1),
        });
        path.any(|node| Arc::ptr_eq(node, wanted))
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

impl<K: Ord + Clone, V: Clone> PersistentMap<K, V> {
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
        let old = root.insert(key, value);
        if old.is_none() {
            self.len += 1;
        }
        if let Some(upper) = root.split_if_full() {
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
    fn insert(&mut self, key: K, value: V) -> Option<V> {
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
                let old = child.insert(key, value);
                if let Some(upper) = child.split_if_full() {
                    children.insert(at + 1, upper);
                }
                old
            }
        }
    }

    /// Splits off the upper half of a full node and returns it with the lower bound of its keys.
    fn split_if_full(&mut self) -> Option<Child<K, V>> {
        fn upper_half<K: Clone, T>(items: &mut Vec<(K, T)>) -> Option<(K, Vec<(K, T)>)> {
            if items.len() < NODE_LEN_MAX {
                return None;
            }
            let upper = items.split_off(NODE_LEN_MAX / 2);
            Some((upper.first()?.0.clone(), upper))
        }
        let (bound, upper) = match self {
            Self::Leaf(entries) => {
                let (bound, upper) = upper_half(entries)?;
                (bound, Self::Leaf(upper))
            }
            Self::Branch(children) => {
                let (bound, upper) = upper_half(children)?;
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
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.leaf.next() {
                return Some((key, value));
            }
            match self.branches.last_mut()?.next() {
                Some((_, child)) => self.enter(child),
                None => drop(self.branches.pop()),
            }
        }
    }
}

impl<K: Ord, V: PartialEq> PartialEq for PersistentMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.difference(other).next().is_none()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for PersistentMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Step {
        Insert(u16, u32),
        Remove(u16),
        Change(u16, u32),
        Clone,
        /// Removes every key in a range, so that whole nodes become empty.
        RemoveRange(u16, u16),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            40 => (0..20_000_u16, any::<u32>()).prop_map(|(k, v)| Step::Insert(k, v)),
            10 => (0..20_000_u16).prop_map(Step::Remove),
            10 => (0..20_000_u16, any::<u32>()).prop_map(|(k, v)| Step::Change(k, v)),
            4 => Just(Step::Clone),
            1 => (0..20_000_u16, 0..9_000_u16).prop_map(|(k, n)| Step::RemoveRange(k, n)),
        ]
    }

    /// A map with the keys `0..len` in steps of three, so that there are gaps to insert into.
    fn map_of(len: u16) -> (PersistentMap<u16, u32>, BTreeMap<u16, u32>) {
        let mut map = PersistentMap::default();
        let mut model = BTreeMap::new();
        for key in (0..len).step_by(3) {
            map.insert(key, u32::from(key));
            model.insert(key, u32::from(key));
        }
        (map, model)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn behaves_as_a_btree_map_and_clones_do_not_change(
            len in prop::sample::select(vec![0, 200, 20_000_u16]),
            steps in prop::collection::vec(step(), 0..600),
            from in 0..20_000_u16,
        ) {
            let (mut map, mut model) = map_of(len);
            let mut clones = Vec::new();
            for step in steps {
                match step {
                    Step::Insert(k, v) => prop_assert_eq!(map.insert(k, v), model.insert(k, v)),
                    Step::Remove(k) => prop_assert_eq!(map.remove(&k), model.remove(&k)),
                    Step::RemoveRange(k, n) => {
                        for key in k..k.saturating_add(n) {
                            prop_assert_eq!(map.remove(&key), model.remove(&key));
                        }
                    }
                    Step::Change(k, v) => {
                        prop_assert_eq!(map.get(&k), model.get(&k));
                        if let Some(value) = map.get_mut(&k) {
                            *value = v;
                            model.insert(k, v);
                        }
                    }
                    Step::Clone => clones.push((map.clone(), model.clone())),
                }
                prop_assert_eq!(map.len(), model.len());
            }
            if let Some((older, old_model)) = clones.last() {
                let pairs = [(&map, &model), (older, old_model)];
                for [(one, entries), (other, others)] in [pairs, [pairs[1], pairs[0]]] {
                    let scanned = entries.iter().filter(|(k, v)| others.get(k) != Some(v));
                    prop_assert!(BTreeMap::from_iter(one.difference(other)).into_iter().eq(scanned));
                    prop_assert_eq!(one == other, entries == others);
                }
            }
            clones.push((map, model));
            for (map, model) in clones {
                prop_assert!(map.iter().eq(model.iter()));
                prop_assert!(map.iter_from(&from).eq(model.range(from..)));
            }
        }
    }

    #[test]
    fn a_change_copies_the_path_to_one_leaf() {
        fn nodes(node: &Arc<Node<u32, u32>>, out: &mut Vec<*const Node<u32, u32>>) {
            out.push(Arc::as_ptr(node));
            if let Node::Branch(children) = &**node {
                children.iter().for_each(|(_, child)| nodes(child, out));
            }
        }
        let mut map = PersistentMap::default();
        for key in 0..100_000 {
            map.insert(key, key);
        }
        let before = map.clone();
        map.insert(50_000, 1);
        let (mut old, mut new) = (Vec::new(), Vec::new());
        nodes(&before.root, &mut old);
        nodes(&map.root, &mut new);
        assert!(old.len() > 1_500, "{}", old.len());
        let copied = new.iter().filter(|node| !old.contains(node)).count();
        assert!((2..=4).contains(&copied), "{copied} nodes were copied");
        let unshared = Vec::from_iter(map.unshared(&before).map(|(_, value)| value));
        assert!(unshared.contains(&&1) && unshared.len() <= NODE_LEN_MAX, "{unshared:?}");
        assert_eq!(map.unshared(&PersistentMap::default()).count(), map.len());
    }
}
