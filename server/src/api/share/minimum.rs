//! Counts the bytes that a member with a `fetch.min.bytes` could get, on the shards of its partitions. It is woken only when they suffice.

use std::sync::atomic::{AtomicUsize, Ordering};

use millrace_coordinators::share::partition::Holder;
use millrace_formats::types::ShardId;

use super::route::Partitions;

/// The minimum of one member, and the sum of what its places have for it.
#[derive(Debug)]
pub(super) struct Minimum {
    pub bytes: usize,
    holder: Holder,
    /// A shard that the member no longer visits would keep its part of the sum.
    shards: Vec<ShardId>,
    available: AtomicUsize,
}

impl Minimum {
    pub fn new(bytes: usize, holder: Holder, shards: &[(ShardId, Partitions)]) -> Self {
        let mut shards = Vec::from_iter(shards.iter().map(|(shard, _)| *shard));
        shards.sort_unstable();
        Self { bytes, holder, shards, available: AtomicUsize::new(0) }
    }

    pub fn is_like(&self, other: &Self) -> bool {
        (self.bytes, self.holder, &self.shards) == (other.bytes, other.holder, &other.shards)
    }

    pub fn is_reached(&self) -> bool {
        self.available.load(Ordering::SeqCst) >= self.bytes
    }

    /// Changes one part of the sum.
    pub fn set_part(&self, part: &AtomicUsize, bytes: usize) {
        if part.load(Ordering::SeqCst) != bytes {
            let change = bytes.wrapping_sub(part.swap(bytes, Ordering::SeqCst));
            self.available.fetch_add(change, Ordering::SeqCst);
        }
    }
}
