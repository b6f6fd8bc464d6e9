//! Asks the leaders of partitions, on any broker, for their end offsets: now, or when a group joined.

use std::collections::BTreeMap;

use millrace_engine::codec::Str;
use millrace_engine::group::share::call::{JoinPoint, JoinPoints};
use millrace_engine::io::Env;
use millrace_engine::io::join_all::join_all;
use millrace_engine::shard::call::{
    EpochQuery, FindEpochEnds, Isolation, ListOffsets, OffsetQuery, OffsetSpec,
};
use millrace_engine::types::{LeaderEpoch, Nanos, NodeId, Offset, TimestampMs, TopicPartition};

use super::concurrent::{Results, for_each};
use crate::api::Broker;
use crate::api::grouping::by_topic;
use crate::api::list_offsets::{CONSUMER, LATEST};
use crate::cluster::request_queue::{BatchedRequest, ItemResults, RequestQueues};
use crate::error_mapping::ToErrorCode;
use crate::protocol::ErrorCode;
use crate::protocol::messages::list_offsets::{
    ListOffsetsRequestPartition, ListOffsetsRequestTopic,
};
use crate::protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochRequestPartition,
    OffsetForLeaderEpochRequestTopic, OffsetForLeaderEpochResponse,
};
use crate::protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

/// How long a request waits for leaders that are new or do not answer.
pub(in crate::api) const WAIT_MS: u64 = 2_000;
const RETRY_BACKOFF_MS: u64 = 25;
/// How much older than a join the timestamp of a later record may be, because it has waited in its producer or clocks differ.
const TIMESTAMP_MARGIN_MS: i64 = 60_000;

/// What a shard sends to other brokers. A request has one isolation level, so each level has its own queues.
#[derive(Default)]
pub(in crate::api) struct LogEndRequests {
    uncommitted: RequestQueues<ListOffsetsRequest>,
    committed: RequestQueues<ListOffsetsRequest>,
    epochs: RequestQueues<OffsetForLeaderEpochRequest>,
}

/// Finds the high watermarks, or the last stable offsets for [`Isolation::Committed`]. Retries failures until the deadline.
pub(in crate::api) async fn find<E: Env>(
    broker: &Broker<E>,
    partitions: Vec<TopicPartition>,
    isolation: Isolation,
    deadline: Nanos,
) -> Results<TopicPartition, Offset> {
    let ask = async |id: &TopicPartition| Leader::of(broker, *id)?.end(isolation).await;
    ask_all(broker, partitions, deadline, &ask).await
}

/// Finds lower bounds of the offsets at which the logs ended when a group joined. Retries failures until the deadline.
pub(super) async fn find_at_join<E: Env>(
    broker: &Broker<E>,
    points: &JoinPoints,
    deadline: Nanos,
) -> Results<TopicPartition, Offset> {
    let ask = async |id: &TopicPartition| Leader::of(broker, *id)?.end_at(points[id]).await;
    ask_all(broker, points.keys().copied().collect(), deadline, &ask).await
}

/// Each leader has its own attempts, so that a silent one does not use up the time of the others.
async fn ask_all<E: Env>(
    broker: &Broker<E>,
    partitions: Vec<TopicPartition>,
    deadline: Nanos,
    ask: &impl AsyncFn(&TopicPartition) -> Result<Offset, ErrorCode>,
) -> Results<TopicPartition, Offset> {
    let (env, image) = (broker.client.env(), broker.image());
    let mut by_leader = BTreeMap::<_, Vec<TopicPartition>>::new();
    for id in partitions {
        by_leader.entry(image.topics.partition(id).map(|it| it.leader)).or_default().push(id);
    }
    let attempts = by_leader.into_values().map(|mut partitions| async move {
        let mut ends = Results::<TopicPartition, Offset>::new();
        loop {
            ends.extend(for_each(env, deadline, partitions.iter().copied(), ask).await);
            partitions.retain(|id| ends[id].is_err());
            let retry_at = env.now().plus_ms(RETRY_BACKOFF_MS);
            if partitions.is_empty() || retry_at.plus_ms(RETRY_BACKOFF_MS) >= deadline {
                return ends;
            }
            env.sleep_until(retry_at).await;
        }
    });
    join_all(attempts).await.into_iter().flatten().collect()
}

/// The current leader of a partition. ListOffsets needs `Describe` on the topic, which the principal of a broker may lack. The ends of
/// leader epochs then take its place, because they need only `ClusterAction`.
struct Leader<'a, E: Env> {
    broker: &'a Broker<E>,
    partition: TopicPartition,
    topic: Str,
    node: NodeId,
    epoch: LeaderEpoch,
}

impl<'a, E: Env> Leader<'a, E> {
    fn of(broker: &'a Broker<E>, partition: TopicPartition) -> Result<Self, ErrorCode> {
        let image = broker.image();
        let known = image.topics.by_id(partition.topic_id).zip(image.topics.partition(partition));
        let (topic, state) = known.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if state.leader < 0 {
            return Err(ErrorCode::LeaderNotAvailable);
        }
        let topic = Str::from(&*topic.name);
        Ok(Self { broker, partition, topic, node: state.leader, epoch: state.leader_epoch })
    }

    async fn end(&self, isolation: Isolation) -> Result<Offset, ErrorCode> {
        match self.list_offset(None, isolation).await {
            Err(ErrorCode::TopicAuthorizationFailed) => self.epoch_end(self.epoch).await,
            result => result,
        }
    }

