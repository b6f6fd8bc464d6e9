//! While its driver waits, a shard lets consumers on its own thread read from memory. That saves them an iteration.

use super::ShardClient;
use crate::shard::Shard;
use crate::shard::call::{Isolation, ReadItem, ReadPart};

impl ShardClient {
    /// Keeps the shard until [`ShardClient::take_back`].
    pub(crate) fn lend(&self, shard: Box<Shard>) {
        self.0.waiting_shard.replace(Some(shard));
    }

    pub(crate) fn take_back(&self) -> Box<Shard> {
        self.0.waiting_shard.take().expect("the driver has lent its shard")
    }

    /// Reads a partition of this shard whose view it has, as a consumer without a rack. `None` if that takes a call.
    #[inline]
    #[must_use]
    pub fn read_at_once(
        &self,
        item: &ReadItem,
        needs_one: bool,
        isolation: Isolation,
    ) -> Option<ReadPart> {
        let mut shard = self.0.waiting_shard.borrow_mut();
        let part = shard.as_mut()?.read_from_memory(self.env().now(), item, needs_one, isolation);
        self.note_use(self.0.shard);
        // The reads of one round count as one call. Only those before the first records have `needs_one`.
        self.count(|stats| stats.local_calls += u64::from(part.is_some() && needs_one));
        part
    }
}
