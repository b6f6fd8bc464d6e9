//! Decides how a mirror changes the ACLs of this cluster.
//!
//! The source governs a topic while it continues the copy, and this cluster governs all others. Where one ACL covers topics of both kinds, a
//! change in the source is applied with an ACL for each topic. ACLs of groups and transactional ids name no topic, so after the first stop
//! they only get further permissions.

use std::collections::BTreeSet;

use millrace_formats::types::Uuid;

use super::mirror_change::ChangeMirror;
use super::topic_name;
use crate::acl::content;
use crate::mirrors::{Mirror, MirroredTopic, REVOKED_PREFIX, hash};
use crate::record::AccessControlEntry;
use crate::{MetadataImage, acl};

/// One change.
#[derive(Debug, Clone, PartialEq)]
pub enum AclStep {
    /// Adds an entry that the mirror may remove later.
    Copy(AccessControlEntry),
    /// Adds an entry that preserves the access to a topic of this cluster.
    Keep(AccessControlEntry),
    /// Removes an entry.
    Remove(Uuid),
    /// Removes the record of a local deletion, by its key, because the source has deleted the entry too.
    Forget(String),
}

/// The `topics`, which are sorted, to which an entry applies.
#[must_use]
pub fn covered<'a, 'b>(topics: &'a [&'b str], entry: &AccessControlEntry) -> &'a [&'b str] {
    let name = entry.resource_name.as_str();
    let rest = &topics[topics.partition_point(|topic| *topic < name)..];
    match (entry.resource_type, entry.pattern_type) {
        (acl::TOPIC, acl::PREFIXED) => &rest[..rest.partition_point(|it| it.starts_with(name))],
        (acl::TOPIC, _) if name == acl::WILDCARD => topics,
        (acl::TOPIC, _) => &rest[..usize::from(rest.first() == Some(&name))],
        _ => &[],
    }
}

/// The key under which a mirror records that an entry has been deleted in this cluster.
pub(super) fn revocation(entry: &AccessControlEntry) -> String {
    let (codes, texts) = content(entry);
    let codes = codes.map(|code| code.to_string()).join(" ");
    format!("{REVOKED_PREFIX}{:x}", hash(&format!("{codes} {}", texts.join("\0"))))
}

fn for_each_topic(
    topics: &[&str],
    entry: &AccessControlEntry,
) -> impl Iterator<Item = AccessControlEntry> {
    covered(topics, entry).iter().map(|topic| AccessControlEntry {
        resource_name: (*topic).into(),
        pattern_type: acl::LITERAL,
        ..entry.clone()
    })
}

/// Which cluster governs which topics. The names are sorted.
struct Governed<'a> {
    by_source: Vec<&'a str>,
    here: Vec<&'a str>,
    /// Whether the broker knew all mirrored topics. Otherwise it may have missed a denial for one that another broker has added.
    is_current: bool,
}

impl<'a> Governed<'a> {
    fn new(image: &'a MetadataImage, mirror: Mirror<'a>, change: &'a ChangeMirror) -> Self {
        let links = MirroredTopic::of_mirror(&image.configs, mirror.name);
        let open = Vec::from_iter(links.filter(|it| it.state().has_source()));
        let known = BTreeSet::from_iter(change.topics.iter().map(|it| it.name.as_str()));
        let broken = BTreeSet::from_iter(change.broken.iter().map(|it| it.as_str()));
        let intact = open.iter().filter(|it| !it.has_failed() && !broken.contains(it.name));
        let new = change.topics.iter().filter(|it| it.id.is_zero()).map(|it| it.name.as_str());
        let by_source = BTreeSet::from_iter(intact.map(|it| it.name).chain(new));
        let all =
            image.topics.iter().map(|it| &*it.name).chain(mirror.switched_topics(&image.configs));
        let here = all.filter(|it| !by_source.contains(it) && !topic_name::is_of_broker(it));
        Self {
            here: Vec::from_iter(BTreeSet::from_iter(here)),
            by_source: Vec::from_iter(by_source),
            is_current: open.iter().all(|it| known.contains(it.name)),
        }
    }
}

/// The steps for [`ChangeMirror::COPY_ACLS`]. After any number of them, a user has no access that both the old and the new ACLs refuse.
#[must_use]
pub fn plan(image: &MetadataImage, mirror: Mirror<'_>, change: &ChangeMirror) -> Vec<AclStep> {
    let Governed { by_source, here, is_current } = Governed::new(image, mirror, change);
    if by_source.is_empty() {
        return Vec::new();
    }
    let has_switched = mirror.switched_topics(&image.configs).next().is_some();
    let future = BTreeSet::from_iter(change.future.iter().map(|it| it.as_str()));
    let existing = BTreeSet::from_iter(image.access.acls.values().map(|entry| content(entry)));
    let revoked = mirror.with_prefix(REVOKED_PREFIX).map(|it| format!("{REVOKED_PREFIX}{}", it.0));
    let mut obsolete = BTreeSet::from_iter(revoked);
    let mut is_revoked = |entry: &AccessControlEntry| {
        let key = revocation(entry);
        obsolete.remove(&key);
        mirror.values.contains_key(&key)
    };
    let mut wanted = Vec::new();
    for entry in change.acls.iter().filter(|it| mirror.copies_acl(it)) {
        let is_present = existing.contains(&content(entry));
        if !is_present && is_revoked(entry) {
            continue;
        }
        let applies = match entry.resource_type {
            acl::TOPIC => {
                !covered(&by_source, entry).is_empty() || future.contains(&*entry.resource_name)
            }
            _ => is_present || !has_switched || entry.permission_type == acl::ALLOW,
        };
        if !is_present && !covered(&here, entry).is_empty() {
            let single = for_each_topic(&by_source, entry);
            wanted.extend(single.filter(|it| existing.contains(&content(it)) || !is_revoked(it)));
        } else if applies {
            wanted.push(entry.clone());
        }
    }
    let theirs = BTreeSet::from_iter(change.acls.iter().map(content));
    let kept = BTreeSet::from_iter(wanted.iter().map(content));
    let is_governed = |entry: &AccessControlEntry| match entry.resource_type {
        _ if !mirror.copies_acl(entry) => false,
        acl::TOPIC if !covered(&by_source, entry).is_empty() => true,
        // A topic that a denial covers may be about to be created.
        acl::TOPIC => {
            !has_switched
                && covered(&here, entry).is_empty()
                && entry.permission_type == acl::ALLOW
                && !theirs.contains(&content(entry))
        }
        _ => !has_switched,
    };
    let mut removed = Vec::from_iter(image.access.acls.values().filter(|it| {
        is_current
            && mirror.has_copied_acl(it.id)
            && !kept.contains(&content(it))
            && is_governed(it)
    }));
    let preserved = removed.iter().flat_map(|entry| for_each_topic(&here, entry));
    let mut added = Vec::from_iter(
        preserved.map(|it| (it, false)).chain(wanted.iter().map(|it| (it.clone(), true))),
    );
    added.retain(|(entry, _)| !existing.contains(&content(entry)));
    added.sort_by_key(|(entry, _)| entry.permission_type != acl::DENY);
    removed.sort_by_key(|entry| entry.permission_type == acl::DENY);
    let added = added
        .into_iter()
        .map(|(it, is_copy)| if is_copy { AclStep::Copy(it) } else { AclStep::Keep(it) });
    let forgotten = obsolete.into_iter().filter(|_| is_current).map(AclStep::Forget);
    added.chain(removed.iter().map(|it| AclStep::Remove(it.id))).chain(forgotten).collect()
}
