//! The access control entries of an image, by id and by the texts that filters name.

use std::cmp::Ordering;
use std::sync::Arc;

use millrace_formats::codec::Str;
use millrace_formats::persistent_map::PersistentMap;
use millrace_formats::types::Uuid;

use super::acl::{AclFilter, MATCH, WILDCARD, content};
use super::record::AccessControlEntry;

/// A resource name, a principal and a host. `None` matches every value.
type Texts = [Option<Str>; 3];

/// An entry, ordered by its resource name, principal and host, rotated so that the one at `first` leads. Any choice of these texts
/// leads in one of the three rotations.
#[derive(Debug, Clone)]
struct Rotation {
    first: usize,
    entry: Arc<AccessControlEntry>,
}

impl Rotation {
    fn all(entry: &Arc<AccessControlEntry>) -> [Self; 3] {
        [0, 1, 2].map(|first| Self { first, entry: Arc::clone(entry) })
    }

    fn texts(&self) -> [&Str; 3] {
        let texts = [&self.entry.resource_name, &self.entry.principal, &self.entry.host];
        [texts[self.first], texts[(self.first + 1) % 3], texts[(self.first + 2) % 3]]
    }
}

impl Ord for Rotation {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.first, self.texts(), self.entry.id).cmp(&(other.first, other.texts(), other.entry.id))
    }
}

