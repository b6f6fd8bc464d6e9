//! What is kept about one client.

use std::sync::{Arc, Weak};

use millrace_formats::types::{Nanos, TopicId};
use millrace_metadata::access::Quotas;
use millrace_metadata::quota_kind::QuotaKind;
use millrace_metadata::record::AccessControlEntry;

use super::{Activity, Entry, Role, Usage, truncated};
use crate::api::RequestContext;
use crate::api::authorization::{Operation, Permission, Resource};
use crate::protocol::ApiKey;

const TOPICS_MAX: usize = 2_048;
/// A further one replaces the oldest.
const DENIALS_MAX: usize = 32;

/// How often something has happened, and when.
#[derive(Debug, Clone, Copy, Default)]
pub struct Occurrences {
    pub count: u64,
    pub first: Nanos,
    pub last: Nanos,
}

impl Occurrences {
    pub(super) const fn since(now: Nanos) -> Self {
        Self { count: 0, first: now, last: now }
    }

    pub(super) fn add(&mut self, now: Nanos) {
        self.count += 1;
        self.last = self.last.max(now);
    }
}

/// The denials of one operation on one resource.
#[derive(Debug, Clone)]
pub struct Denied {
    pub permission: Permission,
    pub name: Box<str>,
    pub api: ApiKey,
    pub acl: Option<Arc<AccessControlEntry>>,
    pub seen: Occurrences,
}

/// The entity and the value of a quota.
pub type Limit = Option<(String, f64)>;

/// The pauses that one kind of quota has caused since its limit was changed.
#[derive(Debug, Clone)]
pub struct Throttled {
    pub kind: QuotaKind,
    pub limit: Limit,
    pub total_ms: u64,
    pub seen: Occurrences,
    /// The metadata that the limit comes from.
    source: Weak<Quotas>,
}

/// The rows of a client.
#[derive(Debug, Default)]
pub struct Rows {
    /// Ordered by topic and role.
    pub topics: Vec<Usage>,
    pub denials: Vec<Denied>,
    pub throttles: Vec<Throttled>,
}

impl Rows {
    pub const fn count(&self) -> usize {
        self.topics.len() + self.denials.len() + self.throttles.len()
    }

    pub(super) fn position(&self, topic: TopicId, role: Role) -> Result<usize, usize> {
        self.topics.binary_search_by_key(&(topic, role), |it| (it.topic, it.role))
    }

    /// The argument of `take_row` is whether the client is below its own limit.
    pub(super) fn usage(
        &mut self,
        topic: TopicId,
        role: Role,
        now: Nanos,
        take_row: &dyn Fn(bool) -> Option<()>,
    ) -> Option<&mut Usage> {
        let at = match self.position(topic, role) {
            Ok(at) => at,
            Err(at) => {
                take_row(self.topics.len() < TOPICS_MAX)?;
                // Most clients have one topic.
                self.topics.reserve_exact(usize::from(self.topics.is_empty()));
                self.topics.insert(at, Usage::new(topic, role, now));
                at
            }
        };
        self.topics.get_mut(at)
    }

    pub(super) fn expire(&mut self, now: Nanos, kept_ms: u64) {
        let is_kept = |seen: Occurrences| now < seen.last.plus_ms(kept_ms);
        self.topics.retain(|it| is_kept(it.requests));
        self.denials.retain(|it| is_kept(it.seen));
        self.throttles.retain(|it| is_kept(it.seen));
        self.topics.shrink_to(2 * self.topics.len());
        self.denials.shrink_to(2 * self.denials.len());
    }
}

impl Activity {
    /// Counts a denial, with the ACL that has caused it.
    pub fn deny(
        &self,
        context: &RequestContext,
        (operation, resource): (Operation, Resource<'_>),
        acl: Option<Arc<AccessControlEntry>>,
        now: Nanos,
    ) {
        let Some(entry) = self.sender(context, now) else { return };
        let denials = &mut entry.rows.borrow_mut().denials;
        let (permission, name) =
            ((operation, resource.resource_type()), truncated(resource.name()));
        let api = context.header.api;
        if let Some(row) =
            denials.iter_mut().find(|it| it.permission == permission && *it.name == *name)
        {
            (row.api, row.acl) = (api, acl);
            return row.seen.add(now);
        }
        let seen = Occurrences { count: 1, ..Occurrences::since(now) };
        let row = Denied { permission, name: name.into(), api, acl, seen };
        if self.take_row(&entry.owned, denials.len() < DENIALS_MAX, now).is_some() {
            denials.push(row);
        } else if let Some(oldest) = denials.iter_mut().min_by_key(|it| it.seen.last) {
            *oldest = row;
        }
    }

    /// Counts a pause of `ms`. `limit` is called only if the quotas have changed.
    pub fn throttle(
        &self,
        entry: &Entry,
        (kind, ms): (QuotaKind, u64),
        (quotas, limit): (&Arc<Quotas>, &dyn Fn() -> Limit),
        now: Nanos,
    ) {
        let throttles = &mut entry.rows.borrow_mut().throttles;
        let seen = Occurrences::since(now);
        let new = Throttled { kind, limit: None, total_ms: 0, seen, source: Weak::new() };
        if throttles.iter().all(|it| it.kind != kind)
            && self.take_row(&entry.owned, true, now).is_some()
        {
            throttles.push(new.clone());
        }
        let Some(row) = throttles.iter_mut().find(|it| it.kind == kind) else { return };
        if !std::ptr::eq(row.source.as_ptr(), &**quotas) {
            let limit = limit();
            if row.limit != limit {
                *row = Throttled { limit, ..new };
            }
            row.source = Arc::downgrade(quotas);
        }
        row.total_ms += ms;
        row.seen.add(now);
    }
}
