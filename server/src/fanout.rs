//! Splits requests into calls to several shards, and routes calls to coordinators.

use millrace_base::Few;
use millrace_base::typed_call::TypedCall;
use millrace_coordinators::group::call::GroupError;
use millrace_coordinators::group::{GroupCall, partition_for};
use millrace_coordinators::share::state::ShareKey;
use millrace_coordinators::transaction::{TransactionCall, TransactionError};
use millrace_engine::rpc::{PendingReply, ShardClient};
use millrace_engine::shard::call::{Call, CoordinatorError};
use millrace_formats::types::{ShardId, TopicId, TopicPartition};
use millrace_metadata::controller::offsets_topic::OffsetsTopic;
use millrace_metadata::controller::topic_name::{SHARE_GROUP_STATE, TRANSACTION_STATE};

use crate::error_mapping::ToErrorCode;
use crate::protocol::ErrorCode;

/// The shard that hosts the controller.
pub const CONTROLLER_SHARD: ShardId = 0;

/// One call to each shard that owns some of the requested partitions.
pub enum Scatter<C> {
    /// The number of items, and the call to the one shard that owns them all.
    One(usize, PendingReply<C>),
    /// Each call, with the indexes of its items.
    Several(Vec<(Few<usize>, PendingReply<C>)>),
}

impl<C: TypedCall<Call>> Scatter<C> {
    /// Groups `items` by the shards that own their partitions, and sends one call to each of these shards. All calls
    /// have been sent when this returns.
    pub fn begin<T, L: From<Few<T>>>(
        client: &ShardClient,
        items: impl IntoIterator<Item = (TopicPartition, T)>,
        call: impl Fn(L) -> C,
    ) -> Self {
        let mut by_shard = Vec::new();
        let mut positions = vec![None; client.shards().into()];
        for (index, (partition, item)) in items.into_iter().enumerate() {
            let owner = client.owner(partition);
            let position = *positions[usize::from(owner)].get_or_insert_with(|| {
                by_shard.push((owner, Few::None, Few::None));
                by_shard.len() - 1
            });
            let (_, indexes, shard_items) = &mut by_shard[position];
            indexes.push(index);
            shard_items.push(item);
        }
        let (indexes, calls): (Vec<_>, _) = by_shard
            .into_iter()
            .map(|(shard, indexes, items)| (indexes, (shard, call(items.into()))))
            .unzip();
        Self::Several(indexes.into_iter().zip(client.call_all(calls)).collect())
    }

    /// Like [`Scatter::begin`], for a list that can become the call as it is if one shard owns all its partitions.
    pub fn begin_list<T>(
        client: &ShardClient,
        items: Few<T>,
        partition: impl Fn(&T) -> TopicPartition,
        call: impl Fn(Few<T>) -> C,
    ) -> Self {
        let mut owners = items.iter().map(|item| client.owner(partition(item)));
        match owners.next().filter(|first| owners.all(|owner| owner == *first)) {
            Some(owner) => Self::One(items.len(), client.call(owner, call(items))),
            None => {
                Self::begin(client, items.into_iter().map(|item| (partition(&item), item)), call)
            }
        }
    }

    /// Like [`Scatter::begin`], with a call of its own for each item.
    pub fn begin_each(client: &ShardClient, calls: Vec<(TopicPartition, C)>) -> Self {
        let send = |(index, (partition, call))| {
            (Few::One(index), client.call(client.owner(partition), call))
        };
        Self::Several(calls.into_iter().enumerate().map(send).collect())
    }

    /// Waits for all replies and returns their results in the order of the items.
    pub async fn gather<R>(self) -> Vec<R>
    where
        C: TypedCall<Call, Reply = Vec<R>>,
    {
        self.gather_with(Few::from).await.into()
    }

    /// Like [`Scatter::gather`], for replies from which `take_results` extracts the results.
    pub async fn gather_with<R>(self, mut take_results: impl FnMut(C::Reply) -> Few<R>) -> Few<R> {
        let mut checked_results = |reply, count| {
            let results = take_results(reply);
            assert_eq!(results.len(), count, "a reply has one result per item");
            results
        };
        let calls = match self {
            Self::One(count, pending) => return checked_results(pending.await, count),
            Self::Several(calls) => calls,
        };
        let mut results: Vec<Option<R>> = Vec::new();
        results.resize_with(calls.iter().map(|(indexes, _)| indexes.len()).sum(), || None);
        for (indexes, pending) in calls {
            let shard_results = checked_results(pending.await, indexes.len());
            for (index, result) in indexes.into_iter().zip(shard_results) {
                results[index] = Some(result);
            }
        }
        Few::from(results).map(|result| result.expect("each item is in one call"))
    }
}