impl PartialOrd for Rotation {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Rotation {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Rotation {}

/// Ids are random, so nearly every change copies another leaf, and with it the reference to each of its entries.
type SmallNodes<K, V> = PersistentMap<K, V, 16>;

/// All access control entries. A clone is cheap.
#[derive(Debug, Clone, Default)]
pub struct AclTable {
    by_id: SmallNodes<Uuid, Arc<AccessControlEntry>>,
    by_texts: SmallNodes<Rotation, ()>,
}

impl PartialEq for AclTable {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id
    }
}

impl std::ops::Deref for AclTable {
    type Target = SmallNodes<Uuid, Arc<AccessControlEntry>>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl AclTable {
    pub(super) fn insert(&mut self, entry: AccessControlEntry) {
        self.remove(entry.id);
        let entry = Arc::new(entry);
        for key in Rotation::all(&entry) {
            self.by_texts.insert(key, ());
        }
        self.by_id.insert(entry.id, entry);
    }

    pub(super) fn remove(&mut self, id: Uuid) -> Option<Arc<AccessControlEntry>> {
        let entry = self.by_id.remove(&id)?;
        for key in Rotation::all(&entry) {
            self.by_texts.remove(&key);
        }
        Some(entry)
    }

    /// Whether an entry differs from this one at most in its id.
    #[must_use]
    pub fn has_equal(&self, entry: &AccessControlEntry) -> bool {
        let texts = [&entry.resource_name, &entry.principal, &entry.host];
        self.with_texts(texts.map(|it| Some(it.clone()))).any(|it| content(it) == content(entry))
    }

    /// The entries that a filter selects, by ascending id.
    #[must_use]
    pub fn matching(&self, filter: &AclFilter) -> Vec<&Arc<AccessControlEntry>> {
        let mut found = Vec::from_iter(self.candidates(filter).filter(|it| filter.matches(it)));
        found.sort_unstable_by_key(|it| it.id);
        found
    }

    /// The entries whose texts fit the filter.
    fn candidates(&self, filter: &AclFilter) -> impl Iterator<Item = &Arc<AccessControlEntry>> {
        let names = match &filter.resource_name {
            Some(name) if filter.pattern_type == MATCH => self.patterns_for(name),
            name => vec![name.clone()],
        };
        let texts = |name| [name, filter.principal.clone(), filter.host.clone()];
        names.into_iter().flat_map(move |name| self.with_texts(texts(name)))
    }

    /// The wildcard, and those resource names of entries with which `name` begins.
    fn patterns_for(&self, name: &str) -> Vec<Option<Str>> {
        let mut patterns = vec![Some(Str::from_static(WILDCARD))];
        for end in (0..=name.len()).filter(|end| name.is_char_boundary(*end)) {
            let prefix = &name[..end];
            let next = self.ascending(0, [Some(prefix.into()), None, None]).next();
            match next.map(|it| &it.entry.resource_name) {
                Some(next) if *next == prefix && prefix != WILDCARD => {
                    patterns.push(Some(next.clone()));
                }
                Some(next) if next.starts_with(prefix) => {}
                _ => break,
            }
        }
        patterns
    }

    fn with_texts(&self, texts: Texts) -> impl Iterator<Item = &Arc<AccessControlEntry>> {
        let leads = |at: &usize| texts[*at].is_some() && texts[(at + 2) % 3].is_none();
        let first = (0..3).find(leads).unwrap_or(0);
        let mut wanted = texts.clone();
        wanted.rotate_left(first);
        let fits = move |key: &&Rotation| {
            wanted.iter().flatten().zip(key.texts()).all(|(wanted, text)| wanted == text)
        };
        self.ascending(first, texts).take_while(fits).map(|key| &key.entry)
    }

    /// The keys of one rotation, from the lowest that can have these texts.
    fn ascending(&self, first: usize, texts: Texts) -> impl Iterator<Item = &Rotation> {
        let [resource_name, principal, host] = texts.map(Option::unwrap_or_default);
        let lowest = AccessControlEntry { resource_name, principal, host, ..Default::default() };
        let keys = self.by_texts.iter_from(&Rotation { first, entry: Arc::new(lowest) });
        keys.map(|(key, ())| key).take_while(move |key| key.first == first)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use proptest::{collection, option, sample};

    use super::*;
    use crate::acl::{ANY, LITERAL, PREFIXED};

    fn text() -> impl Strategy<Value = Str> {
        sample::select(&["", "*", "*a", "a", "ab", "abc", "aä", "b"]).prop_map(Str::from)
    }

    fn entry() -> impl Strategy<Value = AccessControlEntry> {
        (0..300_u128, [text(), text(), text()], LITERAL..=PREFIXED, 2..4_i8).prop_map(
            |(id, [resource_name, principal, host], pattern_type, operation)| AccessControlEntry {
                id: Uuid(id),
                resource_name,
                principal,
                host,
                pattern_type,
                operation,
                ..Default::default()
            },
        )
    }

    fn filter_of([resource_name, principal, host]: Texts, pattern_type: i8) -> AclFilter {
        let (resource_type, operation, permission_type) = (ANY, ANY, ANY);
        AclFilter {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission_type,
        }
    }

    fn filter() -> impl Strategy<Value = AclFilter> {
        ([(); 3].map(|()| option::of(text())), ANY..=PREFIXED, ANY..4).prop_map(
            |(texts, pattern_type, operation)| AclFilter {
                operation,
                ..filter_of(texts, pattern_type)
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn finds_what_a_scan_finds(
            steps in collection::vec((entry(), prop::bool::weighted(0.8)), 0..400),
            filters in collection::vec(filter(), 100),
        ) {
            let (mut table, mut model) = (AclTable::default(), BTreeMap::new());
            for (entry, exists) in steps {
                let has_equal = model.values().any(|it| content(it) == content(&entry));
                prop_assert_eq!(table.has_equal(&entry), has_equal);
                if exists {
                    model.insert(entry.id, entry.clone());
                    table.insert(entry);
                } else {
                    prop_assert_eq!(table.remove(entry.id), model.remove(&entry.id).map(Arc::new));
                }
            }
            for filter in filters {
                let found = Vec::from_iter(table.matching(&filter).into_iter().map(|it| &**it));
                let scanned = Vec::from_iter(model.values().filter(|it| filter.matches(it)));
                prop_assert_eq!(found, scanned, "{:?}", filter);
            }
        }
    }

    #[test]
    fn a_filter_reads_only_the_entries_with_its_texts() {
        let mut table = AclTable::default();
        for id in 0..1_000 {
            let [resource_name, principal, host] =
                [id / 100, id / 10 % 10, id % 10].map(|digit| Str::from(digit.to_string()));
            let entry = AccessControlEntry { resource_name, principal, host, ..Default::default() };
            table.insert(AccessControlEntry { id: Uuid(id), pattern_type: LITERAL, ..entry });
        }
        for (named, pattern_type) in (0..8_u32).flat_map(|it| [(it, LITERAL), (it, MATCH)]) {
            let texts = [1, 2, 4].map(|bit| (named & bit != 0).then(|| "7".into()));
            let read = table.candidates(&filter_of(texts, pattern_type)).count();
            assert_eq!(read, 1_000 / 10_usize.pow(named.count_ones()), "{named:03b}");
        }
    }
}
