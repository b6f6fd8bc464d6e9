//! Reaches the share coordinator of a share partition, on this broker or another.
//!
//! A coordinator that has moved or is loading is tried again for some seconds. Then the result is `COORDINATOR_NOT_AVAILABLE`, and the
//! operation may or may not take effect. An initialization or deletion that gets no answer fails at once: if a second copy succeeded, the
//! first could still arrive, and destroy the progress made since.

use std::cell::Cell;

use millrace_coordinators::group::partition_for;
use millrace_coordinators::share::state::{
    ShareKey, StateBatch, StateSummary, StateUpdate, StoredState,
};
use millrace_formats::types::{LeaderEpoch, Nanos, Offset};
use millrace_io::event::race;
use millrace_metadata::controller::topic_name::SHARE_GROUP_STATE;

use super::state_requests::{StateRequest, call_local, from_wire, to_wire};
use crate::api::leader::while_leader;
use crate::api::{Broker, auto_create};
use crate::cluster::request_queue::RequestQueues;
use crate::fanout::share_state_partition;
use crate::limits::{
    SHARE_STATE_BROKER_CONNECTIONS, SHARE_STATE_CONNECTIONS, SHARE_STATE_RETRY_MS,
    SHARE_STATE_TIMEOUT_MS,
};
use crate::protocol::messages as m;
use crate::protocol::messages::delete_share_group_state::DeleteShareGroupStateRequestPartition;
use crate::protocol::messages::initialize_share_group_state::InitializeShareGroupStateRequestPartition;
use crate::protocol::messages::read_share_group_state::ReadShareGroupStateRequestPartition;
use crate::protocol::messages::read_share_group_state_summary::ReadShareGroupStateSummaryRequestPartition;
use crate::protocol::messages::write_share_group_state::WriteShareGroupStateRequestPartition;
use crate::protocol::{ApiKey, ErrorCode};

/// A shard tries to create `__share_group_state` at most this often. Milliseconds.
const CREATION_INTERVAL_MS: u64 = 2_000;

/// What a shard sends to the share coordinators of other brokers.
#[derive(Default)]
pub(in crate::api) struct StateRequests {
    initializations: RequestQueues<m::InitializeShareGroupStateRequest>,
    reads: [RequestQueues<m::ReadShareGroupStateRequest>; SHARE_STATE_CONNECTIONS],
    writes: [RequestQueues<m::WriteShareGroupStateRequest>; SHARE_STATE_CONNECTIONS],
    deletions: RequestQueues<m::DeleteShareGroupStateRequest>,
    summaries: RequestQueues<m::ReadShareGroupStateSummaryRequest>,
    next_creation: Cell<Nanos>,
}

/// Creates the state, or replaces it unless it has a later state epoch.
pub(in crate::api) async fn initialize(
    broker: &Broker,
    key: &ShareKey,
    state_epoch: i32,
    start_offset: Offset,
) -> Result<(), ErrorCode> {
    let partition = key.partition.partition;
    let asked = InitializeShareGroupStateRequestPartition { partition, state_epoch, start_offset };
    call(broker, &broker.share.state.initializations, key, &asked).await.map(drop)
}

/// Returns the state, and fences earlier leaders. `INVALID_REQUEST` means that there is none.
pub(in crate::api) async fn read(
    broker: &Broker,
    key: &ShareKey,
    leader_epoch: LeaderEpoch,
) -> Result<StoredState, ErrorCode> {
    let asked =
        ReadShareGroupStateRequestPartition { partition: key.partition.partition, leader_epoch };
    let found =
        call(broker, &broker.share.state.reads[connection_of(broker, key)], key, &asked).await?;
    let is_valid = |batches: &Vec<StateBatch>| {
        batches.iter().all(StateBatch::is_range)
            && batches.is_sorted_by(|one, next| one.last < next.first)
    };
    let batches =
        from_wire(&found.state_batches).filter(is_valid).ok_or(ErrorCode::UnknownServerError)?;
    Ok(StoredState {
        state_epoch: found.state_epoch,
        start_offset: found.start_offset,
        batches,
        log_epoch: found.log_epoch,
    })
}

/// Adds to the state, and returns when that is committed.
pub(in crate::api) async fn write(
    broker: &Broker,
    key: &ShareKey,
    update: StateUpdate,
) -> Result<(), ErrorCode> {
    let asked = WriteShareGroupStateRequestPartition {
        partition: key.partition.partition,
        state_epoch: update.state_epoch,
        leader_epoch: update.leader_epoch,
        start_offset: update.start_offset,
        delivery_complete_count: update.delivery_complete_count,
        state_batches: to_wire(&update.batches),
    };
    call(broker, &broker.share.state.writes[connection_of(broker, key)], key, &asked)
        .await
        .map(drop)
}

