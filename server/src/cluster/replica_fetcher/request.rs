//! Builds the Fetch requests of a follower.

use millrace_engine::shard::call::ReplicaPosition;
use millrace_formats::codec::Str;
use millrace_formats::types::TopicPartition;

use super::ahead::Ahead;
use super::{Fetcher, Session};
use crate::limits::{
    REPLICA_IDLE_WAIT_DIVISOR, REPLICA_RESPONSE_BYTES_MIN, REPLICA_RESPONSES_MEMORY_DIVISOR,
};
use crate::protocol::messages::FetchRequest;
use crate::protocol::messages::fetch::{FetchRequestPartition, FetchRequestReplicaState};

/// For at most so long after a move, requests wait only briefly for records.
const ARRIVALS_MS_MAX: u64 = 5_000;
const ARRIVAL_WAIT_MS: u64 = 5;

impl Fetcher {
    /// `replica.fetch.response.max.bytes`, as far as the memory suffices for a response from each leader to each active shard.
    fn response_bytes_max(&self) -> i32 {
        let brokers = self.client.with_image(|image| image.cluster.active_brokers().count());
        let fetchers = brokers.saturating_sub(1).max(1) as u64
            * self.client.signals().loads.active_shards() as u64;
        let share = (self.memory_bytes / REPLICA_RESPONSES_MEMORY_DIVISOR / fetchers)
            .max(REPLICA_RESPONSE_BYTES_MIN);
        saturate(self.config.replication.response_bytes_max)
            .min(share.try_into().unwrap_or(i32::MAX))
    }

    /// The next request of a session. It names the partitions that have changed.
    pub(super) fn next_request(&self, session: Session, ahead: &Ahead) -> FetchRequest {
        let mut partitions = self.partitions.borrow_mut();
        let now = self.client.env().now();
        let retry_ms = partitions.retries.first().map(|(at, _)| at.ms_since(now).max(1));
        partitions.changed.extend(ahead.ids());
        let settings = &self.config.replication;
        let throttled = self.throttle.active(self.client.image()).and_then(|throttle| {
            let active = self.client.signals().loads.active_shards();
            let (shards, fetched) = (active.try_into().ok()?, partitions.by_id.keys().copied());
            Some((
                throttle.fetch_bytes(shards, saturate(settings.response_bytes_max), fetched)?,
                throttle,
            ))
        });
        let partition = |id, stored: ReplicaPosition| {
            let limit = throttled.as_ref().filter(|(_, it)| it.may_hold(id, self.node_id));
            let limit = limit.map_or(i32::MAX, |(bytes, _)| *bytes);
            let ReplicaPosition { leader_epoch, offset, last_epoch, log_start_offset } =
                ahead.get(id).unwrap_or(stored);
            FetchRequestPartition {
                partition: id.partition,
                current_leader_epoch: leader_epoch,
                fetch_offset: offset,
                unflushed_offsets: offset - stored.offset,
                last_fetched_epoch: last_epoch,
                log_start_offset,
                partition_max_bytes: limit.min(saturate(settings.partition_bytes_max)),
                ..FetchRequestPartition::default()
            }
        };
        let by_id = |id: TopicPartition| (Str::default(), id.topic_id);
        let request = partitions.take_changes(session, self.client.env(), by_id, partition);
        // The following request acknowledges the unflushed records, or takes their positions back.
        partitions.changed.extend(ahead.ids());
        let wait_ms = u64::from(settings.wait_ms_max).min(retry_ms.unwrap_or(u64::MAX));
        // The acknowledgement cannot be sent before this request has returned.
        let wait_ms = if ahead.is_empty() { wait_ms } else { 0 };
        // Partitions move in groups. Producers would wait for the next one until this request may be interrupted.
        let (moves, arrived) = self.last_arrival.get();
        let expects_more =
            moves > 0 && now < self.next_interrupt.get() && now.ms_since(arrived) < ARRIVALS_MS_MAX;
        let wait_ms = if expects_more { wait_ms.min(ARRIVAL_WAIT_MS) } else { wait_ms };
        let may_idle = request.topics.is_empty()
            && now >= self.next_interrupt.get()
            && !partitions.has_paused();
        let idle_ms =
            if may_idle { settings.fetch_timeout_ms / REPLICA_IDLE_WAIT_DIVISOR } else { 0 };
        FetchRequest {
            replica_id: self.node_id,
            replica_state: FetchRequestReplicaState {
                replica_id: self.node_id,
                replica_epoch: self.client.broker_epoch(),
            },
            max_wait_ms: i32::try_from(wait_ms).unwrap_or(i32::MAX),
            idle_wait_ms: i32::try_from(idle_ms).unwrap_or(i32::MAX),
            min_bytes: saturate(settings.bytes_min),
            max_bytes: self.response_bytes_max(),
            ..request
        }
    }
}

fn saturate(bytes: u32) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}
