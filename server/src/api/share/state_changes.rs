//! Initializes and deletes state in the share coordinators, as a group coordinator has decided, and reports back to it.

use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::group::share::call::{
    Lease, SharePartitionsCall, ShareReportCall, StateChange,
};
use millrace_engine::group::{GroupCall, GroupError};
use millrace_engine::io::Env;
use millrace_engine::share::state::{ShareKey, UNSET_START};
use millrace_engine::typed_call::TypedCall;
use millrace_engine::types::{Offset, TopicId, TopicPartition};

use super::concurrent::{Results, detached, for_each};
use super::state_store;
use crate::api::api_error::ApiError;
use crate::api::{Broker, epoch_groups};
use crate::error_mapping::ToErrorCode;
use crate::fanout;
use crate::protocol::ErrorCode;

/// The results of the parts of a [`StateChange`].
#[derive(Debug, Default)]
pub(in crate::api) struct ChangeResults {
    pub(in crate::api) deleted: Results<TopicId, ()>,
    pub(in crate::api) initialized: Results<TopicPartition, ()>,
}

/// Asks the coordinator of a group for a change, and executes it.
pub(in crate::api) async fn request<E: Env, C>(
    broker: &Rc<Broker<E>>,
    group_id: &str,
    call: C,
) -> Result<ChangeResults, ApiError>
where
    C: TypedCall<GroupCall, Reply = Result<Option<StateChange>, GroupError>> + 'static,
{
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let (env, broker, group) = (broker.client.env(), Rc::clone(broker), Arc::<str>::from(group_id));
    let task = async move {
        match epoch_groups::call(&broker, &group, call).await? {
            Some(change) => execute(&broker, &group, change).await,
            None => Ok(ChangeResults::default()),
        }
    };
    detached(env, task).await
}

/// Fails if the group coordinator has not stored the results. It hands out the unfinished parts again.
pub(in crate::api) async fn execute<E: Env>(
    broker: &Broker<E>,
    group: &Arc<str>,
    change: StateChange,
) -> Result<ChangeResults, ApiError> {
    let (env, lease, starts) = (broker.client.env(), change.lease, change.initialize);
    let key = |id: &TopicPartition| ShareKey { group: Arc::clone(group), partition: *id };
    let delete = async |id: &TopicPartition| state_store::delete(broker, &key(id)).await;
    let mut deleted = Results::<TopicId, ()>::new();
    for (id, result) in for_each(env, lease.deadline, change.delete, delete).await {
        let of_topic = deleted.entry(id.topic_id).or_insert(Ok(()));
        *of_topic = of_topic.and(result);
    }
    let store = async |id: &TopicPartition| match deleted.get(&id.topic_id) {
        Some(Err(error)) => Err(*error),
        _ if lease.is_reset => reset(broker, &key(id), lease, starts[id]).await,
        _ => initialize(broker, &key(id), lease, starts[id]).await,
    };
    let initialized = for_each(env, lease.deadline, starts.keys().copied(), store).await;
    if let Some(error) = deleted.values().chain(initialized.values()).find_map(|it| it.err()) {
        tracing::warn!(
            group = &**group,
            error = error.name(),
            "cannot change the offsets of a share group (check that __share_group_state exists and is online)"
        );
    }
    let report = ShareReportCall {
        group_id: group.to_string(),
        lease,
        deleted: successes(&deleted),
        initialized: successes(&initialized),
    };
    epoch_groups::call(broker, group, report).await?;
    Ok(ChangeResults { deleted, initialized })
}

fn successes<K: Copy>(results: &Results<K, ()>) -> Vec<K> {
    results.iter().filter(|(_, result)| result.is_ok()).map(|(key, _)| *key).collect()
}

/// Creates the state of a partition, and keeps any progress that it has.
async fn initialize<E: Env>(
    broker: &Broker<E>,
    key: &ShareKey,
    lease: Lease,
    start: Offset,
) -> Result<(), ErrorCode> {
    let stored = state_store::summary(broker, key).await?;
    let has_progress =
        ![UNSET_START, start].contains(&stored.start_offset) || stored.delivery_complete_count > 0;
    if has_progress || stored.state_epoch >= lease.state_epoch {
        return Ok(());
    }
    // The unused state of an earlier attempt is written again, because the new epoch fences attempts that are still on their way.
    state_store::initialize(broker, key, lease.state_epoch, start).await
}

/// Replaces the state of a partition.
async fn reset<E: Env>(
    broker: &Broker<E>,
    key: &ShareKey,
    lease: Lease,
    start: Offset,
) -> Result<(), ErrorCode> {
    let mut epoch = lease.state_epoch;
    let stored = state_store::summary(broker, key).await?;
    if stored.state_epoch >= epoch {
        // State from a backup can be newer than its group. The other cause is a new group coordinator, and then this call fails.
        let call = SharePartitionsCall { group_id: key.group.to_string() };
        fanout::call_group(&broker.client, &key.group, call).await.map_err(|it| it.error_code())?;
        epoch = stored.state_epoch.saturating_add(1);
    }
    state_store::initialize(broker, key, epoch, start).await
}
