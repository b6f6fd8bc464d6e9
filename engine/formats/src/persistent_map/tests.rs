//! Tests of the persistent map.

use std::cell::Cell;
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

/// A map with the keys `0..len` in steps of three, so that there are gaps to insert into. Its small nodes often change its height.
fn map_of(len: u16) -> (PersistentMap<u16, u32, 8>, BTreeMap<u16, u32>) {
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
                prop_assert!(one.difference(other).eq(scanned));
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
    let mut map = PersistentMap::<_, _>::default();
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
    let unshared = Vec::from_iter(map.unshared(&before).map(|(_, value, _)| value));
    assert!(unshared.contains(&&1) && unshared.len() <= NODE_LEN_MAX, "{unshared:?}");
    assert_eq!(map.unshared(&PersistentMap::default()).count(), map.len());
}

thread_local!(static COMPARISONS: Cell<usize> = const { Cell::new(0) });

#[derive(Clone, PartialEq, Eq)]
struct CountedKey(u32);

impl Ord for CountedKey {
    fn cmp(&self, other: &Self) -> Ordering {
        COMPARISONS.set(COMPARISONS.get() + 1);
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for CountedKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[test]
fn a_difference_compares_only_the_keys_of_changed_leaves() {
    let mut map = PersistentMap::<_, _>::default();
    for key in 0..100_000 {
        map.insert(CountedKey(key), ());
    }
    // The second removal empties leaves.
    for removed in [50_000..50_001, 70_000..70_100] {
        let before = map.clone();
        for key in removed.clone() {
            map.remove(&CountedKey(key));
        }
        COMPARISONS.set(0);
        assert!(before.difference(&map).map(|(key, ())| key.0).eq(removed.clone()));
        assert_eq!(map.difference(&before).count(), 0);
        let comparisons = COMPARISONS.get();
        assert!(comparisons < 2 * (removed.len() + 2 * NODE_LEN_MAX), "{comparisons}");
    }
}
