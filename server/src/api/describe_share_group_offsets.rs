//! DescribeShareGroupOffsets, versions 0 and 1.
//!
//! Returns the start offsets of share groups, and from version 1 their lag (KIP-1226). As in Kafka, a missing group, topic or partition is
//! no error, but has no offsets. Unlike in Kafka, a partition has an error if its share coordinator does not answer, deleted records
//! are no lag, and partitions that were added while the group was empty have a lag.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use millrace_coordinators::group::share::call::{
    SharePartitionsCall, SharePendingStartsCall, StartOffsets,
};
use millrace_coordinators::share::state::{ShareKey, StateSummary, UNSET_START};
use millrace_engine::shard::call::Isolation;
use millrace_formats::types::{Offset, TopicId, TopicPartition};

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::epoch_groups::SHARE;
use super::share::concurrent::for_each;
use super::share::{log_ends, state_store};
use super::{Broker, RequestContext};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup as RequestGroup,
    DescribeShareGroupOffsetsResponseGroup as ResponseGroup,
    DescribeShareGroupOffsetsResponsePartition as ResponsePartition,
    DescribeShareGroupOffsetsResponseTopic as ResponseTopic,
};
use crate::protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};

/// How long a request waits for share coordinators.
const WAIT_MS: u64 = 15_000;

/// For each group, where it will start in the partitions that have no state yet.
type PendingStarts = BTreeMap<String, StartOffsets>;

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    mut request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    // All offsets of a group are listed once, so that a small request cannot cause a huge response.
    let mut seen = BTreeSet::new();
    request.groups.retain(|group| group.topics.is_some() || seen.insert(group.group_id.clone()));
    let mut groups = Vec::with_capacity(request.groups.len());
    let mut pending = PendingStarts::new();
    for group in request.groups {
        let (topics, error) = match list_topics(broker, context, &group, &mut pending).await {
            Ok(topics) => (topics, ApiError::NONE),
            Err(error) => (Vec::new(), error),
        };
        let ApiError { code: error_code, message: error_message } = error;
        groups.push(ResponseGroup { group_id: group.group_id, topics, error_code, error_message });
    }
    set_offsets(broker, &mut groups, &pending, context.version() >= 1).await;
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

/// The topics of a group's response, without offsets. Only those that exist and that the client may describe have an id.
async fn list_topics(
    broker: &Broker,
    context: &RequestContext,
    group: &RequestGroup,
    pending: &mut PendingStarts,
) -> Result<Vec<ResponseTopic>, ApiError> {
    SHARE.check_enabled(broker)?;
    broker.authorize(context, Operation::Describe, Resource::Group(&group.group_id))?;
    let group_id = group.group_id.as_str();
    if !pending.contains_key(group_id) {
        let call = SharePendingStartsCall { group_id: group_id.to_owned() };
        // Brokers other than the coordinator also answer for named partitions, from the stored state alone.
        let starts = fanout::call_group(&broker.client, group_id, call).await.unwrap_or_default();
        pending.insert(group_id.to_owned(), starts);
    }
    let image = broker.image();
    if let Some(requested) = &group.topics {
        let topics = requested.iter().map(|topic| {
            let name = &topic.topic_name;
            let access = broker.authorize(context, Operation::Describe, Resource::Topic(name));
            let topic_id = access.ok().and(image.topics.id_of(name)).unwrap_or(TopicId::ZERO);
            let partitions = topic.partitions.iter().map(|it| without_offset(*it, access.err()));
            ResponseTopic { topic_name: name.clone(), topic_id, partitions: partitions.collect() }
        });
        return Ok(topics.collect());
    }
    let call = SharePartitionsCall { group_id: group.group_id.to_string() };
    let all = fanout::call_group(&broker.client, &group.group_id, call).await;
    let mut all = all.map_err(|error| error.error_code())?;
    for id in pending[group_id].keys() {
        all.entry(id.topic_id).or_default().insert(id.partition);
    }
    let topics = all.into_iter().filter_map(|(topic_id, indexes)| {
        let name = &*image.topics.by_id(topic_id)?.name;
        let partitions = indexes.into_iter().map(|index| without_offset(index, None)).collect();
        let is_visible = broker.is_authorized(context, Operation::Describe, Resource::Topic(name));
        is_visible.then(|| ResponseTopic { topic_name: name.into(), topic_id, partitions })
    });
    Ok(topics.collect())
}

