//! The access control entries of the metadata, ordered so that a decision reads only those of its user and its resource.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::Arc;

use millrace_formats::types::Uuid;
use millrace_metadata::access::AccessControl;
use millrace_metadata::acl::{self, Hosts};
use millrace_metadata::record::AccessControlEntry;

use super::{Operation, ResourceType};

/// The caller and its operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Question<'a> {
    pub(super) user: &'a str,
    /// Another name for the same password. Its denials apply too, but not its permissions.
    pub(super) alias: Option<&'a str>,
    pub(super) address: SocketAddr,
    pub(super) operation: Operation,
}

/// An entry without its principal and its resource.
#[derive(Debug)]
struct Rule {
    id: Uuid,
    hosts: Option<Hosts>,
    operation: i8,
    allows: bool,
}

impl Rule {
    fn applies_to(&self, question: Question<'_>) -> bool {
        // Only a permission implies another one: a user who must not write may still describe.
        let implying: &[Operation] = match question.operation {
            Operation::Describe if self.allows => {
                &[Operation::Read, Operation::Write, Operation::Delete, Operation::Alter]
            }
            Operation::DescribeConfigs if self.allows => &[Operation::AlterConfigs],
            _ => &[],
        };
        let is_named = [acl::ALL, question.operation as i8].contains(&self.operation);
        (is_named || implying.iter().any(|operation| *operation as i8 == self.operation))
            && self.hosts.is_some_and(|hosts| hosts.contains(question.address))
    }
}

/// By ascending id. Most have one rule, for which a tree would allocate ten times the memory.
type Rules = Vec<Rule>;

fn decides(rules: &Rules, question: Question<'_>, allows: bool) -> bool {
    rules.iter().any(|rule| rule.allows == allows && rule.applies_to(question))
}

/// Returns whether any rule is left.
fn set_rule(rules: &mut Rules, entry: &AccessControlEntry, exists: bool) -> bool {
    match (rules.binary_search_by_key(&entry.id, |rule| rule.id), exists) {
        (Err(at), true) => {
            let (hosts, allows) = (Hosts::parse(&entry.host), entry.permission_type == acl::ALLOW);
            rules.reserve_exact(1);
            rules.insert(at, Rule { id: entry.id, hosts, operation: entry.operation, allows });
        }
        (Ok(at), false) => drop(rules.remove(at)),
        _ => unreachable!("the index removes the entries that it has before it adds others"),
    }
    !rules.is_empty()
}

type ByName<T> = BTreeMap<Box<[u8]>, T>;

/// The rules for one type of resource, or their numbers, by name and by prefix.
#[derive(Debug, Default)]
struct Patterns<T = Rules> {
    literal: ByName<T>,
    prefixed: ByName<T>,
}

impl<T> Patterns<T> {
    /// The rules of all prefixes of `name`. Each step skips the patterns that differ from it at the same byte.
    fn of_prefixes<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a T> {
        let mut end = Bound::Included(name);
        std::iter::from_fn(move || {
            loop {
                let (prefix, rules) =
                    self.prefixed.range::<[u8], _>((Bound::Unbounded, end)).next_back()?;
                let common = prefix.iter().zip(name).take_while(|(a, b)| a == b).count();
                if common == prefix.len() {
                    end = Bound::Excluded(&name[..common]);
                    return Some(rules);
                }
                end = Bound::Included(&name[..common]);
            }
        })
    }

    fn of_name<'a>(&'a self, name: &'a [u8]) -> impl Iterator<Item = &'a T> {
        let literal = [name, acl::WILDCARD.as_bytes()].map(|name| self.literal.get(name));
        literal.into_iter().flatten().chain(self.of_prefixes(name))
    }
}

/// Patterns with the code of their resource type.
#[derive(Debug, Default)]
struct Resources<T = Rules>(Vec<(i8, Patterns<T>)>);

impl<T: Default> Resources<T> {
    fn get(&self, kind: ResourceType) -> Option<&Patterns<T>> {
        self.0.iter().find(|(code, _)| *code == kind.code()).map(|(_, patterns)| patterns)
    }

    /// Changes the value for the pattern of `entry`, and removes it if `change` returns false.
    fn change(&mut self, entry: &AccessControlEntry, change: impl FnOnce(&mut T) -> bool) {
        let found = self.0.iter().position(|(code, _)| *code == entry.resource_type);
        let at = found.unwrap_or_else(|| {
            self.0.reserve_exact(1);
            self.0.push((entry.resource_type, Patterns::default()));
            self.0.len() - 1
        });
        let (_, patterns) = &mut self.0[at];
        let by_name = match entry.pattern_type {
            acl::LITERAL => &mut patterns.literal,
            _ => &mut patterns.prefixed,
        };
        let name = entry.resource_name.as_str().as_bytes();
        if !change(by_name.entry(name.into()).or_default()) {
            by_name.remove(name);
            self.0.retain(|(_, other)| !other.literal.is_empty() || !other.prefixed.is_empty());
        }
    }
}

/// The index of all entries.
#[derive(Debug, Default)]
pub(super) struct AclIndex {
    source: Arc<AccessControl>,
    /// Increases with every change of an entry.
    generation: u64,
    by_user: BTreeMap<String, Resources>,
    /// Counts the entries of all principals, also of other types than `User`.
    all: Resources<usize>,
}