/// Calls the coordinator of a group.
///
/// # Errors
/// [`CoordinatorError`] if the coordinator is not available, or `__consumer_offsets` does not exist yet.
pub async fn call_group<C: TypedCall<GroupCall>>(
    client: &ShardClient,
    group_id: &str,
    call: C,
) -> Result<C::Reply, CoordinatorError> {
    let partition = group_partition(client, group_id).ok_or(CoordinatorError::NotCoordinator)?;
    client.call_group(partition, call).await
}

/// The log of a group's coordinator, if `__consumer_offsets` exists.
#[must_use]
pub fn group_partition(client: &ShardClient, group_id: &str) -> Option<TopicPartition> {
    let (topic_id, partitions) = offsets_topic(client)?;
    Some(TopicPartition { topic_id, partition: partition_for(group_id, partitions) })
}

/// Like [`call_group`], for calls that can fail, and with all errors as error codes.
///
/// # Errors
/// The error code for the [`CoordinatorError`] or [`GroupError`].
pub async fn try_call_group<C, T>(
    client: &ShardClient,
    group_id: &str,
    call: C,
) -> Result<T, ErrorCode>
where
    C: TypedCall<GroupCall, Reply = Result<T, GroupError>>,
{
    let reply = call_group(client, group_id, call).await;
    reply.map_err(|error| error.error_code())?.map_err(|error| error.error_code())
}

/// Calls all group coordinators of this broker. Returns no replies if `__consumer_offsets` does not exist yet.
pub async fn call_all_groups<C: TypedCall<GroupCall> + Clone>(
    client: &ShardClient,
    call: &C,
) -> Vec<Result<C::Reply, CoordinatorError>> {
    let Some((topic_id, partitions)) = offsets_topic(client) else { return Vec::new() };
    let calls: Vec<_> = (0..partitions)
        .map(|partition| client.call_group(TopicPartition { topic_id, partition }, call.clone()))
        .collect();
    let mut replies = Vec::with_capacity(calls.len());
    for call in calls {
        replies.push(call.await);
    }
    replies
}

/// The partition of `__consumer_offsets` that stores a group, if the topic exists.
#[must_use]
pub fn coordinator_partition(client: &ShardClient, group_id: &str) -> Option<i32> {
    group_partition(client, group_id).map(|log| log.partition)
}

/// The partition of `__transaction_state` that stores a transactional id, if the topic exists. Its leader is the coordinator.
#[must_use]
pub fn transaction_partition(client: &ShardClient, id: &str) -> Option<TopicPartition> {
    partition_of_key(client, TRANSACTION_STATE, id)
}

/// The partition of `__share_group_state` that stores a share partition, if the topic exists. Its leader is the coordinator.
#[must_use]
pub fn share_state_partition(client: &ShardClient, key: &ShareKey) -> Option<TopicPartition> {
    partition_of_key(client, SHARE_GROUP_STATE, &key.to_string())
}

/// Kafka spreads the keys of all coordinators like groups.
fn partition_of_key(client: &ShardClient, topic: &str, key: &str) -> Option<TopicPartition> {
    let image = client.image();
    let topic = image.topics.by_name(topic)?;
    let partition = partition_for(key, i32::try_from(topic.partitions.len()).ok()?);
    Some(TopicPartition { topic_id: topic.id, partition })
}

/// Calls the coordinator of a transactional id.
///
/// # Errors
/// If the id is empty, or its coordinator is not available on this broker.
pub async fn call_transaction<C: TypedCall<TransactionCall>>(
    client: &ShardClient,
    id: &str,
    call: C,
) -> Result<C::Reply, ErrorCode> {
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let partition = transaction_partition(client, id).ok_or(ErrorCode::NotCoordinator)?;
    client.call_transaction(partition, call).await.map_err(|error| error.error_code())
}

/// Like [`call_transaction`], with the refusals of the coordinator as error codes too.
///
/// # Errors
/// The error code for the [`CoordinatorError`] or [`TransactionError`].
pub async fn try_call_transaction<C, T>(
    client: &ShardClient,
    id: &str,
    call: C,
) -> Result<T, ErrorCode>
where
    C: TypedCall<TransactionCall, Reply = Result<T, TransactionError>>,
{
    call_transaction(client, id, call).await?.map_err(|error| error.error_code())
}

fn offsets_topic(client: &ShardClient) -> Option<(TopicId, i32)> {
    OffsetsTopic::of(&client.image()).map(|topic| (topic.id, topic.partitions_in_use()))
}
