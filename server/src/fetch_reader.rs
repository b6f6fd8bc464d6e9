//! Reads the partitions of a Fetch request from their shards, within the limits of the request.
//!
//! The shards with records read at the same time, each with its part of the limit. The results are then reduced to what Kafka
//! would return: it reads partitions in the order of the request, and only the first one with records may exceed the
//! limits, by one batch. `docs/internals/decisions/0021-fetch-limits.md` explains why this is fair to every partition.

mod plan;
mod remote;
mod shards;
pub(crate) mod stalled_disks;

use std::cell::Cell;

use millrace_base::limits::READ_BYTES_MAX;
use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::call::{self, Isolation, ReadError, ReadItem, ReadPart, Reader};
use millrace_engine::subscriptions::{AwaitedLog, DelayedFetch};
use millrace_formats::types::{Nanos, ShardId};
use millrace_io::event::race;
use millrace_tiering::read::FetchLimits;

use crate::limits::{FETCH_BYTES_MIN, FETCH_MEMORY_DIVISOR, REUSED_PARTITIONS_MAX};
use crate::memory_budget::Reservation;
use crate::remote_reads;
use crate::stages::FetchTimes;

/// How long a fetch that has no records to return waits for partitions that are still opening, even if `max_wait_ms` is
/// shorter. Partitions of new topics open within milliseconds. Milliseconds.
const OPENING_WAIT_MS: u64 = 5_000;
/// How long a fetch waits for other records before it reports an error of remote storage. Java's consumer retries without a pause.
const REMOTE_ERROR_WAIT_MS: u64 = 100;

/// A batch up to the default of `message.max.bytes` is read at once, even if the fetch has reserved less.
const USUAL_BATCH_BYTES_MAX: usize = 1024 * 1024 + 12;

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

/// What was read, in the order of the request, with the index of each partition.
pub type ReadResults = Vec<(usize, Result<ReadPart, ReadError>)>;

/// The state of a round of reads. The next round reuses its memory.
#[derive(Default)]
pub struct ReadLists {
    /// One for each partition.
    sources: Vec<shards::Source>,
    /// The shards that are called, and the position of each of their partitions in `sources`.
    called: Vec<(ShardId, usize)>,
    pub results: ReadResults,
}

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
pub struct FetchReader<'a> {
    client: &'a ShardClient,
    bounds: Bounds,
    started: Nanos,
    targets: &'a [PartitionRead],
    /// `remote.fetch.max.wait.ms`, once a partition has needed remote storage.
    remote_wait_ms: Cell<u64>,
    /// How many errors of the last read are from remote storage.
    remote_errors: Cell<usize>,
    /// The shard whose reply the current read waits for.
    awaited_shard: Cell<ShardId>,
    /// A larger batch is read from disk only after its memory has been reserved.
    first_batch_bytes_max: Cell<usize>,
}

impl<'a> FetchReader<'a> {
    /// `targets` have the order of the request.
    pub fn new(
        client: &'a ShardClient,
        bounds: Bounds,
        started: Nanos,
        targets: &'a [PartitionRead],
    ) -> Self {
        Self {
            client,
            bounds,
            started,
            targets,
            remote_wait_ms: Cell::new(0),
            remote_errors: Cell::new(0),
            awaited_shard: Cell::new(0),
            first_batch_bytes_max: Cell::new(USUAL_BATCH_BYTES_MAX),
        }
    }

    /// Reads until there are enough bytes or the deadline has passed, and waits for new records in between. `memory` is
    /// the reservation for the records.
    pub async fn read_until_enough(
        &self,
        memory: &mut Reservation,
        lists: &mut ReadLists,
    ) -> FetchTimes {
        let client = self.client;
        let mut waited_ns = None;
        loop {
            self.read_within_budget(memory, lists).await;
            let results = &lists.results;
            let now = client.env().now();
            let found = self.evaluate(results);
            let mut deadline = self.bounds.deadline.max(self.started.plus_ms(found.wait_ms_min));
            if self.remote_errors.take() > 0 {
                deadline = deadline.min(self.started.plus_ms(REMOTE_ERROR_WAIT_MS));
            }
            let is_last = now >= deadline || self.targets.is_empty() || client.is_stopping();
            if found.is_complete || is_last {
                let mut parts = results.iter().flat_map(|(_, part)| part);
                let is_cold = parts.any(|part| part.is_from_disk);
                let started = self.started;
                return FetchTimes { started, waited_ns, read_finished: now, is_cold };
            }
            let missing_bytes = self.bounds.bytes_min.saturating_sub(found.bytes);
            let remote = found.has_remote.then(|| self.remote_fetches(results).1);
            let mut delayed = self.delay(results, missing_bytes);
            // A fetch holds no memory while it waits.
            lists.results.clear();
            if self.targets.len() > REUSED_PARTITIONS_MAX {
                *lists = ReadLists::default();
            }
            memory.clear();
            let woken = race(delayed.completed(), client.env().sleep_until(deadline));
            match remote {
                None => woken.await,
                Some(remote) => Box::pin(race(woken, remote_reads::wait(client, remote))).await,
            }
            *waited_ns.get_or_insert(0) += client.env().now().0.saturating_sub(now.0);
        }
    }

