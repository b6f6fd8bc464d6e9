//! Reads the partitions of a Fetch request from their shards, within the limits of the request.
//!
//! All shards read at the same time, each with its own part of the limit. The results are then reduced to what Kafka
//! would return: it reads partitions in the order of the request, and only the first one with records may exceed the
//! limits, by one batch. `docs/internals/decisions/0021-fetch-limits.md` explains why this is fair to every partition.

mod remote;

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use millrace_engine::io::Env;
use millrace_engine::rpc::{PendingReply, ShardClient};
use millrace_engine::shard::call::{
    DelayedFetch, Isolation, Read, ReadError, ReadItem, ReadPart, Reader,
};
use millrace_engine::types::{Nanos, ShardId};
use millrace_tiering::read::{FetchLimits, RemoteFetch};

use crate::event::race;
use crate::limits::{
    DELAYED_FETCH_MS_MAX, FETCH_BYTES_MIN, FETCH_MEMORY_DIVISOR, FETCH_SHARD_BYTES_MIN,
};
use crate::memory_budget::Reservation;
use crate::remote_reads;
use crate::stages::FetchTimes;

/// How long a fetch that has no records to return waits for partitions that are still opening, even if `max_wait_ms` is
/// shorter. Partitions of new topics open within milliseconds. Milliseconds.
const OPENING_WAIT_MS: u64 = 5_000;
/// How long a fetch waits for other records before it reports an error of remote storage. Java's consumer retries without a pause.
const REMOTE_ERROR_WAIT_MS: u64 = 100;

/// The limits of a fetch.
#[derive(Debug, Clone)]
pub struct Bounds {
    /// `max_bytes`, for all partitions together.
    pub bytes_max: usize,
    /// `min_bytes`, at most `bytes_max`.
    pub bytes_min: usize,
    /// When to return even if there are fewer than `bytes_min`.
    pub deadline: Nanos,
    /// Which records are visible.
    pub isolation: Isolation,
    /// A consumer or a follower.
    pub reader: Reader,
}

/// A partition to read, and its index in the list of requested partitions.
#[derive(Debug)]
pub struct PartitionRead {
    pub index: usize,
    pub item: ReadItem,
}

/// What was read, with the index of each partition.
pub type ReadResults = Vec<(usize, Result<ReadPart, ReadError>)>;

/// For each shard of a fetch, its last results if they were empty and it has had no records since. It need not be woken to repeat them.
type Unchanged = Vec<Option<Vec<ReadPart>>>;

/// What one round of reads found.
#[derive(Debug, Clone, Copy)]
struct Found {
    /// How many bytes count towards `bytes_min`.
    bytes: usize,
    /// Nothing would be gained by waiting: there are enough bytes, or an error to report.
    is_complete: bool,
    /// How long the fetch lasts at least, because it has no records and some partitions are still opening or being downloaded.
    wait_ms_min: u64,
    /// Whether some records have yet to arrive from remote storage.
    has_remote: bool,
}

/// Reads the partitions of one Fetch request.
pub struct FetchReader<'a, E: Env> {
    client: &'a ShardClient<E>,
    bounds: Bounds,
    started: Nanos,
    shards: Vec<(ShardId, Vec<PartitionRead>)>,
    /// `remote.fetch.max.wait.ms`, once a partition has needed remote storage.
    remote_wait_ms: Cell<u64>,
    /// How many errors of the last read are from remote storage.
    remote_errors: Cell<usize>,
}

impl<'a, E: Env> FetchReader<'a, E> {
    /// Groups `targets`, which have the order of the request, by the shards that own them.
    pub fn new(
        client: &'a ShardClient<E>,
        bounds: Bounds,
        started: Nanos,
        targets: Vec<PartitionRead>,
    ) -> Self {
        let mut shards: Vec<(ShardId, Vec<PartitionRead>)> = Vec::new();
        for target in targets {
            let owner = client.owner(target.item.partition);
            match shards.iter_mut().find(|(shard, _)| *shard == owner) {
                Some((_, part)) => part.push(target),
                None => shards.push((owner, vec![target])),
            }
        }
        Self {
            client,
            bounds,
            started,
            shards,
            remote_wait_ms: Cell::new(0),
            remote_errors: Cell::new(0),
        }
    }

