//! The client quotas, access control entries, credentials and tokens of an image.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::codec::Str;
use millrace_formats::persistent_map::PersistentMap;
pub use millrace_formats::scram::{SCRAM_ITERATIONS, ScramCredentials, ScramKey};

use super::acl_table::AclTable;
use super::record::{self, DelegationToken, UserScramCredential};

/// The numbers of SCRAM-SHA-256 and SCRAM-SHA-512.
pub(super) const SCRAM_MECHANISMS: [i8; 2] = [1, 2];

/// The clients that a quota applies to: a name for each entity type, or `None` for the default
/// entity.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

pub(super) fn quota_entity(quota: &record::ClientQuota) -> QuotaEntity {
    let part = |part: &record::QuotaEntityPart| {
        (part.entity_type.to_string(), part.entity_name.as_ref().map(ToString::to_string))
    };
    quota.entity.iter().map(part).collect()
}

/// All client quotas.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Quotas {
    /// The limits of each entity by quota name. Entities without a limit are not listed.
    pub entities: PersistentMap<QuotaEntity, BTreeMap<String, f64>>,
}

impl Quotas {
    /// Sets or removes a quota.
    pub fn apply(&mut self, quota: &record::ClientQuota) {
        let entity = quota_entity(quota);
        let mut limits = self.entities.get(&entity).cloned().unwrap_or_default();
        if quota.remove {
            limits.remove(quota.key.as_str());
        } else {
            limits.insert(quota.key.to_string(), quota.value);
        }
        if limits.is_empty() {
            self.entities.remove(&entity);
        } else {
            self.entities.insert(entity, limits);
        }
    }

    /// Whether any entity with a part of this type has other limits in `other`.
    #[must_use]
    pub fn differs_in(&self, entity_type: &str, other: &Self) -> bool {
        let (ours, theirs) = (&self.entities, &other.entities);
        let mut changed = ours.difference(theirs).chain(theirs.difference(ours));
        changed.any(|(entity, _)| entity.contains_key(entity_type))
    }

    pub(super) fn records(&self) -> impl Iterator<Item = record::ClientQuota> {
        self.entities.iter().flat_map(|(entity, limits)| {
            limits.iter().map(|(key, value)| record::ClientQuota {
                entity: entity
                    .iter()
                    .map(|(kind, name)| record::QuotaEntityPart {
                        entity_type: kind.as_str().into(),
                        entity_name: name.as_deref().map(Into::into),
                    })
                    .collect(),
                key: key.as_str().into(),
                value: *value,
                remove: false,
            })
        })
    }
}

/// The data that authentication and authorization depend on.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct AccessControl {
    /// Access control entries.
    pub acls: AclTable,
    /// SCRAM credentials by mechanism and user.
    pub credentials: ScramCredentials,
    /// Delegation tokens by id.
    pub tokens: PersistentMap<String, Arc<DelegationToken>>,
    /// The owner and the requester of each token, with its id.
    token_holders: PersistentMap<(Str, Str), ()>,
    first_credentials: FirstCredentials,
}

/// The credential with which each SCRAM user has appeared in this process. Snapshots lack that history, so comparisons ignore it.
#[derive(Debug, Clone, Default)]
struct FirstCredentials(PersistentMap<String, Arc<UserScramCredential>>);

impl PartialEq for FirstCredentials {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl AccessControl {
    /// Tells a SCRAM user from a deleted one with the same name: the result outlasts changes of passwords and mechanisms, but not the
    /// deletion of the last credential.
    #[must_use]
    pub fn first_credential(&self, user: &str) -> Option<&Arc<UserScramCredential>> {
        self.first_credentials.0.get(user)
    }

    /// Takes over the history of the users that have kept a credential since `earlier`. A snapshot does not show whether the others
    /// have new passwords or were deleted, so they count as new users.
    pub(super) fn continue_users(&mut self, earlier: &Self) {
        for (key @ (_, user), credential) in self.credentials.iter() {
            if earlier.credentials.get(key) == Some(credential)
                && let Some(first) = earlier.first_credential(user)
            {
                self.first_credentials.0.insert(user.clone(), Arc::clone(first));
            }
        }
    }

    pub(super) fn has_scram_user(&self, user: &str) -> bool {
        SCRAM_MECHANISMS.iter().any(|it| self.credentials.contains_key(&(*it, user.to_owned())))
    }

    pub(super) fn set_credential(&mut self, credential: UserScramCredential) {
        let (user, credential) = (credential.name.to_string(), Arc::new(credential));
        if self.first_credential(&user).is_none() {
            self.first_credentials.0.insert(user.clone(), Arc::clone(&credential));
        }
        self.credentials.insert((credential.mechanism, user), credential);
    }

    pub(super) fn remove_credential(&mut self, mechanism: i8, user: &str) {
        self.credentials.remove(&(mechanism, user.to_owned()));
        if !self.has_scram_user(user) {
            self.first_credentials.0.remove(user);
        }
    }

    /// The tokens that a principal owns or has requested, by ascending id.
    pub(super) fn tokens_of(&self, principal: &str) -> impl Iterator<Item = &Arc<DelegationToken>> {
        let holders = self.token_holders.iter_from(&(principal.into(), Str::default()));
        let own = holders.take_while(move |((holder, _), ())| *holder == principal);
        own.filter_map(|((_, id), ())| self.tokens.get(id.as_str()))
    }

    pub(super) fn set_token(&mut self, token: DelegationToken) {
        self.remove_token(&token.token_id);
        for holder in holders(&token) {
            self.token_holders.insert(holder, ());
        }
        self.tokens.insert(token.token_id.to_string(), Arc::new(token));
    }

    pub(super) fn remove_token(&mut self, id: &str) {
        for holder in self.tokens.remove(id).iter().flat_map(|token| holders(token)) {
            self.token_holders.remove(&holder);
        }
    }
}

fn holders(token: &DelegationToken) -> [(Str, Str); 2] {
    [&token.owner, &token.requester].map(|holder| (holder.clone(), token.token_id.clone()))
}
