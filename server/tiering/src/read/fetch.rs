//! Completes the reads of consumers whose offsets are before the local log.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures_lite::future::yield_now;
use millrace_engine::shard::call::{Isolation, Read, ReadError, ReadItem, ReadPart};
use millrace_engine::shard::tiering::RemoteRead;

use super::if_cached;
use super::remote_log::RemoteLog;
use super::turns::Turn;
use crate::{Tiering, TieringError};

/// A slice pins its whole block, so it is copied if the block is this many times larger.
const COPIED_SLICE_DIVISOR: usize = 8;
const PARTITIONS_PER_YIELD: usize = 8;

/// A read that the local log has referred to remote storage.
#[derive(Debug, Clone)]
pub struct RemoteFetch {
    item: ReadItem,
    /// The result without its records.
    part: ReadPart,
    replica: Arc<RemoteRead>,
    isolation: Isolation,
    /// Whether it is one of too many partitions of a request to read ahead.
    takes_turns: bool,
}

/// The limits for all remote partitions of a request. The first batch may exceed them.
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    /// The size of the records.
    pub bytes: usize,
    /// No more blocks are used once the records pin this much memory.
    pub pinned_bytes: usize,
}

impl RemoteFetch {
    /// Returns `None` unless `part`, the local result for `item`, refers to remote storage.
    #[must_use]
    pub fn new(item: &ReadItem, part: &ReadPart, isolation: Isolation) -> Option<Self> {
        let replica = Arc::new(part.remote.as_deref()?.clone());
        Some(Self {
            item: item.clone(),
            part: part.clone(),
            replica,
            isolation,
            takes_turns: false,
        })
    }

    /// The same read, as one of many partitions that are read separately. It reads nothing ahead, and only
    /// [`Tiering::wait_for_records`] starts its download.
    #[must_use]
    pub fn taking_turns(self, takes_turns: bool) -> Self {
        Self { takes_turns, ..self }
    }

    fn log(&self, tiering: &Rc<Tiering>) -> RemoteLog {
        RemoteLog {
            tiering: Rc::clone(tiering),
            replica: Arc::clone(&self.replica),
            start: self.part.log_start_offset,
            end: self.replica.local_start.min(self.part.visible_end(self.isolation)),
        }
    }

    /// Adds batches to the result until a limit is reached. The result is valid at each point where this waits or fails.
    async fn fill(
        &mut self,
        log: &RemoteLog,
        limits: FetchLimits,
        needs_one: bool,
    ) -> Result<(), TieringError> {
        let (part, bytes_max) = (&mut self.part, limits.bytes.min(self.item.bytes_max));
        while let Some((extent, block)) = log.next_block(part.next_offset).await? {
            let batches = block.batches_in(extent.start..extent.end);
            let first = &batches[0];
            let room = if part.pinned_bytes < limits.pinned_bytes {
                bytes_max.saturating_sub(part.bytes)
            } else {
                0
            };
            let count = batches.partition_point(|it| it.range.end - first.range.start <= room);
            let batches = &batches[..count.max(usize::from(needs_one && part.bytes == 0))];
            let Some(last) = batches.last() else { return Ok(()) };
            let aborted = log.aborted(&extent, batches, self.isolation).await?;
            part.aborted.extend(aborted.iter().map(|it| (it.producer_id, it.first_offset)));
            let slice = block.bytes.slice(first.range.start..last.range.end);
            let is_copied = slice.len() < block.pinned_bytes / COPIED_SLICE_DIVISOR;
            part.bytes += slice.len();
            part.pinned_bytes += if is_copied { slice.len() } else { block.pinned_bytes };
            part.records.push(if is_copied { Bytes::copy_from_slice(&slice) } else { slice });
            part.next_offset = last.offsets.end;
            log.release(&extent, &block, part.next_offset);
            if self.takes_turns && log.turn(part.next_offset) == Turn::Needed {
                break;
            }
        }
        if part.bytes == 0 {
            part.next_offset = log.end;
        }
        Ok(())
    }

    /// Waits until the first batch is in memory, with all that a fetch needs for it.
    async fn load(&self, log: &RemoteLog) -> Result<(), TieringError> {
        let offset = self.part.next_offset;
        log.layout(&log.extent(offset).await?).await?;
        if !self.takes_turns {
            log.read_ahead((offset, offset), 0, self.isolation);
        }
        if let Some((extent, block)) = log.next_block(offset).await? {
            log.aborted(&extent, block.batches_in(extent.start..extent.end), self.isolation)
                .await?;
        }
        Ok(())
    }
}

