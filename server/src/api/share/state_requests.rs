//! What the five APIs of share coordinators have in common: a request names one group, and has an operation for each of some partitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_coordinators::share::coordinator::record::GROUP_ID_BYTES_MAX;
use millrace_coordinators::share::coordinator::{
    StateCall, StateError, StateOperation, StateReply,
};
use millrace_coordinators::share::state::{DeliveryState, ShareKey, StateBatch};
use millrace_engine::shard::call::CallShare;
use millrace_formats::types::{TopicId, TopicPartition};
use millrace_io::join_all::join_all;

use crate::api::api_error::ApiError;
use crate::api::authorization::{Operation, Resource};
use crate::api::grouping::by_topic;
use crate::api::{Broker, RequestContext};
use crate::cluster::request_queue::{BatchedRequest, ItemResults};
use crate::error_mapping::ToErrorCode;
use crate::fanout::share_state_partition;
use crate::limits::QUEUED_REQUEST_ITEMS_MAX;
use crate::protocol::ErrorCode;
use crate::protocol::messages as m;
use crate::protocol::messages::read_share_group_state::ReadShareGroupStateResponseStateBatch as WireBatch;

/// The meaning of an API.
pub(in crate::api) trait StateRequest: StateLayout {
    /// What a partition of a request asks for.
    fn operation(partition: &Self::Partition) -> Result<StateOperation, StateError>;

    /// The fields of a successful result, other than the partition.
    fn result(_reply: StateReply) -> Self::ItemResult {
        Default::default()
    }
}

/// Access to the fields that the messages of all these APIs have.
pub(in crate::api) trait StateLayout: BatchedRequest<ItemResult: Default> {
    type Partition;

    fn item(key: &ShareKey, partition: &Self::Partition) -> Self::Item;

    fn group_id(&self) -> &str;

    fn topics(&self) -> impl Iterator<Item = (TopicId, &[Self::Partition])>;

    fn index(partition: &Self::Partition) -> i32;

    fn error_code(result: &Self::ItemResult) -> i16;

    /// The response with these results, which are in the order of the request. Topics without results are left out.
    fn response(&self, results: Vec<Result<Self::ItemResult, ApiError>>) -> Self::Response;
}

macro_rules! state_layouts {
    ($($module:ident: $request:ident $topic:ident $partition:ident => $response:ident $results:ident $result:ident;)*) => {$(
        impl BatchedRequest for m::$request {
            type Item = (ShareKey, m::$module::$partition);
            type ItemResult = m::$module::$result;
            type Key = TopicPartition;

            fn key((key, _): &Self::Item) -> TopicPartition {
                key.partition
            }

            fn can_join(items: &[Self::Item], (key, _): &Self::Item) -> bool {
                items.first().is_none_or(|(first, _)| first.group == key.group)
            }

            fn with_items(mut items: Vec<Self::Item>) -> Self {
                let group_id = items.first().map_or("", |(key, _)| &*key.group).into();
                items.sort_unstable_by_key(Self::key);
                let topics = by_topic(items.into_iter().map(|(key, it)| (key.partition.topic_id, it)));
                let topics = topics.map(|(topic_id, partitions)| m::$module::$topic { topic_id, partitions });
                Self { group_id, topics: topics.collect() }
            }

            fn results(response: Self::Response) -> Result<ItemResults<Self>, String> {
                let results = response.results.into_iter().flat_map(|m::$module::$results { topic_id, partitions }| {
                    partitions.into_iter().map(move |it| (TopicPartition { topic_id, partition: it.partition }, it))
                });
                Ok(results.collect())
            }
        }

        impl StateLayout for m::$request {
            type Partition = m::$module::$partition;

            fn item(key: &ShareKey, partition: &Self::Partition) -> Self::Item {
                (key.clone(), partition.clone())
            }

            fn group_id(&self) -> &str {
                &self.group_id
            }

            fn topics(&self) -> impl Iterator<Item = (TopicId, &[Self::Partition])> {
                self.topics.iter().map(|topic| (topic.topic_id, &topic.partitions[..]))
            }

            fn index(partition: &Self::Partition) -> i32 {
                partition.partition
            }

            fn error_code(result: &Self::ItemResult) -> i16 {
                result.error_code
            }

            fn response(&self, results: Vec<Result<Self::ItemResult, ApiError>>) -> Self::Response {
                let mut results = results.into_iter();
                let topics = self.topics.iter().map(|topic| {
                    let partitions = topic.partitions.iter().zip(&mut results).map(|(asked, result)| {
                        let error = result.as_ref().err().cloned().unwrap_or_default();
                        let mut it = result.unwrap_or_default();
                        (it.partition, it.error_code, it.error_message) = (asked.partition, error.code, error.message);
                        it
                    });
                    m::$module::$results { topic_id: topic.topic_id, partitions: partitions.collect() }
                });
                m::$response { results: topics.filter(|topic| !topic.partitions.is_empty()).collect() }
            }
        }
    )*};
}

