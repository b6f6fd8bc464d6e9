//! Simulated consumer groups that commit and fetch offsets.

use std::rc::Rc;

use millrace_base::typed_call::TypedCall;
use millrace_coordinators::group::call::{
    GroupCall, OffsetCommitCall, OffsetCommitPartition, OffsetCommitTopic, OffsetFetchCall,
    OffsetFetchTopic,
};
use millrace_coordinators::group::partition_for;
use millrace_engine::shard::call::CoordinatorError;
use millrace_formats::types::{Offset, TopicId, TopicPartition};

use super::admin::offsets_topic;
use super::context::{SimClient, SimContext, sleep};
use super::model::PartitionKey;

/// Calls the coordinator of a group, and retries while it is loading. Returns none if the broker stops or a disk fault
/// prevents a reply.
async fn call_coordinator<C: TypedCall<GroupCall> + Clone>(
    context: &Rc<SimContext>,
    client: &SimClient,
    group: &str,
    call: &C,
) -> Option<Result<C::Reply, CoordinatorError>> {
    let index = offsets_topic(context)?;
    let (id, partitions) = {
        let model = context.model.borrow();
        let topic = model.topic(index);
        (topic.id?, topic.partitions)
    };
    let partition = partition_for(group, partitions);
    let at = TopicPartition { topic_id: id, partition };
    for _ in 0..2_000 {
        let pending = context.start_call("a call to a group coordinator");
        let reply = client.call_group(at, call.clone()).await;
        drop(pending);
        match reply {
            _ if client.is_stopping() => return None,
            // The partition is being opened or replayed. Kafka's clients retry too.
            Err(CoordinatorError::LoadInProgress | CoordinatorError::NotCoordinator) => {
                sleep(client, 5_000_000).await;
            }
            Err(CoordinatorError::Storage) if context.is_affected_by_disk_fault(client, at) => {
                return None;
            }
            result => return Some(result),
        }
        if client.is_stopping() || context.is_affected_by_disk_fault(client, at) {
            return None;
        }
    }
    context.fail(format!("the coordinator of {group} does not finish loading"));
    None
}

/// Runs one consumer group until the broker stops.
pub async fn run_consumer_group(context: Rc<SimContext>, client: SimClient, group: String) {
    while !client.is_stopping() {
        if let Some(key) = context.random_partition() {
            let offset = i64::try_from(context.rng.below(1 << 50)).unwrap_or_default();
            commit_offset(&context, &client, &group, key, offset).await;
            if context.rng.chance_percent(30) && context.is_live(key) {
                check_committed_offset(&context, &client, &group, key, false).await;
            }
        }
        sleep(&client, context.rng.log_uniform(20_000_000)).await;
    }
}

fn topic_identity(context: &Rc<SimContext>, key: PartitionKey) -> Option<(String, TopicId)> {
    let model = context.model.borrow();
    let topic = model.topic(key.topic);
    Some((topic.name.clone(), topic.id?))
}

/// Commits an offset. Returns whether it was acknowledged.
pub async fn commit_offset(
    context: &Rc<SimContext>,
    client: &SimClient,
    group: &str,
    key: PartitionKey,
    offset: Offset,
) -> bool {
    let Some((name, topic_id)) = topic_identity(context, key) else { return false };
    context.model.borrow_mut().committed_offsets.record_request(group, key, offset);
    let partition = OffsetCommitPartition {
        partition: key.partition,
        offset,
        leader_epoch: -1,
        metadata: Some(format!("at {offset}")),
    };
    let call = OffsetCommitCall {
        group_id: group.to_owned(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        supports_member_epoch: true,
        retention_ms: None,
        topics: vec![OffsetCommitTopic { name, topic_id, partitions: vec![partition] }],
    };
    let reply = call_coordinator(context, client, group, &call).await;
    match reply {
        Some(Ok(Ok(results))) => {
            let result = results.first().and_then(|topic| topic.partitions.first());
            if !matches!(result, Some((_, Ok(())))) {
                context.fail(format!("the commit of group {group} failed: {results:?}"));
                return false;
            }
            context.trace(|| format!("  {group} committed {offset} of {key:?}"));
            context.model.borrow_mut().committed_offsets.record_ack(group, key, offset);
            true
        }
        Some(other) => {
            context.fail(format!("the commit of group {group} failed: {other:?}"));
            false
        }
        None => false,
    }
}

/// Fetches an offset and compares it with the model.
pub async fn check_committed_offset(
    context: &Rc<SimContext>,
    client: &SimClient,
    group: &str,
    key: PartitionKey,
    is_after_crash: bool,
) {
    let Some((name, topic_id)) = topic_identity(context, key) else { return };
    let topic = OffsetFetchTopic { name, topic_id, partitions: vec![key.partition] };
    let call = OffsetFetchCall {
        group_id: group.to_owned(),
        topics: Some(vec![topic]),
        require_stable: true,
        member: None,
    };
    match call_coordinator(context, client, group, &call).await {
        Some(Ok(Ok(topics))) => {
            let found = topics.first().and_then(|topic| topic.partitions.first());
            let Some(found) = found else {
                return context
                    .fail(format!("group {group}: the reply to an offset fetch is empty"));
            };
            if found.offset >= 0 && found.metadata != format!("at {}", found.offset) {
                context
                    .fail(format!("group {group}: {found:?} has the metadata of another commit"));
            }
            if context.is_live(key) {
                let mut model = context.model.borrow_mut();
                let result =
                    model.committed_offsets.check_fetched(group, key, found.offset, is_after_crash);
                drop(model);
                context.check(result);
            }
        }
        Some(other) => context.fail(format!("group {group}: the offset fetch failed: {other:?}")),
        None => {}
    }
}
