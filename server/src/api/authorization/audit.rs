//! The audit log: lines at the level INFO whose target is the name of Kafka's logger, `kafka.authorizer.logger`.
//!
//! Each user has its own limit of lines, so that a flood neither fills the disk nor hides what other users do. A line at the end of the
//! interval reports how many were left out.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use millrace_formats::text::escape::escape;
use millrace_io::Env;

use super::{Operation, Resource};
use crate::api::RequestContext;

const TARGET: &str = "kafka.authorizer.logger";
const INTERVAL_MS: u64 = 10_000;
/// Users with their own limit, per shard and interval. Further ones share a limit.
const USERS_MAX: usize = 256;
const TEXT_CHARS_MAX: usize = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LineKind {
    Denial,
    Administration,
}

impl LineKind {
    /// Per shard, user and interval.
    const fn lines_max(self) -> u64 {
        match self {
            Self::Denial => 20,
            Self::Administration => 1_000,
        }
    }
}

/// Text from a client: in quotes, escaped, and shortened if it is long.
pub(super) struct Quoted<'a>(pub(super) &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.0.char_indices().nth(TEXT_CHARS_MAX).map_or(self.0.len(), |(at, _)| at);
        let more = if end < self.0.len() { "..." } else { "" };
        write!(f, "{}{more}", escape(&format!("{:?}", &self.0[..end])))
    }
}

/// The sender and the API of a request.
struct Origin<'a>(&'a RequestContext);

impl fmt::Display for Origin<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RequestContext { header, peer, .. } = self.0;
        write!(f, "principal={}", Quoted(&peer.principal().to_string()))?;
        if let Some(address) = peer.address {
            write!(f, " host={}", address.ip().to_canonical())?;
        }
        write!(f, " client_id={} request={}", Quoted(self.0.client_id()), header.api)
    }
}

/// The lines of an interval by user and kind, including those that were left out. The shared limit has the empty name.
type LineCounts = BTreeMap<String, [u64; 2]>;

/// The audit log of one shard.
#[derive(Debug, Default)]
pub struct AuditLog(Rc<RefCell<LineCounts>>);

impl AuditLog {
    pub(super) fn denial(
        &self,
        env: &Env,
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) {
        if self.admit(env, context, LineKind::Denial) {
            let (kind, name) = (resource.resource_type(), Quoted(resource.name()));
            let origin = Origin(context);
            tracing::info!(target: TARGET, "denied {origin} operation={operation:?} resource={kind:?}:{name}");
        }
    }

    pub(super) fn administration(
        &self,
        env: &Env,
        context: &RequestContext,
        subjects: &str,
        result: &str,
    ) {
        if self.admit(env, context, LineKind::Administration) {
            let origin = Origin(context);
            tracing::info!(target: TARGET, "administrative {origin} result={result} subjects=[{subjects}]");
        }
    }

    /// Counts a line, and returns whether it is within the limit. The first line begins an interval.
    fn admit(&self, env: &Env, context: &RequestContext, kind: LineKind) -> bool {
        let mut counts = self.0.borrow_mut();
        if counts.is_empty() {
            let (interval, clock) = (Rc::clone(&self.0), env.clone());
            env.spawn(async move {
                clock.sleep_until(clock.now().plus_ms(INTERVAL_MS)).await;
                report_suppressed(&interval.take());
            });
        }
        let user = context.peer.principal().name.as_str();
        let user = if counts.len() < USERS_MAX || counts.contains_key(user) { user } else { "" };
        let lines = match counts.get_mut(user) {
            Some(lines) => lines,
            None => counts.entry(user.to_owned()).or_default(),
        };
        lines[kind as usize] += 1;
        lines[kind as usize] <= kind.lines_max()
    }
}

/// The broker stops before the interval has ended.
impl Drop for AuditLog {
    fn drop(&mut self) {
        report_suppressed(&self.0.take());
    }
}

fn report_suppressed(counts: &LineCounts) {
    for (user, lines) in counts {
        let [denied, administrative] = [LineKind::Denial, LineKind::Administration]
            .map(|kind| lines[kind as usize].saturating_sub(kind.lines_max()));
        if denied + administrative > 0 {
            let principal = if user.is_empty() { "others".into() } else { format!("User:{user}") };
            let principal = Quoted(&principal);
            tracing::info!(target: TARGET, "suppressed principal={principal} denied={denied} administrative={administrative}");
        }
    }
}
