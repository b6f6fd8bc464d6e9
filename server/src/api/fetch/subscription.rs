//! What a follower's connection keeps from one fetch to the next: which partitions of its session have changed.

use std::collections::BTreeMap;

use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::log_state::Audience;
use millrace_engine::subscriptions::Subscriber;
use millrace_formats::types::{Nanos, ShardId};

/// How often a connection checks whether it is still on the best shard.
const PLACEMENT_INTERVAL_MS: u64 = 5_000;

#[derive(Debug)]
pub(in crate::api) struct FollowerSubscription {
    pub(super) changes: Subscriber,
    /// The session id and epoch of the request that may rely on `changes`. Any other one reads all partitions.
    pub(super) next_request: Option<(i32, i32)>,
    next_placement: Nanos,
}

impl FollowerSubscription {
    pub(super) fn new(client: &ShardClient) -> Self {
        let changes = client.subscriptions().subscriber(Audience::Followers);
        Self { changes, next_request: None, next_placement: Nanos::default() }
    }

    /// The shard with most of the partitions, if it has over twice as many as this one.
    pub(super) fn better_shard(&mut self, client: &ShardClient, now: Nanos) -> Option<ShardId> {
        if now < self.next_placement || client.shards() == 1 || self.changes.partitions().is_empty()
        {
            return None;
        }
        self.next_placement = now.plus_ms(PLACEMENT_INTERVAL_MS);
        let mut counts = BTreeMap::<ShardId, usize>::new();
        for id in self.changes.partitions() {
            *counts.entry(client.owner(*id)).or_default() += 1;
        }
        let own = counts.get(&client.shard()).copied().unwrap_or(0);
        // A fixed choice among equals would gather all connections on a few shards.
        let (shard, count) =
            counts.into_iter().max_by_key(|(_, count)| (*count, client.env().random()))?;
        (count > 2 * own).then_some(shard)
    }
}
