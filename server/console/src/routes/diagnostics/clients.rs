//! Who writes to and reads from topics, and their slowest requests.

use super::{Row, is_own, merged, only_own, reply};
use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::monitor::Answers;
use crate::paging::{Column, Key};
use crate::report::{Client, Query, SlowRequest, TopicClient};
use crate::routes::visible::may_describe_cluster;

const COLUMNS: &[Column<TopicClient>] = &[
    ("topic", |it| Key::Text(&it.topic)),
    ("role", |it| Key::Text(&it.role)),
    ("compression", |it| it.compression.first().map_or(Key::Unknown, |it| Key::Text(it))),
    ("bytes_per_s", |it| Key::Number(it.bytes_per_s as f64)),
    ("requests", |it| Key::Number(it.requests as f64)),
    ("records", |it| Key::Number(it.records as f64)),
    ("bytes", |it| Key::Number(it.bytes as f64)),
    ("batch_bytes", |it| Key::number(it.bytes.checked_div(it.batches).map(|it| it as f64))),
    ("errors", |it| Key::Number(it.errors.iter().map(|it| it.count as f64).sum())),
    ("last_seen_ms", |it| Key::Number(it.last_seen_ms as f64)),
];

const SLOW_COLUMNS: &[Column<SlowRequest>] = &[
    ("request", |it| Key::Text(&it.request)),
    ("topic", |it| Key::Text(&it.topic)),
    ("bytes", |it| Key::Number(it.bytes as f64)),
    ("time_ms", |it| Key::Number(it.time_ms as f64)),
    ("total_us", |it| Key::Number(it.total_us as f64)),
];

pub(super) fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    let query = Query::Clients(call.query("topic").map(str::to_owned));
    let Answers { by_broker, mut notices } = call.console.monitor.inspect(&query)?;
    let mut rows = Vec::new();
    for (broker, answer) in by_broker {
        rows.extend(answer.clients.into_iter().map(|seen| Row::new(broker, seen)));
    }
    let mut rows =
        merged(rows, |it| (&it.client, [&it.topic, &it.role, ""]), |it| it.last_seen_ms, add);
    let subjects: Vec<_> = rows.iter().map(|it| (&it.seen.client, &*it.seen.topic)).collect();
    let mut permitted = permitted(call, &subjects, &mut notices)?.into_iter();
    rows.retain(|_| permitted.next() == Some(true));
    reply(call, &rows, |it| &it.client, COLUMNS, &notices)
}

pub(super) fn slow_requests(call: &Call<'_>) -> Result<Reply, ApiError> {
    let Answers { by_broker, mut notices } = call.console.monitor.inspect(&Query::SlowRequests)?;
    let mut rows = Vec::new();
    for (broker, answer) in by_broker {
        rows.extend(answer.slow_requests.into_iter().map(|seen| Row::new(broker, seen)));
    }
    let subjects: Vec<_> = rows.iter().map(|it| (&it.seen.client, &*it.seen.topic)).collect();
    let mut permitted = permitted(call, &subjects, &mut notices)?.into_iter();
    rows.retain(|_| permitted.next() == Some(true));
    reply(call, &rows, |it| &it.client, SLOW_COLUMNS, &notices)
}

fn add(total: &mut TopicClient, part: &TopicClient) {
    for (total, part) in [
        (&mut total.requests, part.requests),
        (&mut total.records, part.records),
        (&mut total.bytes, part.bytes),
        (&mut total.batches, part.batches),
        (&mut total.bytes_per_s, part.bytes_per_s),
    ] {
        *total = total.saturating_add(part);
    }
    total.first_seen_ms = total.first_seen_ms.min(part.first_seen_ms);
    for codec in &part.compression {
        if !total.compression.contains(codec) {
            total.compression.push(codec.clone());
        }
    }
    for error in &part.errors {
        match total.errors.iter_mut().find(|it| it.name == error.name) {
            Some(known) => known.count = known.count.saturating_add(error.count),
            None => total.errors.push(error.clone()),
        }
    }
}

/// Whether the user may see what each client does with its topic. The nearest API is DescribeProducers, which needs Read.
/// It names no principal and no host, so these also need Describe on the cluster, like the ACLs in which they occur.
fn permitted(
    call: &Call<'_>,
    subjects: &[(&Client, &str)],
    notices: &mut Vec<String>,
) -> Result<Vec<bool>, ApiError> {
    let topics: Vec<_> = subjects.iter().map(|it| it.1).collect();
    let describes = call.permitted(Operation::Describe, Resource::Topic, &topics)?;
    let reads = if may_describe_cluster(call)? {
        call.permitted(Operation::Read, Resource::Topic, &topics)?
    } else {
        notices.push(only_own("clients", "Read on the topic and Describe"));
        vec![false; topics.len()]
    };
    let all = subjects.iter().zip(describes).zip(reads);
    Ok(all
        .map(|((subject, describes), reads)| describes && (reads || is_own(call, subject.0)))
        .collect())
}