impl Tiering {
    /// Returns the records that are in memory, and starts to download the others. It never waits for the store: a result still refers
    /// to remote storage if its records have not arrived, or the quota is used up.
    pub async fn fetch(
        self: &Rc<Self>,
        fetches: Vec<RemoteFetch>,
        mut limits: FetchLimits,
    ) -> Vec<Result<ReadPart, ReadError>> {
        let (mut results, mut needs_one) = (Vec::with_capacity(fetches.len()), true);
        let (mut free_turns, mut next) = (self.turns_max(), Vec::new());
        let is_wide = fetches.len() > free_turns;
        for fetch in fetches {
            let takes_turns = is_wide || fetch.takes_turns;
            let (log, fetch) = (fetch.log(self), fetch.taking_turns(takes_turns));
            let has = |turn, part: &ReadPart| takes_turns && log.turn(part.next_offset) == turn;
            let result = if has(Turn::Needed, &fetch.part) {
                next.extend((is_wide && next.len() < free_turns).then(|| fetch.clone()));
                Ok(fetch.part)
            } else {
                self.fetch_partition(fetch, limits, needs_one).await
            };
            if let Ok(part) = &result {
                free_turns = free_turns.saturating_sub(has(Turn::Taken, part).into());
                limits.bytes = limits.bytes.saturating_sub(part.bytes);
                limits.pinned_bytes = limits.pinned_bytes.saturating_sub(part.pinned_bytes);
                needs_one &= part.bytes == 0;
            }
            results.push(result);
            if results.len() % PARTITIONS_PER_YIELD == 0 {
                yield_now().await;
            }
        }
        for fetch in next.iter().take(free_turns).filter(|_| self.quota_delay_ms() == 0) {
            if_cached(fetch.load(&fetch.log(self)));
        }
        results
    }

    /// Waits until [`Tiering::fetch`] has records or an error for one of the reads, but at most `wait_ms`.
    pub async fn wait_for_records(self: &Rc<Self>, fetches: Vec<RemoteFetch>, wait_ms: u64) {
        let delay_ms = self.quota_delay_ms();
        if delay_ms > 0 {
            return self.host.sleep_ms(delay_ms.min(wait_ms)).await;
        }
        let load = |fetch: RemoteFetch| Box::pin(async move { fetch.load(&fetch.log(self)).await });
        let mut loads = Vec::from_iter(self.with_turns(fetches).await.into_iter().map(load));
        let any = poll_fn(|cx| {
            loads
                .iter_mut()
                .map(|it| it.as_mut().poll(cx))
                .find(Poll::is_ready)
                .unwrap_or(Poll::Pending)
        });
        self.host.timeout(wait_ms, any).await;
    }

    /// `remote.fetch.max.wait.ms`.
    pub fn fetch_wait_ms(&self) -> u64 {
        self.host.settings().fetch_wait_ms
    }

    /// The reads that have a turn, or get the next ones.
    async fn with_turns(self: &Rc<Self>, fetches: Vec<RemoteFetch>) -> Vec<RemoteFetch> {
        let turns_max = self.turns_max();
        if fetches.len() <= turns_max {
            return fetches;
        }
        let mut first = BTreeMap::new();
        for (position, fetch) in fetches.into_iter().enumerate() {
            let turn = fetch.log(self).turn(fetch.part.next_offset);
            first.insert((turn, position), fetch.taking_turns(true));
            if first.len() > turns_max {
                first.pop_last();
            }
            if position.is_multiple_of(PARTITIONS_PER_YIELD) {
                yield_now().await;
            }
        }
        first.into_values().collect()
    }

    async fn fetch_partition(
        self: &Rc<Self>,
        mut fetch: RemoteFetch,
        limits: FetchLimits,
        needs_one: bool,
    ) -> Result<ReadPart, ReadError> {
        let is_full = !needs_one && limits.bytes.min(limits.pinned_bytes) == 0;
        if is_full || self.quota_delay_ms() > 0 {
            return Ok(fetch.part);
        }
        let (log, offset) = (fetch.log(self), fetch.part.next_offset);
        let outcome = if_cached(fetch.fill(&log, limits, needs_one));
        let RemoteFetch { item, mut part, isolation, takes_turns, .. } = fetch;
        if let (0, Some(Err(error))) = (part.bytes, &outcome) {
            return Err(self.read_failed(item.partition, error));
        }
        if !takes_turns {
            log.read_ahead((offset, part.next_offset), part.bytes, isolation);
        }
        if part.bytes > 0 {
            self.stats.borrow_mut().reads.add(part.bytes as u64);
            if let Some(limit) = self.host.settings().read_bytes_per_second {
                self.reads.quota.record(self.host.now(), part.bytes as u64, limit);
            }
            part.aborted.sort_unstable_by_key(|(_, first_offset)| *first_offset);
            part.aborted.dedup();
            (part.remote, part.is_from_disk, part.is_in_older_segment) = (None, true, true);
        } else if part.next_offset >= log.end {
            // Compaction has removed all records up to the local log. The reader's last epoch may end in that gap.
            let shard = self.host.owner(item.partition);
            let item = ReadItem { offset: part.next_offset, last_fetched_epoch: -1, ..item };
            let read = Read::one(item, limits.bytes, isolation);
            return self.host.call(shard, read).await.pop().expect("one result for each item");
        }
        Ok(part)
    }

    fn quota_delay_ms(&self) -> u64 {
        let limit = self.host.settings().read_bytes_per_second;
        limit.map_or(0, |limit| self.reads.quota.delay_ms(self.host.now(), limit))
    }
}
