//! Downloads the remote records of share partitions.
//!
//! A member with many partitions has only a few downloads at a time. Otherwise a slow one would fill the queue and the cache with records
//! that it does not collect, and all other readers would wait for these to expire.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use millrace_engine::io::Env;
use millrace_engine::types::{Nanos, ShardId};
use millrace_tiering::read::{PROTECTION_MS, RemoteFetch};

use super::hosted::{Hosted, settle};
use super::route::Partitions;
use crate::api::Broker;
use crate::remote_reads;

/// The downloads of a member that have not been collected, on all shards together.
const TURNS_MAX: usize = 8;

/// Whether a member with these partitions could exceed the limit.
pub(super) fn takes_turns(shards: &[(ShardId, Partitions)]) -> bool {
    shards.iter().map(|(_, partitions)| partitions.len()).sum::<usize>() > TURNS_MAX
}

/// When each turn of a member ends. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct DownloadTurns(Arc<[AtomicU64; TURNS_MAX]>);

impl DownloadTurns {
    fn take(&self, now: Nanos) -> Option<DownloadTurn> {
        let begin = |end| (end <= now.0).then_some(Nanos::NEVER.0);
        let index =
            self.0.iter().position(|end| end.fetch_update(Relaxed, Relaxed, begin).is_ok())?;
        Some(DownloadTurn { all: self.clone(), index, end: Nanos::NEVER })
    }
}

/// Lasts until its end, or until it is dropped.
pub(super) struct DownloadTurn {
    all: DownloadTurns,
    index: usize,
    end: Nanos,
}

impl DownloadTurn {
    fn ending_at(mut self, end: Nanos) -> Self {
        self.all.0[self.index].store(end.0, Relaxed);
        self.end = end;
        self
    }
}

impl Drop for DownloadTurn {
    fn drop(&mut self) {
        let _of_another = self.all.0[self.index].compare_exchange(self.end.0, 0, Relaxed, Relaxed);
    }
}

/// Keeps fetches away from a partition until its records have arrived. Returns false if it has to wait for one of the `turns`.
pub(super) fn start<E: Env>(
    broker: &Rc<Broker<E>>,
    hosted: &Rc<Hosted>,
    turns: Option<&DownloadTurns>,
    remote: RemoteFetch,
) -> bool {
    hosted.download_turn.take();
    let turn = turns.and_then(|turns| turns.take(broker.client.env().now()));
    if turns.is_some() && turn.is_none() {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turn_passes_on_once_when_it_expires_or_is_dropped() {
        let turns = DownloadTurns::default();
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
