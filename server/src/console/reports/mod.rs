//! Answers the queries of a console. Each shard copies its part in slices, and another thread joins the parts.

mod clients;
mod periodic;
mod shards;
mod topology;

use std::sync::Arc;

use millrace_console::report::{
    Answer, Client, OpenTransaction, Query, Shard, ShardMove, Unread, UnreadOffsets,
};
use millrace_engine::shard::call::GetProducers;
use millrace_formats::types::{Clock, Nanos, TimestampMs, TopicPartition};
use millrace_io::Env;
use millrace_metadata::MetadataImage;
use periodic::ShardState;
pub(super) use topology::topology;

use crate::api::Broker;
use crate::api::activity::Rows;
use crate::http::AdminState;
use crate::http::queue::{UnreadRecords, describe_unread, list_partitions};

const PAUSE_NS: u64 = 100_000;
const UNREAD_SLICE_ITEMS: usize = 1_024;
/// Per shard. Beyond this, only the oldest transaction of each partition is listed.
const TRANSACTIONS_MAX: usize = 4_096;

/// What one shard contributes to an answer.
pub(super) struct Part {
    clock: Clock,
    image: Arc<MetadataImage>,
    state: Option<Box<ShardState>>,
    /// With their positions in the query.
    unread: Vec<(usize, UnreadRecords)>,
    clients: Vec<(Arc<Client>, Rows)>,
    transactions: Vec<OpenTransaction>,
    shard: Option<Shard>,
    shard_moves: Vec<ShardMove>,
    is_truncated: bool,
}

impl Part {
    fn wall_ms(&self, time: Nanos) -> TimestampMs {
        self.clock.wall_ms.saturating_sub_unsigned(self.clock.monotonic.ms_since(time))
    }
}

/// Copies what the shard of `broker` knows.
pub(super) async fn of_shard(broker: &Broker, query: &Query) -> Part {
    let env = broker.client.env();
    let now = env.now();
    let mut part = Part {
        clock: Clock { monotonic: now, wall_ms: env.wall_ms() },
        image: broker.image(),
        state: None,
        unread: Vec::new(),
        clients: Vec::new(),
        transactions: Vec::new(),
        shard: None,
        shard_moves: Vec::new(),
        is_truncated: false,
    };
    match query {
        Query::Report => {
            part.state = Some(ShardState::take(broker).await);
            if broker.activity.begin_expiry(now) {
                visit_clients(broker, &mut |_, _| {}).await;
            }
        }
        Query::Unread(offsets) => add_unread(broker, offsets, &mut part).await,
        Query::Transactions => add_transactions(broker, &mut part).await,
        Query::Shards => {
            (part.shard, part.shard_moves) =
                (Some(shards::own(broker).await), shards::moves(broker));
        }
        Query::Clients(_) | Query::Denials | Query::Throttles | Query::SlowRequests => {
            part.is_truncated = broker.activity.is_incomplete(now);
            visit_clients(broker, &mut clients::copier(query, &mut part)).await;
        }
    }
    part
}

/// Lets the shard serve its connections.
async fn pause(env: &Env) {
    env.sleep_until(Nanos(env.now().0 + PAUSE_NS)).await;
}

async fn visit_clients(broker: &Broker, visit: &mut dyn FnMut(&Arc<Client>, &Rows)) {
    let (env, mut after) = (broker.client.env(), None::<Arc<Client>>);
    while let Some(last) = broker.activity.visit_slice(after.as_deref(), env.now(), visit) {
        after = Some(last);
        pause(env).await;
    }
}

async fn add_unread(broker: &Broker, offsets: &[UnreadOffsets], part: &mut Part) {
    let client = &broker.client;
    for (number, slice) in offsets.chunks(UNREAD_SLICE_ITEMS).enumerate() {
        if number > 0 {
            pause(client.env()).await;
        }
        let (mut positions, mut own) = (Vec::new(), Vec::new());
        for (position, it) in (number * UNREAD_SLICE_ITEMS..).zip(slice) {
            let id = TopicPartition { topic_id: it.topic, partition: it.partition };
            let is_valid =
                (0..it.end).contains(&it.start) && part.image.topics.partition(id).is_some();
            if is_valid && client.owner(id) == client.shard() {
                positions.push(position);
                own.push((id, it.start..it.end));
            }
        }
        part.unread.extend(positions.into_iter().zip(describe_unread(broker, own).await));
    }
}

async fn add_transactions(broker: &Broker, part: &mut Part) {
    let client = &broker.client;
    for stats in list_partitions(broker).await.iter().flatten() {
        let Some(log) = stats.log.filter(|log| log.last_stable < log.high_watermark) else {
            continue;
        };
        if part.image.topics.partition(stats.id).is_none_or(|it| it.leader != broker.node_id()) {
            continue;
        }
        let mut results = client.call(client.shard(), GetProducers(vec![stats.id])).await;
        let Some(Ok(mut open)) = results.pop() else { continue };
        open.retain(|producer| producer.txn_first_offset >= 0);
        let oldest = open.iter().map(|producer| producer.txn_first_offset).min();
        for producer in open {
            let is_oldest = Some(producer.txn_first_offset) == oldest;
            if !is_oldest && part.transactions.len() >= TRANSACTIONS_MAX {
                part.is_truncated = true;
                continue;
            }
            part.transactions.push(OpenTransaction {
                topic: stats.topic.to_string(),
                partition: stats.id.partition,
                producer_id: producer.producer_id,
                producer_epoch: producer.epoch.into(),
                first_offset: producer.txn_first_offset,
                high_watermark: log.high_watermark,
                started_ms: log.oldest_transaction_ms.filter(|_| is_oldest),
            });
        }
    }
}

/// Joins the parts of all shards. This can block. A simulated broker has no `node`.
pub(super) fn join(node: Option<&AdminState>, query: &Query, parts: Vec<Part>) -> Answer {
    let mut answer =
        Answer { is_truncated: parts.iter().any(|it| it.is_truncated), ..Answer::default() };
    match query {
        Query::Report => periodic::join(node, &parts, &mut answer),
        Query::Unread(offsets) => {
            answer.unread = vec![Unread::default(); offsets.len()];
            for (position, it) in parts.iter().flat_map(|part| &part.unread) {
                answer.unread[*position] =
                    Unread { timestamp_ms: it.timestamp, markers: it.markers as u64 };
            }
        }
        Query::Transactions => {
            parts.into_iter().for_each(|it| answer.transactions.extend(it.transactions))
        }
        Query::Shards => {
            for part in parts {
                answer.shards.extend(part.shard);
                answer.shard_moves.extend(part.shard_moves);
            }
        }
        Query::SlowRequests => answer.slow_requests = clients::slow_requests(&parts),
        Query::Clients(_) | Query::Denials | Query::Throttles => {
            parts.iter().for_each(|part| clients::add_rows(part, &mut answer));
        }
    }
    answer
}