    fn items(&self) -> impl Iterator<Item = &ReadItem> {
        self.targets.iter().map(|target| &target.item)
    }

    /// Reads as much as memory allows. The memory is reserved before reading, and the unused part is released. If a batch
    /// is larger than the reservation, the read is repeated after enough memory has been reserved.
    pub async fn read_within_budget(&self, memory: &mut Reservation, lists: &mut ReadLists) {
        self.look(lists);
        let affordable = affordable_bytes(memory);
        let bytes_max = self.bounds.bytes_max.min(affordable);
        let mut wanted = bytes_max.min(shards::wanted_bytes(&lists.sources));
        loop {
            if wanted > 0 {
                memory.renew(wanted).await;
            }
            self.first_batch_bytes_max.set(wanted.max(USUAL_BATCH_BYTES_MAX));
            let mut overdue = None;
            if self.is_watched(&lists.sources) {
                Box::pin(self.await_disks(&lists.sources, memory)).await;
                let awaited = || self.awaited_shard.get();
                let watch = stalled_disks::watch_read(self.client, awaited, memory, &mut overdue);
                Box::pin(race(self.read(lists, bytes_max), watch)).await;
            } else {
                self.read(lists, bytes_max).await;
            }
            let results = &mut lists.results;
            if results.iter().flat_map(|(_, part)| part).any(|part| part.remote.is_some()) {
                let limits = FetchLimits { bytes: bytes_max, pinned_bytes: affordable };
                Box::pin(self.read_remote(results, limits)).await;
            }
            let mut read = results.iter().filter_map(|(_, part)| part.as_ref().ok());
            let held: usize = read.clone().map(|part| part.pinned_bytes).sum();
            let first = read.find(|part| part.bytes + part.unread_bytes > 0);
            if let Some(unread_bytes @ 1..) = first.map(|part| part.unread_bytes) {
                // Its first and its last bytes each pin a whole buffer.
                wanted = held + unread_bytes + 2 * READ_BYTES_MAX.get();
                self.look(lists);
                continue;
            }
            if overdue.is_some() {
                // Another read would be overdue again.
                memory.renew(held).await;
            }
            if memory.try_resize(held) {
                return;
            }
            wanted = held;
            self.look(lists);
        }
    }

    fn evaluate(&self, results: &ReadResults) -> Found {
        let (mut bytes, mut has_opening, mut has_records, mut has_error) =
            (0_usize, false, false, false);
        let (mut has_remote, mut errors) = (false, 0);
        for (target, (_, result)) in self.targets.iter().zip(results) {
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

    /// Begins to wait for new records after those that were found.
    fn delay(&self, results: &ReadResults, missing_bytes: usize) -> DelayedFetch {
        let isolation = self.bounds.isolation;
        let logs = self.items().zip(results).map(|(item, (_, result))| {
            AwaitedLog::after(self.client.owner(item.partition), item, result.as_ref(), isolation)
        });
        DelayedFetch::new(self.client.subscriptions(), logs.collect(), missing_bytes, isolation)
    }
}

/// How much memory one fetch may reserve now.
pub(crate) fn affordable_bytes(memory: &Reservation) -> usize {
    (memory.budget().free() / FETCH_MEMORY_DIVISOR).max(FETCH_BYTES_MIN.get())
}

/// Removes the batches that exceed the limits of the whole response. `items` and `results` have the same order.
fn enforce_limits<'a>(
    items: impl Iterator<Item = &'a ReadItem>,
    results: &mut ReadResults,
    bytes_max: usize,
) {
    let parts = items.zip(results).filter_map(|(item, (_, it))| Some((item, it.as_mut().ok()?)));
    call::enforce_limits(parts, bytes_max);
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use millrace_formats::record::builder::{BatchOptions, single_record};
    use millrace_formats::types::{Offset, TopicPartition, Uuid};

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
            unflushed_offsets: 0,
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
        // The limit of the partition applies even if the response has room left.
        assert_eq!(batches_left(&[(0, 1), (1, 2), (2, 1)], (100 * one, one)), [1, 1, 1]);
        assert_eq!(batches_left(&[(0, 1), (1, 2), (2, 1)], (100 * one, one - 1)), [1, 0, 0]);
    }

    #[test]
    fn whole_batches_fill_the_rest_of_the_limit() {
        let one = one_batch();
        assert_eq!(batches_left(&[(0, 3), (1, 4), (2, 9)], (12 * one, 9 * one)), [3, 4, 5]);
        assert_eq!(batches_left(&[(0, 3), (1, 4), (2, 9)], (6 * one - 1, 9 * one)), [3, 2, 0]);
    }
}