    /// Reads until there are enough bytes or the deadline has passed, and waits for new records in between. `memory` is
    /// the reservation for the records.
    pub async fn read_until_enough(&self, memory: &mut Reservation) -> (ReadResults, FetchTimes) {
        let client = self.client;
        let (mut waited_ns, mut unchanged) = (None, Unchanged::new());
        loop {
            let results = self.read_changed(&unchanged, memory).await;
            let now = client.env().now();
            let found = self.evaluate(&results);
            let mut deadline = self.bounds.deadline.max(self.started.plus_ms(found.wait_ms_min));
            if self.remote_errors.take() > 0 {
                deadline = deadline.min(self.started.plus_ms(REMOTE_ERROR_WAIT_MS));
            }
            let is_last = now >= deadline || self.shards.is_empty() || client.is_stopping();
            if found.is_complete || is_last {
                let mut parts = results.iter().flat_map(|(_, part)| part);
                let is_cold = parts.any(|part| part.is_from_disk);
                let started = self.started;
                let times = FetchTimes { started, waited_ns, read_finished: now, is_cold };
                return (results, times);
            }
            let missing_bytes = self.bounds.bytes_min.saturating_sub(found.bytes);
            let remote = found.has_remote.then(|| self.remote_fetches(&results).1);
            let until = match self.shards.len() {
                1 if remote.is_none() => deadline,
                _ => deadline.min(now.plus_ms(DELAYED_FETCH_MS_MAX)),
            };
            let delayed = self.delay(&results, missing_bytes, until);
            // A fetch holds no memory while it waits. If it waits for any record at all, a shard that does not reply has none.
            let is_any_enough = missing_bytes <= self.shards.len();
            unchanged = self.empty_results(results);
            memory.release(usize::MAX);
            let completed = match remote {
                None => first_completed(delayed).await,
                Some(remote) => {
                    Box::pin(race(first_completed(delayed), self.downloaded(remote))).await
                }
            };
            let is_late = client.env().now() >= deadline;
            for (results, is_completed) in unchanged.iter_mut().zip(completed) {
                results.take_if(|_| is_completed || is_late || !is_any_enough);
            }
            *waited_ns.get_or_insert(0) += client.env().now().0.saturating_sub(now.0);
        }
    }

    /// Waits for remote records. The result makes all shards read again.
    async fn downloaded(&self, fetches: Vec<RemoteFetch>) -> Vec<bool> {
        remote_reads::wait(self.client, fetches).await;
        vec![true; self.shards.len()]
    }

    /// Keeps the results of the shards whose partitions have all been read to their end, without records.
    fn empty_results(&self, results: ReadResults) -> Unchanged {
        if self.shards.len() < 2 {
            return Unchanged::new();
        }
        let is_at_end = |part: &ReadPart| {
            part.bytes == 0 && part.next_offset >= part.visible_end(self.bounds.isolation)
        };
        let mut parts = results.into_iter().map(|(_, part)| part.ok().filter(is_at_end));
        let of_shard = |(_, targets): &(_, Vec<_>)| {
            let own: Vec<_> = parts.by_ref().take(targets.len()).flatten().collect();
            (own.len() == targets.len()).then_some(own)
        };
        self.shards.iter().map(of_shard).collect()
    }

    /// The partitions, in the order of [`ReadResults`].
    fn targets(&self) -> impl Iterator<Item = &PartitionRead> {
        self.shards.iter().flat_map(|(_, targets)| targets)
    }

    /// Reads as much as memory allows. The memory is reserved before reading, and the unused part is released. If a batch
    /// is larger than the reservation, it is read again after enough memory has been reserved.
    pub async fn read_within_budget(&self, memory: &mut Reservation) -> ReadResults {
        self.read_changed(&Unchanged::new(), memory).await
    }

    async fn read_changed(&self, unchanged: &Unchanged, memory: &mut Reservation) -> ReadResults {
        let wanted = wanted_bytes(self.targets());
        let affordable = affordable_bytes(memory);
        let bytes_max = self.bounds.bytes_max.min(affordable);
        memory.reserve(bytes_max.min(wanted)).await;
        loop {
            let mut results = self.read(unchanged, wanted, bytes_max).await;
            if results.iter().flat_map(|(_, part)| part).any(|part| part.remote.is_some()) {
                let limits = FetchLimits { bytes: bytes_max, pinned_bytes: affordable };
                Box::pin(self.read_remote(&mut results, limits)).await;
            }
            let read = results.iter().filter_map(|(_, part)| part.as_ref().ok());
            let held = read.map(|part| part.pinned_bytes).sum();
            if memory.try_resize(held) {
                return results;
            }
            drop(results);
            memory.release(usize::MAX);
            memory.reserve(held).await;
        }
    }

