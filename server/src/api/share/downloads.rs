//! Downloads the remote records of share partitions.
//!
//! A member with many partitions has only a few downloads at a time. Otherwise a slow one would fill the queue and the cache with records
//! that it does not collect, and all other readers would wait for these to expire.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crossbeam_queue::ArrayQueue;
use millrace_formats::types::{Nanos, ShardId, TopicPartition};
use millrace_tiering::read::{PROTECTION_MS, RemoteFetch};

use super::hosted::{Hosted, settle};
use super::route::Partitions;
use crate::api::Broker;
use crate::api::other_shards::tell_shard;
use crate::remote_reads;

/// The downloads of a member that have not been collected, on all shards together.
const TURNS_MAX: usize = 8;
/// The partitions that are woken for a free turn. Others ask again after a pause.
const REFUSED_MAX: usize = 64;

/// Whether a member with these partitions could exceed the limit.
pub(super) fn takes_turns(shards: &[(ShardId, Partitions)]) -> bool {
    shards.iter().map(|(_, partitions)| partitions.len()).sum::<usize>() > TURNS_MAX
}

/// The turns of one member.
#[derive(Debug)]
pub(super) struct DownloadTurns {
    ends: [AtomicU64; TURNS_MAX],
    refused: ArrayQueue<TopicPartition>,
}

impl Default for DownloadTurns {
    fn default() -> Self {
        Self { ends: Default::default(), refused: ArrayQueue::new(REFUSED_MAX) }
    }
}

impl DownloadTurns {
    fn take(self: &Arc<Self>, now: Nanos) -> Option<DownloadTurn> {
        let begin = |end| (end <= now.0).then_some(Nanos::NEVER.0);
        let index =
            self.ends.iter().position(|end| end.fetch_update(Relaxed, Relaxed, begin).is_ok())?;
        Some(DownloadTurn { all: Arc::clone(self), index, end: Nanos::NEVER })
    }
}

/// Lasts until its end, or until it is dropped.
pub(super) struct DownloadTurn {
    all: Arc<DownloadTurns>,
    index: usize,
    end: Nanos,
}

impl DownloadTurn {
    fn ending_at(mut self, end: Nanos) -> Self {
        self.all.ends[self.index].store(end.0, Relaxed);
        self.end = end;
        self
    }
}

impl Drop for DownloadTurn {
    fn drop(&mut self) {
        let _of_another =
            self.all.ends[self.index].compare_exchange(self.end.0, 0, Relaxed, Relaxed);
    }
}

/// Keeps fetches away from a partition until its records have arrived. Returns false if it has to wait for one of the `turns`.
pub(super) fn start(
    broker: &Rc<Broker>,
    hosted: &Rc<Hosted>,
    turns: Option<&Arc<DownloadTurns>>,
    remote: RemoteFetch,
) -> bool {
    hosted.download_turn.take();
    let turn = turns.and_then(|turns| turns.take(broker.client.env().now()));
    if let (Some(turns), None) = (turns, &turn) {
        turns.refused.force_push(hosted.key.partition);
        return false;
    }
    hosted.is_reading.set(true);
    let (own, hosted) = (Rc::clone(broker), Rc::clone(hosted));
    broker.client.env().spawn(async move {
        remote_reads::wait(&own.client, vec![remote.taking_turns(turn.is_some())]).await;
        hosted.is_reading.set(false);
        let end = own.client.env().now().plus_ms(PROTECTION_MS);
        hosted.download_turn.set(turn.map(|turn| turn.ending_at(end)));
        settle(&own, &hosted);
    });
    true
}

/// Notes that the records of a partition have been collected, and ends the pause of one that has got no turn.
pub(super) fn end_turn(broker: &Rc<Broker>, hosted: &Hosted) {
    let Some(next) = hosted.download_turn.take().and_then(|turn| turn.all.refused.pop()) else {
        return;
    };
    let group = Arc::clone(&hosted.key.group);
    tell_shard(broker, broker.client.owner(next), move |broker| {
        if let Some(hosted) = broker.share.partitions.get(&group, next) {
            hosted.pause.update(|pause| pause.map(|(_, error)| (broker.client.env().now(), error)));
            settle(broker, &hosted);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turn_passes_on_once_when_it_expires_or_is_dropped() {
        let turns = Arc::new(DownloadTurns::default());
        let mut taken = Vec::from_iter(std::iter::from_fn(|| turns.take(Nanos(1))));
        assert_eq!(taken.len(), TURNS_MAX);
        let expiring = taken.remove(0).ending_at(Nanos(5));
        assert!(turns.take(Nanos(4)).is_none());
        let next = turns.take(Nanos(5)).unwrap();
        drop(expiring);
        assert!(turns.take(Nanos(6)).is_none());
        drop(next.ending_at(Nanos(9)));
        assert!(turns.take(Nanos(6)).is_some());
    }
}
