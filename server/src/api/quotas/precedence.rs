//! Finds the quota of a user and client id.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::access::{QuotaEntity, Quotas};
use millrace_metadata::quota_kind::{CLIENT_ID, QuotaKind, USER};

use crate::api::activity::truncated;

/// Values by one part of an entity.
#[derive(Debug, Default, PartialEq)]
struct ByName<T> {
    named: BTreeMap<String, T>,
    default: Option<T>,
    /// For entities without this part.
    any: Option<T>,
}

impl<T: Default> ByName<T> {
    fn entry(&mut self, part: Option<&Option<String>>) -> &mut T {
        match part {
            Some(Some(name)) => self.named.entry(name.clone()).or_default(),
            Some(None) => self.default.get_or_insert_default(),
            None => self.any.get_or_insert_default(),
        }
    }

    fn remove(&mut self, part: Option<&Option<String>>) {
        match part {
            Some(Some(name)) => self.named.remove(name),
            Some(None) => self.default.take(),
            None => self.any.take(),
        };
    }

    /// The values that match, most specific first. Each comes with the name if that has a quota of its own. As in Kafka, the default
    /// does not match an empty name.
    fn matches<'a>(&self, name: &'a str) -> impl Iterator<Item = (Option<&'a str>, &T)> {
        let default = self.default.as_ref().filter(|_| !name.is_empty());
        let own = self.named.get(name).into_iter().chain(default);
        own.map(move |value| (Some(name), value)).chain(self.any.iter().map(|value| (None, value)))
    }
}

/// The user and the client id whose connections share a quota. `None` means all of them.
pub(super) type Owner<'a> = (Option<&'a str>, Option<&'a str>);

/// The entity that has the quota of an owner, such as `user=alice, client-id=<default>`.
pub(super) fn entity_name(
    quotas: &Quotas,
    kind: QuotaKind,
    (user, client_id): Owner<'_>,
) -> Option<String> {
    [(user, client_id), (user, None), (None, client_id), (None, None)].into_iter().find_map(
        |named| {
            let (mut entity, mut words) = (QuotaEntity::new(), Vec::new());
            for (part, owner, name) in [(USER, user, named.0), (CLIENT_ID, client_id, named.1)] {
                if owner.is_some() {
                    entity.insert(part.to_owned(), name.map(str::to_owned));
                    words.push(format!("{part}={}", name.map_or("<default>", truncated)));
                }
            }
            quotas.entities.get(&entity)?.contains_key(kind.name()).then(|| words.join(", "))
        },
    )
}

/// The quotas of users and client ids, for lookups that do not allocate.
#[derive(Debug, Default)]
pub(super) struct QuotaIndex {
    source: Arc<Quotas>,
    by_kind: [ByName<ByName<f64>>; QuotaKind::ALL.len()],
}

impl QuotaIndex {
    /// Applies the differences to `quotas`, so that a change of one entity does not rebuild the index.
    pub(super) fn update(&mut self, quotas: &Arc<Quotas>) {
        if Arc::ptr_eq(&self.source, quotas) {
            return;
        }
        let old = std::mem::replace(&mut self.source, Arc::clone(quotas));
        for (from, other, exists) in [(&old, quotas, false), (quotas, &old, true)] {
            for (entity, values) in from.entities.difference(&other.entities) {
                for (name, value) in values {
                    self.set(entity, name, exists.then_some(*value));
                }
            }
        }
    }

    fn set(&mut self, entity: &QuotaEntity, name: &str, value: Option<f64>) {
        let (user, client_id) = (entity.get(USER), entity.get(CLIENT_ID));
        let kind = QuotaKind::from_name(name).filter(|_| user.or(client_id).is_some());
        let Some(kind) = kind else { return };
        let users = &mut self.by_kind[kind as usize];
        let clients = users.entry(user);
        match value {
            Some(value) => *clients.entry(client_id) = value,
            None => clients.remove(client_id),
        }
        if *clients == ByName::default() {
            users.remove(user);
        }
    }