fn without_offset(partition_index: i32, error: Option<ErrorCode>) -> ResponsePartition {
    let error = error.map_or(ApiError::NONE, ApiError::from);
    ResponsePartition {
        partition_index,
        start_offset: UNSET_START,
        error_code: error.code,
        error_message: error.message,
        ..ResponsePartition::default()
    }
}

/// Fills in the partitions that exist. All groups share one look at each log.
async fn set_offsets(
    broker: &Broker,
    groups: &mut [ResponseGroup],
    pending: &PendingStarts,
    includes_lag: bool,
) {
    let (env, image, mut wanted) = (broker.client.env(), broker.image(), Vec::new());
    for group in groups.iter_mut().filter(|group| !group.group_id.is_empty()) {
        let group_id = Arc::<str>::from(group.group_id.as_str());
        for ResponseTopic { topic_id, partitions, .. } in &mut group.topics {
            for response in partitions {
                let id =
                    TopicPartition { topic_id: *topic_id, partition: response.partition_index };
                if image.topics.partition(id).is_some() {
                    wanted
                        .push((ShareKey { group: Arc::clone(&group_id), partition: id }, response));
                }
            }
        }
    }
    let keys = wanted.iter().map(|(key, _)| key.clone());
    let read = async |key: &ShareKey| {
        let mut summary = state_store::summary(broker, key).await?;
        let start = pending.get(&*key.group).and_then(|starts| starts.get(&key.partition));
        if let Some(&start) = start.filter(|_| summary.start_offset == UNSET_START) {
            (summary.start_offset, summary.delivery_complete_count) = (start, 0);
        }
        Ok(summary)
    };
    let summaries = for_each(env, env.now().plus_ms(WAIT_MS), keys, read).await;
    let has_lag =
        |it: StateSummary| includes_lag && it.start_offset >= 0 && it.delivery_complete_count >= 0;
    let with_lag = summaries.iter().filter(|(_, summary)| summary.is_ok_and(has_lag));
    let partitions = with_lag.map(|(key, _)| key.partition).collect();
    let deadline = env.now().plus_ms(log_ends::WAIT_MS);
    let ends = log_ends::find(broker, partitions, Isolation::Uncommitted, deadline).await;
    let reachable = ends.iter().filter(|(_, end)| end.is_ok()).map(|(id, _)| *id).collect();
    let starts =
        log_ends::find_starts(broker, reachable, env.now().plus_ms(log_ends::WAIT_MS)).await;
    let log_of = |id: TopicPartition| ends[&id].and_then(|end| Ok(starts[&id]?..end));
    for (key, response) in wanted {
        let partition_index = response.partition_index;
        let described = summaries[&key].and_then(|summary| {
            Ok(ResponsePartition {
                partition_index,
                start_offset: summary.start_offset,
                leader_epoch: summary.leader_epoch,
                lag: if has_lag(summary) { lag(summary, log_of(key.partition)?) } else { -1 },
                ..ResponsePartition::default()
            })
        });
        *response = described.unwrap_or_else(|error| without_offset(partition_index, Some(error)));
    }
}

/// The start offset can be beyond the end if Kafka has stored it, or after an unclean election. If it is before the log, the
/// summary does not say which finished records remain, and the result is an upper bound.
fn lag(summary: StateSummary, log: Range<Offset>) -> i64 {
    let finished = summary.start_offset.saturating_add(summary.delivery_complete_count.into());
    log.end.saturating_sub(finished.max(log.start)).max(0)
}