state_layouts! {
    initialize_share_group_state:
        InitializeShareGroupStateRequest InitializeShareGroupStateRequestTopic InitializeShareGroupStateRequestPartition
        => InitializeShareGroupStateResponse InitializeShareGroupStateResponseTopic InitializeShareGroupStateResponsePartition;
    read_share_group_state:
        ReadShareGroupStateRequest ReadShareGroupStateRequestTopic ReadShareGroupStateRequestPartition
        => ReadShareGroupStateResponse ReadShareGroupStateResponseTopic ReadShareGroupStateResponsePartition;
    write_share_group_state:
        WriteShareGroupStateRequest WriteShareGroupStateRequestTopic WriteShareGroupStateRequestPartition
        => WriteShareGroupStateResponse WriteShareGroupStateResponseTopic WriteShareGroupStateResponsePartition;
    delete_share_group_state:
        DeleteShareGroupStateRequest DeleteShareGroupStateRequestTopic DeleteShareGroupStateRequestPartition
        => DeleteShareGroupStateResponse DeleteShareGroupStateResponseTopic DeleteShareGroupStateResponsePartition;
    read_share_group_state_summary:
        ReadShareGroupStateSummaryRequest ReadShareGroupStateSummaryRequestTopic ReadShareGroupStateSummaryRequestPartition
        => ReadShareGroupStateSummaryResponse ReadShareGroupStateSummaryResponseTopic ReadShareGroupStateSummaryResponsePartition;
}

/// Answers a request of another broker.
pub(in crate::api) async fn handle<R: StateRequest>(
    broker: &Broker,
    context: &RequestContext,
    request: R,
) -> R::Response {
    let authorized = broker.authorize(context, Operation::ClusterAction, Resource::Cluster);
    let group = Arc::<str>::from(request.group_id());
    // Kafka answers such requests without any result.
    if authorized.is_ok() && (group.is_empty() || request.topics().any(|(_, all)| all.is_empty())) {
        return request.response(Vec::new());
    }
    let mut seen = BTreeSet::new();
    let partitions = request.topics().flat_map(|(id, all)| all.iter().map(move |it| (id, it)));
    let calls = partitions.map(|(topic_id, asked)| {
        let partition = TopicPartition { topic_id, partition: R::index(asked) };
        let (key, is_first) =
            (ShareKey { group: Arc::clone(&group), partition }, seen.insert(partition));
        async move {
            authorized?;
            // A small request could otherwise have a large state copied, or a long id hashed, any number of times.
            if !is_first || key.group.len() > GROUP_ID_BYTES_MAX {
                return Err(ApiError::from_code(ErrorCode::InvalidRequest));
            }
            let log =
                share_state_partition(&broker.client, &key).ok_or(ErrorCode::NotCoordinator)?;
            call_local::<R>(broker, log, key, asked).await
        }
    });
    let (mut calls, mut results) = (calls.peekable(), Vec::new());
    while calls.peek().is_some() {
        results.extend(join_all(calls.by_ref().take(QUEUED_REQUEST_ITEMS_MAX)).await);
    }
    request.response(results)
}

/// Calls the coordinator on this broker whose log is `log`.
pub(super) async fn call_local<R: StateRequest>(
    broker: &Broker,
    log: TopicPartition,
    key: ShareKey,
    partition: &R::Partition,
) -> Result<R::ItemResult, ApiError> {
    let refusal = |error: StateError| ApiError::with_message(error.error_code(), error.to_string());
    let call = StateCall { key, operation: R::operation(partition).map_err(refusal)? };
    let reply =
        broker.client.call(broker.client.owner(log), CallShare { partition: log, call }).await;
    reply.map_err(|error| error.error_code())?.map(R::result).map_err(refusal)
}

pub(in crate::api) fn to_wire(batches: &[StateBatch]) -> Vec<WireBatch> {
    let convert = |batch: &StateBatch| WireBatch {
        first_offset: batch.first,
        last_offset: batch.last,
        delivery_state: batch.state as i8,
        delivery_count: batch.delivery_count,
    };
    batches.iter().map(convert).collect()
}

/// None if a batch has an unknown state.
pub(in crate::api) fn from_wire(batches: &[WireBatch]) -> Option<Vec<StateBatch>> {
    let convert = |it: &WireBatch| {
        let (state, delivery_count) =
            (DeliveryState::from_code(it.delivery_state)?, it.delivery_count);
        Some(StateBatch { first: it.first_offset, last: it.last_offset, state, delivery_count })
    };
    batches.iter().map(convert).collect()
}