impl AclIndex {
    pub(super) const fn generation(&self) -> u64 {
        self.generation
    }

    /// Applies the differences to `access`, so that a change of one entry does not rebuild the index.
    pub(super) fn update(&mut self, access: &Arc<AccessControl>) {
        if Arc::ptr_eq(&self.source, access) {
            return;
        }
        let old = std::mem::replace(&mut self.source, Arc::clone(access));
        for (from, other, exists) in [(&old, access, false), (access, &old, true)] {
            for (_, entry) in from.acls.difference(&other.acls) {
                self.set(entry, exists);
            }
        }
    }

    fn set(&mut self, entry: &AccessControlEntry, exists: bool) {
        self.generation += 1;
        self.all.change(entry, |count| {
            *count = if exists { *count + 1 } else { *count - 1 };
            *count > 0
        });
        let Some(user) = entry.principal.strip_prefix("User:") else { return };
        let resources = self.by_user.entry(user.to_owned()).or_default();
        resources.change(entry, |rules| set_rule(rules, entry, exists));
        if resources.0.is_empty() {
            self.by_user.remove(user);
        }
    }

    fn of_principal(&self, user: &str, kind: ResourceType) -> Option<&Patterns> {
        self.by_user.get(user)?.get(kind)
    }

    fn of_user(&self, user: &str, kind: ResourceType) -> impl Iterator<Item = &Patterns> + Clone {
        let own = [user, acl::WILDCARD].map(|user| self.of_principal(user, kind));
        own.into_iter().flatten()
    }

    /// Whether an entry allows the operation, and none denies it.
    pub(super) fn allows(&self, question: Question<'_>, kind: ResourceType, name: &str) -> bool {
        if let Some(of_alias) = question.alias.and_then(|alias| self.of_principal(alias, kind))
            && of_alias.of_name(name.as_bytes()).any(|rules| decides(rules, question, false))
        {
            return false;
        }
        let own = self.of_user(question.user, kind);
        let mut is_allowed = false;
        for rules in own.flat_map(|patterns| patterns.of_name(name.as_bytes())) {
            if decides(rules, question, false) {
                return false;
            }
            is_allowed = is_allowed || decides(rules, question, true);
        }
        is_allowed
    }

    /// An entry that denies the operation.
    pub(super) fn denial(
        &self,
        question: Question<'_>,
        kind: ResourceType,
        name: &str,
    ) -> Option<Arc<AccessControlEntry>> {
        let of_alias = question.alias.and_then(|alias| self.of_principal(alias, kind));
        let own = self.of_user(question.user, kind).chain(of_alias);
        let mut rules = own.flat_map(|patterns| patterns.of_name(name.as_bytes())).flatten();
        let rule = rules.find(|rule| !rule.allows && rule.applies_to(question))?;
        self.source.acls.get(&rule.id).cloned()
    }

    /// Whether an entry of any principal applies to the resource.
    pub(super) fn protects(&self, kind: ResourceType, name: &str) -> bool {
        let patterns = self.all.get(kind);
        patterns.is_some_and(|patterns| patterns.of_name(name.as_bytes()).next().is_some())
    }

    /// Whether an entry allows the operation on a pattern that no denial covers completely.
    pub(super) fn allows_any(&self, question: Question<'_>, kind: ResourceType) -> bool {
        let own = self.of_user(question.user, kind);
        let of_alias = question.alias.and_then(|alias| self.of_principal(alias, kind));
        let denies = |rules: &Rules| decides(rules, question, false);
        let wildcard = acl::WILDCARD.as_bytes();
        let is_denied = |name: &[u8], is_literal: bool| {
            own.clone().chain(of_alias).any(|patterns| {
                let mut by_prefix = patterns.of_prefixes(name);
                (is_literal && patterns.literal.get(name).is_some_and(denies))
                    || (!(is_literal && name == wildcard) && by_prefix.any(denies))
            })
        };
        let allows = |by_name: &ByName<Rules>, is_literal| {
            let mut patterns = by_name.iter();
            patterns
                .any(|(name, rules)| decides(rules, question, true) && !is_denied(name, is_literal))
        };
        !is_denied(wildcard, true)
            && own.clone().any(|own| allows(&own.literal, true) || allows(&own.prefixed, false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_of_a_new_user_takes_less_than_a_kibibyte_until_it_is_removed() {
        let entries = Vec::from_iter((0..1_000).map(|id| AccessControlEntry {
            id: Uuid(id),
            resource_type: acl::TOPIC,
            resource_name: format!("events-{}", id / 2).into(),
            pattern_type: acl::LITERAL,
            principal: format!("User:service-{id}").into(),
            ..Default::default()
        }));
        let mut index = AclIndex::default();
        let added =
            allocation_counter::measure(|| entries.iter().for_each(|it| index.set(it, true)));
        assert!(added.bytes_current < 1_024 * 1_000, "{added:?}");
        for (entry, is_shared) in entries.iter().zip([true, false].into_iter().cycle()) {
            index.set(entry, false);
            assert_eq!(index.protects(ResourceType::Topic, &entry.resource_name), is_shared);
        }
        assert!(index.by_user.is_empty() && index.all.0.is_empty());
    }
}
