//! Asks the leaders of partitions, on any broker, for their end offsets.

use std::collections::BTreeMap;

use millrace_engine::codec::Str;
use millrace_engine::io::Env;
use millrace_engine::shard::call::{Isolation, ListOffsets, OffsetQuery, OffsetSpec};
use millrace_engine::types::{Nanos, Offset, TopicPartition};

use super::concurrent::{Results, for_each};
use crate::api::Broker;
use crate::api::list_offsets::{CONSUMER, LATEST};
use crate::cluster::request_queue::{BatchedRequest, ItemResults, RequestQueues};
use crate::error_mapping::ToErrorCode;
use crate::protocol::ErrorCode;
use crate::protocol::messages::list_offsets::{
    ListOffsetsRequestPartition, ListOffsetsRequestTopic,
};
use crate::protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

/// How long a request waits for leaders that are new or do not answer.
pub(in crate::api) const WAIT_MS: u64 = 2_000;
const RETRY_BACKOFF_MS: u64 = 25;

/// What a shard sends to other brokers. A request has one isolation level, so each level has its own queues.
#[derive(Default)]
pub(in crate::api) struct LogEndRequests {
    uncommitted: RequestQueues<ListOffsetsRequest>,
    committed: RequestQueues<ListOffsetsRequest>,
}

/// Finds the high watermarks, or the last stable offsets for [`Isolation::Committed`]. Retries failures until the deadline.
pub(in crate::api) async fn find<E: Env>(
    broker: &Broker<E>,
    mut partitions: Vec<TopicPartition>,
    isolation: Isolation,
    deadline: Nanos,
) -> Results<TopicPartition, Offset> {
    let (env, mut ends) = (broker.client.env(), Results::<TopicPartition, Offset>::new());
    loop {
        let ask = async |id: &TopicPartition| ask_leader(broker, *id, isolation).await;
        ends.extend(for_each(env, deadline, partitions.iter().copied(), ask).await);
        partitions.retain(|id| ends[id].is_err());
        let retry_at = env.now().plus_ms(RETRY_BACKOFF_MS);
        if partitions.is_empty() || retry_at.plus_ms(RETRY_BACKOFF_MS) >= deadline {
            return ends;
        }
        env.sleep_until(retry_at).await;
    }
}

async fn ask_leader<E: Env>(
    broker: &Broker<E>,
    id: TopicPartition,
    isolation: Isolation,
) -> Result<Offset, ErrorCode> {
    let (image, client) = (broker.image(), &broker.client);
    let known = image.topics.by_id(id.topic_id).zip(image.topics.partition(id));
    let (topic, partition) = known.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let (leader, leader_epoch) = (partition.leader, partition.leader_epoch);
    if leader < 0 {
        return Err(ErrorCode::LeaderNotAvailable);
    }
    if leader == broker.node_id() {
        let query =
            OffsetQuery { partition: id, spec: OffsetSpec::Latest, leader_epoch, isolation };
        let result = client.call(client.owner(id), ListOffsets(vec![query])).await.pop();
        let result = result.ok_or(ErrorCode::UnknownServerError)?;
        return result.map(|found| found.offset).map_err(|error| error.error_code());
    }
    let (all, is_committed) = (&broker.share.log_ends, isolation == Isolation::Committed);
    let queues = if is_committed { &all.committed } else { &all.uncommitted };
    let wanted = ListOffsetsRequestPartition {
        partition_index: id.partition,
        current_leader_epoch: leader_epoch,
        timestamp: LATEST,
    };
    let item = (Str::from(&*topic.name), wanted, i8::from(is_committed));
    queues.send(client, &broker.config, leader, item).await.ok_or(ErrorCode::NetworkException)?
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
        let mut topics = BTreeMap::<Str, Vec<_>>::new();
        for (topic, partition, _) in items {
            topics.entry(topic).or_default().push(partition);
        }
        let topic = |(name, partitions)| ListOffsetsRequestTopic { name, partitions };
        let topics = topics.into_iter().map(topic).collect();
        Self { replica_id: CONSUMER, isolation_level, topics, ..Self::default() }
    }

    fn results(response: ListOffsetsResponse) -> Result<ItemResults<Self>, String> {
        let mut results = Vec::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let result = match ErrorCode::from_code(partition.error_code) {
                    Some(ErrorCode::None) => Ok(partition.offset),
                    error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
                };
                results.push(((topic.name.clone(), partition.partition_index), result));
            }
        }
        Ok(results)
    }
}
