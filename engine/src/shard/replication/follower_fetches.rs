//! When each follower has last fetched from this broker.
//!
//! A fetch does not visit the shards of idle partitions. When such a partition gets records, its shard looks up here until when the
//! followers were known to have all of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_formats::types::{Nanos, NodeId};

use crate::shard::{PartitionState, Shard};

/// A prime. If two ids share a slot, a silent follower leaves the in-sync replicas up to `replica.lag.time.max.ms` later.
const SLOTS: usize = 1021;
/// More frequent updates would move the cache line between all shards.
const RESOLUTION_MS: u64 = 10;

/// Clones share the times.
#[derive(Debug, Clone)]
pub struct FollowerFetches(Arc<[AtomicU64]>);

impl Default for FollowerFetches {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl FollowerFetches {
    /// Notes a fetch, which includes the idle partitions of its session.
    pub fn record(&self, follower: NodeId, now: Nanos) {
        if self.last(follower).is_none_or(|last| now.ms_since(last) >= RESOLUTION_MS) {
            self.slot(follower).fetch_max(now.0, Ordering::Relaxed);
        }
    }

    fn last(&self, follower: NodeId) -> Option<Nanos> {
        Some(Nanos(self.slot(follower).load(Ordering::Relaxed))).filter(|at| at.0 > 0)
    }

    fn slot(&self, follower: NodeId) -> &AtomicU64 {
        &self.0[follower.unsigned_abs() as usize % SLOTS]
    }
}

impl Shard {
    /// Uses the times that the servers of all shards record.
    pub fn set_follower_fetches(&mut self, times: FollowerFetches) {
        self.follower_fetches = times;
    }

    /// Credits followers with their fetches while the partitions that have new records were idle.
    pub(in crate::shard) fn refresh_idle_followers(&mut self) {
        if !self.in_sync.has_followers() {
            return;
        }
        for id in self.commits.dirty() {
            let Some(PartitionState::Open(log)) = self.partitions.get(&id) else { continue };
            let log_end = log.offsets.log_end();
            if log.followers().is_some_and(|all| all.iter().any(|it| it.was_idle(log_end)))
                && let Some(PartitionState::Open(log)) = self.partitions.get_mut(&id)
                && let Some(followers) = log.followers_mut()
            {
                followers.refresh_idle(log_end, |id| self.follower_fetches.last(id));
            }
        }
    }
}
