//! The recorded activity of clients in the console's terms.

use std::sync::Arc;

use millrace_console::report::{
    Answer, Client, Denial, DenyingAcl, ErrorCount, Query, SlowRequest, Stage, Throttle,
    TopicClient,
};
use millrace_metadata::acl;

use super::Part;
use crate::api::activity::{Denied, Role, Rows, Throttled, Usage, truncated};
use crate::protocol::ErrorCode;
use crate::stages::{FETCH_STAGES, PRODUCE_STAGES};

/// For each of Produce and Fetch.
const SLOW_REQUESTS_MAX: usize = 500;

/// Copies the rows that a query is about.
pub(super) fn copier(query: &Query, part: &mut Part) -> impl FnMut(&Arc<Client>, &Rows) {
    let topic = match query {
        Query::Clients(Some(name)) => Some(part.image.topics.id_of(name)),
        _ => None,
    };
    move |client, rows| {
        let mut copy = Rows::default();
        match (query, topic) {
            (Query::Denials, _) => copy.denials = rows.denials.clone(),
            (Query::Throttles, _) => copy.throttles = rows.throttles.clone(),
            (_, None) => copy.topics = rows.topics.clone(),
            (_, Some(id)) => {
                copy.topics.extend(rows.topics.iter().filter(|it| Some(it.topic) == id).cloned())
            }
        }
        if copy.count() > 0 {
            part.clients.push((Arc::clone(client), copy));
        }
    }
}

pub(super) fn add_rows(part: &Part, answer: &mut Answer) {
    for (client, rows) in &part.clients {
        answer.clients.extend(rows.topics.iter().filter_map(|it| topic_client(part, client, it)));
        answer.denials.extend(rows.denials.iter().map(|it| denial(part, client, it)));
        answer.throttles.extend(rows.throttles.iter().map(|it| throttle(part, client, it)));
    }
}

/// `None` if the topic has been deleted.
fn topic_client(part: &Part, client: &Client, usage: &Usage) -> Option<TopicClient> {
    let role = match usage.role {
        Role::Producer => "producer",
        Role::Consumer => "consumer",
        Role::ShareConsumer => "share_consumer",
    };
    let errors = usage.errors.iter().filter_map(|&(code, count)| {
        Some(ErrorCount { name: ErrorCode::from_code(code)?.name().to_owned(), count })
    });
    Some(TopicClient {
        topic: part.image.topics.by_id(usage.topic)?.name.to_string(),
        client: client.clone(),
        role: role.to_owned(),
        requests: usage.requests.count,
        records: usage.total.records,
        bytes: usage.total.bytes,
        batches: usage.batches,
        bytes_per_s: usage.bytes_per_s(part.clock.monotonic),
        compression: usage.codecs().map(str::to_owned).collect(),
        acks: usage.acks.map(i32::from),
        errors: errors.collect(),
        first_seen_ms: part.wall_ms(usage.requests.first),
        last_seen_ms: part.wall_ms(usage.requests.last),
    })
}

fn denial(part: &Part, client: &Client, row: &Denied) -> Denial {
    let operation = format!("{:?}", row.permission.0);
    let acl = row.acl.as_ref().map(|entry| DenyingAcl {
        principal: truncated(&entry.principal).to_owned(),
        host: truncated(&entry.host).to_owned(),
        operation: if entry.operation == acl::ALL { "All" } else { &operation }.to_owned(),
        resource_name: truncated(&entry.resource_name).to_owned(),
        is_prefixed: entry.pattern_type == acl::PREFIXED,
    });
    Denial {
        id: row.seen.first.0,
        client: client.clone(),
        request: row.api.to_string(),
        operation,
        resource_type: format!("{:?}", row.permission.1),
        resource_name: row.name.to_string(),
        acl,
        count: row.seen.count,
        first_seen_ms: part.wall_ms(row.seen.first),
        last_seen_ms: part.wall_ms(row.seen.last),
    }
}

fn throttle(part: &Part, client: &Client, row: &Throttled) -> Throttle {
    let (entity, limit) = row.limit.clone().unzip();
    Throttle {
        id: row.seen.first.0,
        client: client.clone(),
        quota: row.kind.name().to_owned(),
        entity: entity.unwrap_or_default(),
        limit,
        count: row.seen.count,
        throttled_ms: row.total_ms,
        first_seen_ms: part.wall_ms(row.seen.first),
        last_seen_ms: part.wall_ms(row.seen.last),
    }
}

pub(super) fn slow_requests(parts: &[Part]) -> Vec<SlowRequest> {
    let mut requests = Vec::new();
    for (role, api, names) in
        [(Role::Producer, "Produce", &PRODUCE_STAGES[..]), (Role::Consumer, "Fetch", &FETCH_STAGES)]
    {
        let mut all = Vec::new();
        for part in parts {
            for (client, rows) in &part.clients {
                all.extend(rows.topics.iter().filter(|it| it.role == role).filter_map(|it| {
                    Some((
                        it.slowest(part.clock.monotonic)?,
                        part,
                        client,
                        part.image.topics.by_id(it.topic)?,
                    ))
                }));
            }
        }
        all.sort_unstable_by_key(|(slow, ..)| slow.total_ns());
        for (slow, part, client, topic) in all.into_iter().rev().take(SLOW_REQUESTS_MAX) {
            let stages = names.iter().zip(slow.stages);
            requests.push(SlowRequest {
                client: Client::clone(client),
                request: api.to_owned(),
                topic: topic.name.to_string(),
                bytes: slow.bytes,
                time_ms: part.wall_ms(slow.responded),
                total_us: slow.total_ns() / 1000,
                stages: stages
                    .map(|(name, ns)| Stage { name: (*name).to_owned(), duration_us: ns / 1000 })
                    .collect(),
            });
        }
    }
    requests
}