    /// Reads from all shards at the same time.
    async fn read(&self, unchanged: &Unchanged, wanted: usize, bytes_max: usize) -> ReadResults {
        let known = |position: usize| unchanged.get(position).and_then(Option::as_ref);
        let changed =
            self.shards.iter().enumerate().filter(|(position, _)| known(*position).is_none());
        let calls = changed.map(|(_, (shard, targets))| {
            let items = targets.iter().map(|target| target.item.clone()).collect();
            let bytes_max = shard_limit(wanted_bytes(targets), wanted, bytes_max);
            let Bounds { isolation, reader, .. } = self.bounds.clone();
            (*shard, Read { items, bytes_max, isolation, reader })
        });
        let mut calls = self.client.call_all(calls.collect()).into_iter();
        let mut results = ReadResults::new();
        for (position, (_, targets)) in self.shards.iter().enumerate() {
            let read = match known(position) {
                Some(parts) => parts.iter().cloned().map(Ok).collect(),
                None => calls.next().expect("each of the other shards has a call").await,
            };
            results.extend(targets.iter().map(|target| target.index).zip(read));
        }
        if self.shards.len() > 1 {
            enforce_limits(self.targets().map(|target| &target.item), &mut results, bytes_max);
        }
        results
    }

    fn evaluate(&self, results: &ReadResults) -> Found {
        let (mut bytes, mut has_opening, mut has_records, mut has_error) =
            (0_usize, false, false, false);
        let (mut has_remote, mut errors) = (false, 0);
        for (target, (_, result)) in self.targets().zip(results) {
            match result {
                Err(ReadError::Opening) => has_opening = true,
                Err(_) => errors += 1,
                Ok(part) if part.remote.is_some() => has_remote = true,
                Ok(part) => {
                    let available =
                        part.available_bytes(target.item.bytes_max, self.bounds.isolation);
                    bytes = bytes.saturating_add(available);
                    has_records |= part.bytes > 0;
                    has_error |= part.diverging.is_some() || part.preferred_replica.is_some();
                }
            }
        }
        has_error |= errors > self.remote_errors.get();
        let wait_ms_min = match has_records {
            false if has_opening => OPENING_WAIT_MS,
            false if has_remote => self.remote_wait_ms.get(),
            _ => 0,
        };
        let is_enough = bytes >= self.bounds.bytes_min;
        Found {
            bytes,
            is_complete: has_error || (is_enough && wait_ms_min == 0),
            wait_ms_min,
            has_remote,
        }
    }

    /// Lets the shards wait for new records after those that were found. If `missing_bytes` arrive in all of `n` shards
    /// together, at least one of them gets an `n`-th of it, and completes its call.
    fn delay(
        &self,
        results: &ReadResults,
        missing_bytes: usize,
        deadline: Nanos,
    ) -> Vec<PendingReply<E, DelayedFetch>> {
        let isolation = self.bounds.isolation;
        let mut results = results.iter();
        let calls = self.shards.iter().map(|(shard, targets)| {
            let next = |(target, (_, result)): (&PartitionRead, &(_, Result<ReadPart, _>))| {
                let mut item = target.item.clone();
                if let Ok(part) = result {
                    let counted = part.available_bytes(item.bytes_max, isolation);
                    item.offset = part.next_offset;
                    item.bytes_max = item.bytes_max.saturating_sub(counted);
                } else if !matches!(result, Err(ReadError::Opening)) {
                    // The records that remote storage has failed to return must not end the wait.
                    item.bytes_max = 0;
                }
                item
            };
            let fetch = DelayedFetch {
                items: targets.iter().zip(&mut results).map(next).collect(),
                bytes_min: missing_bytes.div_ceil(self.shards.len()),
                isolation,
                deadline,
            };
            (*shard, fetch)
        });
        self.client.call_any(calls.collect())
    }
}

/// How much memory one fetch may reserve now.
pub(crate) fn affordable_bytes(memory: &Reservation) -> usize {
    (memory.budget().free() / FETCH_MEMORY_DIVISOR).max(FETCH_BYTES_MIN)
}

/// Waits until one of the calls has completed, and abandons the others. Returns for each whether it has.
async fn first_completed<E: Env>(mut calls: Vec<PendingReply<E, DelayedFetch>>) -> Vec<bool> {
    poll_fn(|cx| {
        let completed =
            Vec::from_iter(calls.iter_mut().map(|call| Pin::new(call).poll(cx).is_ready()));
        if completed.contains(&true) { Poll::Ready(completed) } else { Poll::Pending }
    })
    .await
}

/// The most that partitions can return, apart from an oversized batch.
fn wanted_bytes<'a>(targets: impl IntoIterator<Item = &'a PartitionRead>) -> usize {
    targets.into_iter().fold(0, |sum, target| sum.saturating_add(target.item.bytes_max))
}

/// How much a shard may read whose partitions want `shard_wanted` of `wanted` bytes. If the limits of the partitions add
/// up to more than `bytes_max`, each shard gets a part of it, so that little is read in vain.
fn shard_limit(shard_wanted: usize, wanted: usize, bytes_max: usize) -> usize {
    if wanted <= bytes_max {
        return bytes_max;
    }
    let share = bytes_max as u128 * shard_wanted as u128 / wanted as u128;
    usize::try_from(share).unwrap_or(bytes_max).max(FETCH_SHARD_BYTES_MIN).min(bytes_max)
}

