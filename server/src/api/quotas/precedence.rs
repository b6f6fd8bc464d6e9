//! Finds the quota of a user and client id.

use std::collections::BTreeMap;

use millrace_metadata::access::{QuotaEntity, Quotas};
use millrace_metadata::quota_kind::{CLIENT_ID, QuotaKind, USER};

use crate::api::activity::truncated;

/// Values by one part of an entity.
#[derive(Debug, Default)]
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
pub(super) struct QuotaIndex([ByName<ByName<f64>>; QuotaKind::ALL.len()]);

impl QuotaIndex {
    pub(super) fn new(quotas: &Quotas) -> Self {
        let mut index = Self::default();
        for (entity, values) in &quotas.entities {
            let (user, client_id) = (entity.get(USER), entity.get(CLIENT_ID));
            for (name, value) in values.iter().filter(|_| user.or(client_id).is_some()) {
                if let Some(kind) = QuotaKind::from_name(name) {
                    *index.0[kind as usize].entry(user).entry(client_id) = *value;
                }
            }
        }
        index
    }

    /// The most specific quota. The user decides before the client id.
    pub(super) fn find<'a>(
        &self,
        kind: QuotaKind,
        user: &'a str,
        client_id: &'a str,
    ) -> Option<(Owner<'a>, f64)> {
        self.0[kind as usize].matches(user).find_map(|(user, clients)| {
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
            let clients = self.0[kind as usize].named.get(user)?;
            let (client_id, value) = clients.matches(client_id).next()?;
            Some(((Some(user.as_str()), client_id), *value))
        });
        own.min_by(|a, b| a.1.total_cmp(&b.1)).or_else(|| self.find(kind, &forms[0], client_id))
    }
}

#[cfg(test)]
mod tests {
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
        let mut quotas = Quotas::default();
        for (rank, (user, client_id)) in order.into_iter().enumerate().rev() {
            let parts = [(USER, user), (CLIENT_ID, client_id)].into_iter();
            let entity =
                parts.filter_map(|(kind, name)| Some((kind.to_owned(), name?.map(str::to_owned))));
            let values = [(QuotaKind::Fetch.name().to_owned(), rank as f64)];
            quotas.entities.insert(entity.collect(), values.into());
            let index = QuotaIndex::new(&quotas);
            let owner = (user.map(|_| "alice"), client_id.map(|_| "app"));
            assert_eq!(index.find(QuotaKind::Fetch, "alice", "app"), Some((owner, rank as f64)));
            let name = entity_name(&quotas, QuotaKind::Fetch, owner).unwrap();
            assert_eq!(name.contains("user=alice"), user == alice, "{name}");
            assert_eq!(name.contains("client-id=<default>"), client_id == default, "{name}");
            assert_eq!(index.find(QuotaKind::Produce, "alice", "app"), None);
        }
        let index = QuotaIndex::new(&quotas);
        let rank = |user, client_id| index.find(QuotaKind::Fetch, user, client_id).unwrap().1;
        assert_eq!([rank("alice", "b"), rank("alice", ""), rank("bob", "b")], [1.0, 2.0, 4.0]);
    }
}
