//! A consumer that waits for more records. It counts them by comparing positions in the views of its logs, without reading them.

use std::rc::Rc;

use millrace_formats::types::ShardId;

use super::subscriber::{Subscriber, Subscriptions};
use crate::shard::call::{Isolation, ReadError, ReadItem, ReadPart};
use crate::shard::log_state::Audience;

/// Where a consumer waits in one log.
#[derive(Debug)]
pub struct AwaitedLog {
    owner: ShardId,
    /// The offset after the records that were read, and how many more bytes count.
    item: ReadItem,
    /// Records before this position are counted.
    position: Option<u64>,
    is_opening: bool,
}

impl AwaitedLog {
    /// Waits for records after the result of reading `item` from `owner`. After an error, records do not end the wait.
    #[must_use]
    pub fn after(
        owner: ShardId,
        item: &ReadItem,
        result: Result<&ReadPart, &ReadError>,
        isolation: Isolation,
    ) -> Self {
        let (offset, counted) = result.map_or((item.offset, usize::MAX), |part| {
            (part.next_offset, part.available_bytes(item.bytes_max, isolation))
        });
        let position = result.ok().and_then(|part| part.end_position);
        let item = ReadItem { offset, bytes_max: item.bytes_max.saturating_sub(counted), ..*item };
        Self { owner, item, position, is_opening: matches!(result, Err(ReadError::Opening)) }
    }

    /// Returns the bytes that have become visible since the last call, or `None` if it is time to read.
    fn count(
        &mut self,
        subscriber: &Subscriber,
        isolation: Isolation,
        counts_bytes: bool,
    ) -> Option<usize> {
        let state = subscriber.watch(self.item.partition, self.owner)?;
        if state.phase.is_opening || self.is_opening {
            return (state.phase.is_opening && self.is_opening).then_some(0);
        }
        if !state.matches(&self.item) {
            return None;
        }
        let (end, position) = state.visible_end(isolation);
        if self.item.bytes_max == 0 || end <= self.item.offset {
            return Some(0);
        }
        // Any record is enough then. This does not rely on positions, which start again when a log is reopened.
        if !counts_bytes {
            return None;
        }
        // If the position still lags behind the offset, a notice follows.
        let new = position?.checked_sub(std::mem::replace(&mut self.position, position)?)?;
        let new = usize::try_from(new).ok()?.min(self.item.bytes_max);
        self.item.bytes_max -= new;
        Some(new)
    }
}

/// Waits until several logs have enough new records together, or a read of one of them would have another result.
#[derive(Debug)]
pub struct DelayedFetch {
    subscriber: Subscriber,
    /// Sorted by partition.
    logs: Vec<AwaitedLog>,
    isolation: Isolation,
    missing_bytes: usize,
    counts_bytes: bool,
}

impl Drop for DelayedFetch {
    fn drop(&mut self) {
        self.logs.iter().for_each(|log| self.subscriber.leave(log.item.partition));
    }
}

impl DelayedFetch {
    /// Begins to wait for `bytes_min` bytes, and for at least one.
    #[must_use]
    pub fn new(
        subscriptions: &Rc<Subscriptions>,
        mut logs: Vec<AwaitedLog>,
        bytes_min: usize,
        isolation: Isolation,
    ) -> Self {
        logs.sort_unstable_by_key(|log| log.item.partition);
        let subscriber = subscriptions.subscriber(Audience::Consumers);
        let mut fetch = Self {
            subscriber,
            logs,
            isolation,
            missing_bytes: bytes_min.max(1),
            counts_bytes: bytes_min > 1,
        };
        for at in 0..fetch.logs.len() {
            fetch.subscriber.join(fetch.logs[at].item.partition);
            fetch.count(at);
        }
        fetch
    }

    fn count(&mut self, at: usize) {
        if self.missing_bytes > 0 {
            let new = self.logs[at].count(&self.subscriber, self.isolation, self.counts_bytes);
            self.missing_bytes = new.map_or(0, |new| self.missing_bytes.saturating_sub(new));
        }
    }

    /// Counts the records of which notices have arrived. Returns whether the consumer should read again.
    pub fn try_complete(&mut self) -> bool {
        for id in self.subscriber.take_changed() {
            let first = self.logs.partition_point(|log| log.item.partition < id);
            let end = self.logs.partition_point(|log| log.item.partition <= id);
            (first..end).for_each(|at| self.count(at));
        }
        self.missing_bytes == 0
    }

    /// Waits until the consumer should read again.
    pub async fn completed(&mut self) {
        while !self.try_complete() {
            self.subscriber.changed(false).await;
        }
    }
}