/// Removes the batches that exceed the limits of the whole response. `items` and `results` have the same order.
fn enforce_limits<'a>(
    items: impl Iterator<Item = &'a ReadItem>,
    results: &mut ReadResults,
    bytes_max: usize,
) {
    let parts = items.zip(results).filter_map(|(item, (index, result))| {
        let part = result.as_mut().ok().filter(|part| part.bytes > 0)?;
        Some((*index, item, part))
    });
    let mut parts: Vec<_> = parts.collect();
    parts.sort_unstable_by_key(|(index, ..)| *index);
    let mut left = bytes_max;
    for (position, (_, item, part)) in parts.into_iter().enumerate() {
        let limit = left.min(item.bytes_max);
        if position > 0 && part.bytes > limit {
            part.truncate(limit, item.offset);
        }
        left = left.saturating_sub(part.bytes);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use millrace_engine::record::builder::{BatchOptions, single_record};
    use millrace_engine::types::{Offset, TopicPartition, Uuid};

    use super::*;

    fn item(bytes_max: usize) -> ReadItem {
        let partition = TopicPartition { topic_id: Uuid(1), partition: 0 };
        ReadItem {
            partition,
            offset: 0,
            bytes_max,
            leader_epoch: -1,
            last_fetched_epoch: -1,
            log_start_offset: -1,
        }
    }

    /// Batches with one record of 32 bytes each, in slices that do not end with a batch.
    fn part(batches: Offset) -> ReadPart {
        let batch = |base_offset| {
            let options = BatchOptions { base_offset, ..BatchOptions::default() };
            single_record(options, 5, None, Some(&[7; 32])).unwrap()
        };
        let bytes = (0..batches).map(batch).collect::<Vec<_>>().concat();
        ReadPart {
            bytes: bytes.len(),
            pinned_bytes: bytes.len(),
            records: bytes.chunks(70).map(Bytes::copy_from_slice).collect(),
            next_offset: batches,
            high_watermark: 100,
            ..ReadPart::default()
        }
    }

    /// Reads partitions with batches, of at most `limits.1` bytes each, and returns how many batches of each are left.
    fn batches_left(batches: &[(usize, Offset)], limits: (usize, usize)) -> Vec<Offset> {
        let items = vec![item(limits.1); batches.len()];
        let mut results: ReadResults =
            batches.iter().map(|(index, count)| (*index, Ok(part(*count)))).collect();
        enforce_limits(items.iter(), &mut results, limits.0);
        let left = results.into_iter().map(|(_, part)| {
            let part = part.unwrap();
            let bytes = part.records.concat();
            assert_eq!(bytes.len(), part.bytes);
            assert_eq!(part.bytes, usize::try_from(part.next_offset).unwrap() * one_batch());
            part.next_offset
        });
        left.collect()
    }

    fn one_batch() -> usize {
        part(1).bytes
    }

    #[test]
    fn only_the_first_partition_with_records_exceeds_the_limits() {
        let one = one_batch();
        assert_eq!(batches_left(&[(0, 1), (1, 1), (2, 1)], (10, 10)), [1, 0, 0]);
        assert_eq!(batches_left(&[(0, 0), (1, 1), (2, 1)], (10, 10)), [0, 1, 0]);
        // The order of the request counts, and not that of the shards.
        assert_eq!(batches_left(&[(1, 1), (3, 1), (0, 1), (2, 1)], (10, 10)), [0, 0, 1, 0]);
        // The limit of the partition applies even if the response has room left.
        assert_eq!(batches_left(&[(0, 1), (1, 2), (2, 1)], (100 * one, one)), [1, 1, 1]);
        assert_eq!(batches_left(&[(0, 1), (1, 2), (2, 1)], (100 * one, one - 1)), [1, 0, 0]);
    }

    #[test]
    fn whole_batches_fill_the_rest_of_the_limit() {
        let one = one_batch();
        assert_eq!(batches_left(&[(0, 3), (2, 9), (1, 4)], (12 * one, 9 * one)), [3, 5, 4]);
        assert_eq!(batches_left(&[(0, 3), (2, 9), (1, 4)], (6 * one - 1, 9 * one)), [3, 0, 2]);
    }

    #[test]
    fn shards_share_a_limit_that_can_bind() {
        let min = FETCH_SHARD_BYTES_MIN;
        assert_eq!(shard_limit(10 * min, 30 * min, 30 * min), 30 * min);
        assert_eq!(shard_limit(10 * min, 30 * min, 12 * min), 4 * min);
        assert_eq!(shard_limit(30 * min, 30 * min, 12 * min), 12 * min);
        assert_eq!(shard_limit(min, 300 * min, 12 * min), min);
        assert_eq!(shard_limit(min, 300 * min, 5), 5);
    }
}