/// Removes the state, if there is one.
pub(in crate::api) async fn delete(broker: &Broker, key: &ShareKey) -> Result<(), ErrorCode> {
    let asked = DeleteShareGroupStateRequestPartition { partition: key.partition.partition };
    call(broker, &broker.share.state.deletions, key, &asked).await.map(drop)
}

/// Returns the progress, which is the default if there is no state.
pub(in crate::api) async fn summary(
    broker: &Broker,
    key: &ShareKey,
) -> Result<StateSummary, ErrorCode> {
    let partition = key.partition.partition;
    let asked = ReadShareGroupStateSummaryRequestPartition { partition, ..Default::default() };
    let found = call(broker, &broker.share.state.summaries, key, &asked).await?;
    Ok(StateSummary {
        state_epoch: found.state_epoch,
        leader_epoch: found.leader_epoch,
        start_offset: found.start_offset,
        delivery_complete_count: found.delivery_complete_count,
    })
}

/// The partitions of a group use one connection, so that they share requests.
fn connection_of(broker: &Broker, key: &ShareKey) -> usize {
    let connections = SHARE_STATE_CONNECTIONS
        .min(SHARE_STATE_BROKER_CONNECTIONS.div_ceil(broker.client.limit_divisor().into()));
    partition_for(&key.group, connections as i32) as usize
}

async fn call<R: StateRequest>(
    broker: &Broker,
    queues: &RequestQueues<R>,
    key: &ShareKey,
    asked: &R::Partition,
) -> Result<R::ItemResult, ErrorCode> {
    let env = broker.client.env();
    let is_repeatable =
        !matches!(R::API, ApiKey::InitializeShareGroupState | ApiKey::DeleteShareGroupState);
    let attempts = async {
        let (mut pause_ms, pause_ms_max) = SHARE_STATE_RETRY_MS;
        loop {
            match attempt(broker, queues, key, asked).await {
                Err(ErrorCode::NetworkException) if !is_repeatable => {
                    return Err(ErrorCode::CoordinatorNotAvailable);
                }
                Err(
                    ErrorCode::NetworkException
                    | ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::CoordinatorLoadInProgress,
                ) => {}
                // The metadata of the coordinator may be behind.
                Err(ErrorCode::UnknownTopicOrPartition)
                    if broker.image().topics.partition(key.partition).is_some() => {}
                result => return result,
            }
            env.sleep_until(env.now().plus_ms(pause_ms)).await;
            pause_ms = pause_ms_max.min(2 * pause_ms);
        }
    };
    let timeout = async {
        let timeout_ms =
            SHARE_STATE_TIMEOUT_MS.max(broker.config.share.coordinator.write_timeout_ms);
        env.sleep_until(env.now().plus_ms(timeout_ms)).await;
        Err(ErrorCode::CoordinatorNotAvailable)
    };
    race(attempts, timeout).await
}

async fn attempt<R: StateRequest>(
    broker: &Broker,
    queues: &RequestQueues<R>,
    key: &ShareKey,
    asked: &R::Partition,
) -> Result<R::ItemResult, ErrorCode> {
    let error = |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
    let Some(log) = share_state_partition(&broker.client, key) else {
        // Without the box, the future of every caller would have room for this rare step.
        Box::pin(create_topic(broker)).await;
        return Err(ErrorCode::CoordinatorNotAvailable);
    };
    let leader = broker.image().topics.partition(log).map(|partition| partition.leader);
    let leader = leader.filter(|leader| *leader >= 0).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    if leader == broker.node_id() {
        let result = call_local::<R>(broker, log, key.clone(), asked).await;
        return result.map_err(|refusal| error(refusal.code));
    }
    let answer = queues.send(&broker.client, &broker.config, leader, R::item(key, asked));
    let result =
        while_leader(broker, log, leader, answer).await.ok_or(ErrorCode::NetworkException)?;
    match error(R::error_code(&result)) {
        ErrorCode::None => Ok(result),
        refusal => Err(refusal),
    }
}

async fn create_topic(broker: &Broker) {
    let (next, now) = (&broker.share.state.next_creation, broker.client.env().now());
    if now >= next.get() {
        next.set(now.plus_ms(CREATION_INTERVAL_MS));
        let topic = auto_create::new_topic(broker, SHARE_GROUP_STATE);
        // A failure has been logged, and the caller tries again.
        drop(auto_create::create_for_broker(broker, topic).await);
    }
}

#[cfg(test)]
#[path = "state_store_tests.rs"]
mod tests;
