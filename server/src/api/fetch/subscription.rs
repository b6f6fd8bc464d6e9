//! What a follower's connection keeps from one fetch to the next: which partitions of its session have changed.

use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::log_state::Audience;
use millrace_engine::subscriptions::Subscriber;

#[derive(Debug)]
pub(in crate::api) struct FollowerSubscription {
    pub(super) changes: Subscriber,
    /// The session id and epoch of the request that may rely on `changes`. Any other one reads all partitions.
    pub(super) next_request: Option<(i32, i32)>,
}

impl FollowerSubscription {
    pub(super) fn new(client: &ShardClient) -> Self {
        let changes = client.subscriptions().subscriber(Audience::Followers);
        Self { changes, next_request: None }
    }
}
