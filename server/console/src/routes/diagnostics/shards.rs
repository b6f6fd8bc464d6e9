//! The shards that brokers use, and the moves of partitions between them.

use millrace_client::clock;
use serde::Serialize;

use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::monitor::Answers;
use crate::paging::{Column, Key, Paging};
use crate::report::{Answer, Query, Shard, ShardMove};

#[derive(Serialize)]
struct Row<T> {
    broker: i32,
    #[serde(flatten)]
    seen: T,
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    let columns: &[Column<Row<Shard>>] = &[
        ("broker", |it| Key::Number(it.broker.into())),
        ("shard", |it| Key::Number(it.seen.shard.into())),
        ("log_dir", |it| Key::Text(&it.seen.log_dir)),
        ("partitions", |it| Key::Number(it.seen.partitions as f64)),
        ("connections", |it| Key::Number(it.seen.connections as f64)),
        ("load", |it| Key::Number(it.seen.load)),
    ];
    reply(call, |answer| answer.shards, columns)
}

pub(super) fn moves(call: &Call<'_>) -> Result<Reply, ApiError> {
    let columns: &[Column<Row<ShardMove>>] = &[
        ("time_ms", |it| Key::Number(it.seen.time_ms as f64)),
        ("broker", |it| Key::Number(it.broker.into())),
        ("reason", |it| Key::Text(&it.seen.reason)),
        ("partitions", |it| Key::Number(it.seen.partitions as f64)),
        ("load", |it| Key::Number(it.seen.load)),
        ("pause_us", |it| Key::Number(it.seen.pause_us as f64)),
    ];
    reply(call, |answer| answer.shard_moves, columns)
}

fn reply<T: Serialize>(
    call: &Call<'_>,
    select: fn(Answer) -> Vec<T>,
    columns: &[Column<Row<T>>],
) -> Result<Reply, ApiError> {
    let paging = Paging::of(call)?;
    let Answers { by_broker, notices } = if call.may(Operation::Describe, Resource::Cluster, "")? {
        call.console.monitor.inspect(&Query::Shards)?
    } else {
        let notice = "Shards need the permission Describe on the cluster.".to_owned();
        Answers { by_broker: Vec::new(), notices: vec![notice] }
    };
    let rows = by_broker.into_iter().flat_map(|(broker, answer)| {
        select(answer).into_iter().map(move |seen| Row { broker, seen })
    });
    paging.page(rows.collect(), columns)?.reply(clock::unix_ms(), &notices)
}
