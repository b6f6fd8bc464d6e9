//! The requests that ACLs have denied and that quotas have slowed.

use super::{Row, is_own, merged, only_own, reply};
use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::monitor::Event;
use crate::paging::{Column, Key, sorted};
use crate::report::{Denial, Query, Throttle};
use crate::routes::visible::may_describe_cluster;

const DENIAL_COLUMNS: &[Column<Denial>] = &[
    ("request", |it| Key::Text(&it.request)),
    ("operation", |it| Key::Text(&it.operation)),
    ("resource_type", |it| Key::Text(&it.resource_type)),
    ("resource_name", |it| Key::Text(&it.resource_name)),
    ("count", |it| Key::Number(it.count as f64)),
    ("last_seen_ms", |it| Key::Number(it.last_seen_ms as f64)),
];

const THROTTLE_COLUMNS: &[Column<Throttle>] = &[
    ("quota", |it| Key::Text(&it.quota)),
    ("entity", |it| Key::Text(&it.entity)),
    ("count", |it| Key::Number(it.count as f64)),
    ("throttled_ms", |it| Key::Number(it.throttled_ms as f64)),
    ("last_seen_ms", |it| Key::Number(it.last_seen_ms as f64)),
];

const NAMED_RESOURCES: [(&str, Resource); 3] = [
    ("Topic", Resource::Topic),
    ("Group", Resource::Group),
    ("TransactionalId", Resource::TransactionalId),
];

pub(super) fn denials(call: &Call<'_>) -> Result<Reply, ApiError> {
    let sees_rules = may_describe_cluster(call)?;
    let (events, mut notices) = call.console.monitor.events(&Query::Denials)?;
    notices.extend((!sees_rules).then(|| only_own("denials", "Describe")));
    let rows = events.into_iter().filter_map(|(broker, event)| match event {
        Event::Denial(denial) if sees_rules => Some(Row::new(broker, denial)),
        Event::Denial(denial) if is_own(call, &denial.client) => {
            Some(Row::new(broker, Denial { acl: None, ..denial }))
        }
        _ => None,
    });
    let mut rows = merged(
        rows.collect(),
        |it| (&it.client, [&it.operation, &it.resource_type, &it.resource_name]),
        |it| it.last_seen_ms,
        |total, part| {
            total.count = total.count.saturating_add(part.count);
            total.first_seen_ms = total.first_seen_ms.min(part.first_seen_ms);
        },
    );
    for (kind, resource) in NAMED_RESOURCES {
        let named = rows.iter().filter(|it| it.seen.resource_type == kind);
        let names: Vec<_> = named.map(|it| &*it.seen.resource_name).collect();
        let mut permitted = call.permitted(Operation::Describe, resource, &names)?.into_iter();
        rows.retain_mut(|Row { seen, .. }| {
            if seen.resource_type != kind || permitted.next() == Some(true) {
                return true;
            }
            // The client may have sent only the ID of the topic.
            if resource == Resource::Topic {
                seen.resource_name.clear();
            }
            is_own(call, &seen.client)
        });
    }
    // The order of the hidden names would reveal them.
    let rows = sorted(rows, &|a, b| b.seen.last_seen_ms.cmp(&a.seen.last_seen_ms));
    reply(call, &rows, |it| &it.client, DENIAL_COLUMNS, &notices)
}

pub(super) fn throttles(call: &Call<'_>) -> Result<Reply, ApiError> {
    // DescribeClientQuotas needs DescribeConfigs.
    let sees_rules = may_describe_cluster(call)?
        && call.may(Operation::DescribeConfigs, Resource::Cluster, "")?;
    let (events, mut notices) = call.console.monitor.events(&Query::Throttles)?;
    notices.extend((!sees_rules).then(|| only_own("throttles", "Describe and DescribeConfigs")));
    let rows = events.into_iter().filter_map(|(broker, event)| match event {
        Event::Throttle(throttle) if sees_rules => Some(Row::new(broker, throttle)),
        Event::Throttle(throttle) if is_own(call, &throttle.client) => {
            Some(Row::new(broker, Throttle { entity: String::new(), limit: None, ..throttle }))
        }
        _ => None,
    });
    let rows = merged(
        rows.collect(),
        |it| (&it.client, [&it.quota, "", ""]),
        |it| it.last_seen_ms,
        |total, part| {
            total.count = total.count.saturating_add(part.count);
            total.throttled_ms = total.throttled_ms.saturating_add(part.throttled_ms);
            total.first_seen_ms = total.first_seen_ms.min(part.first_seen_ms);
        },
    );
    reply(call, &rows, |it| &it.client, THROTTLE_COLUMNS, &notices)
}