    /// The records of later epochs follow the join, whatever their timestamps. Within its epoch, only timestamps can tell.
    async fn end_at(&self, join: JoinPoint) -> Result<Offset, ErrorCode> {
        // This comes first, so that the search by time covers all records before it.
        let end = self.end(Isolation::Uncommitted).await?;
        let end = end.min(self.epoch_end(join.leader_epoch.min(self.epoch)).await?);
        let since = join.time_ms.saturating_sub(TIMESTAMP_MARGIN_MS).max(0);
        let first_recent = match self.list_offset(Some(since), Isolation::Uncommitted).await {
            Err(ErrorCode::TopicAuthorizationFailed) => {
                self.epoch_end(join.leader_epoch.saturating_sub(1)).await?
            }
            result => result?,
        };
        Ok(if first_recent < 0 { end } else { end.min(first_recent) })
    }

    /// The first offset from a time on, which is -1 if there is none. Without a time, the end of the log.
    async fn list_offset(
        &self,
        since: Option<TimestampMs>,
        isolation: Isolation,
    ) -> Result<Offset, ErrorCode> {
        let (broker, client, partition) = (self.broker, &self.broker.client, self.partition);
        if self.node == broker.node_id() {
            let spec = since.map_or(OffsetSpec::Latest, OffsetSpec::AtTime);
            let query = OffsetQuery { partition, spec, leader_epoch: self.epoch, isolation };
            let result = client.call(client.owner(partition), ListOffsets(vec![query])).await.pop();
            let result = result.ok_or(ErrorCode::UnknownServerError)?;
            return result.map(|found| found.offset).map_err(|error| error.error_code());
        }
        let (all, is_committed) = (&broker.share.log_ends, isolation == Isolation::Committed);
        let queues = if is_committed { &all.committed } else { &all.uncommitted };
        let wanted = ListOffsetsRequestPartition {
            partition_index: partition.partition,
            current_leader_epoch: self.epoch,
            timestamp: since.unwrap_or(LATEST),
        };
        let item = (self.topic.clone(), wanted, i8::from(is_committed));
        queues
            .send(client, &broker.config, self.node, item)
            .await
            .ok_or(ErrorCode::NetworkException)?
    }

    /// The end of a leader epoch, or 0 if the leader does not know it.
    async fn epoch_end(&self, epoch: LeaderEpoch) -> Result<Offset, ErrorCode> {
        let (broker, client, partition) = (self.broker, &self.broker.client, self.partition);
        let result = if self.node == broker.node_id() {
            let query = EpochQuery { partition, current_epoch: self.epoch, epoch };
            let result =
                client.call(client.owner(partition), FindEpochEnds(vec![query])).await.pop();
            result.map(|it| it.map(|end| end.end_offset).map_err(|error| error.error_code()))
        } else {
            let wanted = OffsetForLeaderEpochRequestPartition {
                partition: partition.partition,
                current_leader_epoch: self.epoch,
                leader_epoch: epoch,
            };
            let item = (self.topic.clone(), wanted);
            broker.share.log_ends.epochs.send(client, &broker.config, self.node, item).await
        };
        result.ok_or(ErrorCode::NetworkException)?.map(|end| end.max(0))
    }
}

fn offset_or_error(offset: Offset, error_code: i16) -> Result<Offset, ErrorCode> {
    match ErrorCode::from_code(error_code) {
        Some(ErrorCode::None) => Ok(offset),
        error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
    }
}

impl BatchedRequest for ListOffsetsRequest {
    /// The topic, the partition and the isolation level.
    type Item = (Str, ListOffsetsRequestPartition, i8);
    type ItemResult = Result<Offset, ErrorCode>;
    type Key = (Str, i32);

    fn key((topic, partition, _): &Self::Item) -> Self::Key {
        (topic.clone(), partition.partition_index)
    }

    fn with_items(items: Vec<Self::Item>) -> Self {
        let isolation_level = items.first().map_or(0, |(.., level)| *level);
        let topics = by_topic(items.into_iter().map(|(topic, partition, _)| (topic, partition)));
        let topics =
            topics.map(|(name, partitions)| ListOffsetsRequestTopic { name, partitions }).collect();
        Self { replica_id: CONSUMER, isolation_level, topics, ..Self::default() }
    }

    fn results(response: ListOffsetsResponse) -> Result<ItemResults<Self>, String> {
        let mut results = Vec::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let result = offset_or_error(partition.offset, partition.error_code);
                results.push(((topic.name.clone(), partition.partition_index), result));
            }
        }
        Ok(results)
    }
}

impl BatchedRequest for OffsetForLeaderEpochRequest {
    type Item = (Str, OffsetForLeaderEpochRequestPartition);
    type ItemResult = Result<Offset, ErrorCode>;
    type Key = (Str, i32);

    fn key((topic, wanted): &Self::Item) -> Self::Key {
        (topic.clone(), wanted.partition)
    }

    fn with_items(items: Vec<Self::Item>) -> Self {
        let topic = |(topic, partitions)| OffsetForLeaderEpochRequestTopic { topic, partitions };
        Self { replica_id: CONSUMER, topics: by_topic(items).map(topic).collect() }
    }

    fn results(response: OffsetForLeaderEpochResponse) -> Result<ItemResults<Self>, String> {
        let results = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                ((topic.topic.clone(), it.partition), offset_or_error(it.end_offset, it.error_code))
            })
        });
        Ok(results.collect())
    }
}