    /// The most specific quota. The user decides before the client id.
    pub(super) fn find<'a>(
        &self,
        kind: QuotaKind,
        user: &'a str,
        client_id: &'a str,
    ) -> Option<(Owner<'a>, f64)> {
        self.by_kind[kind as usize].matches(user).find_map(|(user, clients)| {
            let (client_id, value) = clients.matches(client_id).next()?;
            Some(((user, client_id), *value))
        })
    }

    /// The quota of a user with two names, whichever the client has sent. If each has a quota of its own, the lower one applies.
    pub(super) fn find_for_forms<'a>(
        &self,
        kind: QuotaKind,
        forms: &'a [String; 2],
        client_id: &'a str,
    ) -> Option<(Owner<'a>, f64)> {
        let own = forms.iter().filter_map(|user| {
            let clients = self.by_kind[kind as usize].named.get(user)?;
            let (client_id, value) = clients.matches(client_id).next()?;
            Some(((Some(user.as_str()), client_id), *value))
        });
        own.min_by(|a, b| a.1.total_cmp(&b.1)).or_else(|| self.find(kind, &forms[0], client_id))
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::splitmix::SplitMix64;
    use millrace_metadata::record::{ClientQuota, QuotaEntityPart};

    use super::*;

    #[test]
    fn quotas_have_the_precedence_and_the_owners_of_kafka() {
        let (alice, app, default) = (Some(Some("alice")), Some(Some("app")), Some(None));
        let order = [
            (alice, app),
            (alice, default),
            (alice, None),
            (default, app),
            (default, default),
            (default, None),
            (None, app),
            (None, default),
        ];
        let (mut quotas, mut index) = (Arc::<Quotas>::default(), QuotaIndex::default());
        for (rank, (user, client_id)) in order.into_iter().enumerate().rev() {
            let parts = [(USER, user), (CLIENT_ID, client_id)].into_iter();
            let entity =
                parts.filter_map(|(kind, name)| Some((kind.to_owned(), name?.map(str::to_owned))));
            let values = [(QuotaKind::Fetch.name().to_owned(), rank as f64)];
            Arc::make_mut(&mut quotas).entities.insert(entity.collect(), values.into());
            index.update(&quotas);
            let owner = (user.map(|_| "alice"), client_id.map(|_| "app"));
            assert_eq!(index.find(QuotaKind::Fetch, "alice", "app"), Some((owner, rank as f64)));
            let name = entity_name(&quotas, QuotaKind::Fetch, owner).unwrap();
            assert_eq!(name.contains("user=alice"), user == alice, "{name}");
            assert_eq!(name.contains("client-id=<default>"), client_id == default, "{name}");
            assert_eq!(index.find(QuotaKind::Produce, "alice", "app"), None);
        }
        let rank = |user, client_id| index.find(QuotaKind::Fetch, user, client_id).unwrap().1;
        assert_eq!([rank("alice", "b"), rank("alice", ""), rank("bob", "b")], [1.0, 2.0, 4.0]);
    }

    #[test]
    fn an_updated_index_equals_a_new_one_and_allocates_only_for_the_change() {
        let mut random = SplitMix64::new(1);
        let mut below = |end: u64| random.next_u64() % end;
        let (mut quotas, mut index) = (Arc::<Quotas>::default(), QuotaIndex::default());
        for step in 0..3_000 {
            let parts = [(USER, below(200)), (CLIENT_ID, below(3))];
            let parts = parts.into_iter().filter(|(_, name)| *name > 0);
            let entity = parts.map(|(kind, name)| QuotaEntityPart {
                entity_type: kind.into(),
                entity_name: (name > 1).then(|| name.to_string().into()),
            });
            let key = [QuotaKind::Fetch, QuotaKind::Produce][usize::from(below(2) == 0)].name();
            let (entity, value, remove) = (entity.collect(), f64::from(step), below(2) == 0);
            Arc::make_mut(&mut quotas).apply(&ClientQuota {
                entity,
                key: key.into(),
                value,
                remove,
            });
            let allocations = allocation_counter::measure(|| index.update(&quotas)).count_total;
            assert!(allocations < 30, "{allocations} in step {step}");
            if step % 100 == 99 {
                let mut new = QuotaIndex::default();
                new.update(&quotas);
                assert_eq!(index.by_kind, new.by_kind);
            }
        }
    }
}
