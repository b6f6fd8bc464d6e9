//! Wakes all shards of a broker.

use std::sync::Arc;

use millrace_formats::types::ShardId;
use millrace_io::Wake;

/// The wakers of all shards.
#[derive(Clone)]
pub(crate) struct Wakers(Arc<[Arc<dyn Wake>]>);

impl Wakers {
    pub(crate) fn new(wakers: Vec<Arc<dyn Wake>>) -> Self {
        Self(wakers.into())
    }

    pub(crate) fn wake(&self, shard: ShardId) {
        self.0[usize::from(shard)].wake();
    }

    pub(crate) fn wake_all(&self) {
        self.0.iter().for_each(|waker| waker.wake());
    }
}
