//! The fetch purgatory: delayed fetches, which wait for more records.
//!
//! A fetch is completed when its partitions have as many bytes of new records as it asks for. They are counted by
//! comparing positions in the log whenever records become visible; records are not read for it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::coordinator::Token;
use crate::shard::call::{Caller, DelayedFetch, Isolation, ReplyTo};
use crate::types::{Nanos, Offset, ShardId, TopicPartition};

/// Delayed fetches. Each is completed once.
#[derive(Debug, Default)]
pub struct FetchPurgatory {
    fetches: BTreeMap<Caller, WaitingFetch>,
    by_partition: BTreeMap<(TopicPartition, Caller), PartitionProgress>,
    by_deadline: BTreeSet<(Nanos, Caller)>,
}

#[derive(Debug)]
struct WaitingFetch {
    reply: ReplyTo<DelayedFetch>,
    partitions: Vec<TopicPartition>,
    /// Bytes that have to become visible before the fetch is completed.
    missing_bytes: u64,
    isolation: Isolation,
    deadline: Nanos,
}

/// What a fetch has counted in one partition.
#[derive(Debug)]
struct PartitionProgress {
    /// Everything before this position is counted.
    counted: LogPosition,
    /// How many more bytes of this partition count. A fetch returns no more of it, however much there is.
    bytes_left: u64,
}

/// A position in a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    /// The offset.
    pub offset: Offset,
    /// The same position in bytes, see [`crate::partition::Partition::log_position`].
    pub bytes: Option<u64>,
}

/// The keys of all fetches that wait for `partition`.
fn keys_of(partition: TopicPartition) -> RangeInclusive<(TopicPartition, Caller)> {
    let first = Caller { shard: 0, token: Token(0) };
    let last = Caller { shard: ShardId::MAX, token: Token(u64::MAX) };
    (partition, first)..=(partition, last)
}

impl FetchPurgatory {
    /// Adds a fetch. `positions` are those of its items.
    pub fn add(
        &mut self,
        reply: ReplyTo<DelayedFetch>,
        fetch: &DelayedFetch,
        positions: &[LogPosition],
    ) {
        let caller = reply.caller;
        for (item, counted) in fetch.items.iter().zip(positions) {
            let progress =
                PartitionProgress { counted: *counted, bytes_left: item.bytes_max as u64 };
            self.by_partition.insert((item.partition, caller), progress);
        }
        self.by_deadline.insert((fetch.deadline, caller));
        let fetch = WaitingFetch {
            reply,
            partitions: fetch.items.iter().map(|item| item.partition).collect(),
            missing_bytes: fetch.bytes_min as u64,
            isolation: fetch.isolation,
            deadline: fetch.deadline,
        };
        self.fetches.insert(caller, fetch);
    }

    /// Whether any fetch waits for records of `partition`.
    #[must_use]
    pub fn has_waiters(&self, partition: TopicPartition) -> bool {
        self.by_partition.range(keys_of(partition)).next().is_some()
    }

    /// Counts the records of `partition` that have become visible, and removes the fetches that have enough.
    pub fn take_ready(
        &mut self,
        partition: TopicPartition,
        visible_end: impl Fn(Isolation) -> LogPosition,
    ) -> Vec<ReplyTo<DelayedFetch>> {
        let mut ready = Vec::new();
        for ((_, caller), progress) in self.by_partition.range_mut(keys_of(partition)) {
            let Some(fetch) = self.fetches.get_mut(caller) else { continue };
            let end = visible_end(fetch.isolation);
            if end.offset <= progress.counted.offset || progress.bytes_left == 0 {
                continue;
            }
            let earlier = std::mem::replace(&mut progress.counted, end);
            // Where a position is unknown, the reader finds out how much there is.
            let bytes = end.bytes.zip(earlier.bytes).map(|(end, earlier)| end - earlier);
            match bytes.map(|new| new.min(progress.bytes_left)) {
                Some(new) if new < fetch.missing_bytes => {
                    fetch.missing_bytes -= new;
                    progress.bytes_left -= new;
                }
                _ => ready.push(*caller),
            }
        }
        ready.into_iter().filter_map(|caller| self.remove(caller)).collect()
    }

    /// Removes all fetches that wait for `partition`.
    pub fn take_all(&mut self, partition: TopicPartition) -> Vec<ReplyTo<DelayedFetch>> {
        let waiters = self.by_partition.range(keys_of(partition));
        let callers: Vec<_> = waiters.map(|((_, caller), _)| *caller).collect();
        callers.into_iter().filter_map(|caller| self.remove(caller)).collect()
    }

    /// Removes the fetches whose deadline has passed.
    pub fn take_expired(&mut self, now: Nanos) -> Vec<ReplyTo<DelayedFetch>> {
        let mut expired = Vec::new();
        while let Some(&(deadline, caller)) = self.by_deadline.first()
            && deadline <= now
        {
            expired.extend(self.remove(caller));
        }
        expired
    }

    /// The next deadline.
    #[must_use]
    pub fn next_deadline(&self) -> Nanos {
        self.by_deadline.first().map_or(Nanos::NEVER, |&(deadline, _)| deadline)
    }

    fn remove(&mut self, caller: Caller) -> Option<ReplyTo<DelayedFetch>> {
        let fetch = self.fetches.remove(&caller)?;
        self.by_deadline.remove(&(fetch.deadline, caller));
        for partition in &fetch.partitions {
            self.by_partition.remove(&(*partition, caller));
        }
        Some(fetch.reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::call::ReadItem;
    use crate::types::Uuid;

    const fn partition(partition: i32) -> TopicPartition {
        TopicPartition { topic_id: Uuid(1), partition }
    }

    fn reply(number: u64) -> ReplyTo<DelayedFetch> {
        ReplyTo::new(Caller { shard: 0, token: Token(number) })
    }

    /// Records of ten bytes each.
    fn position(offset: Offset) -> LogPosition {
        LogPosition { offset, bytes: Some(offset.unsigned_abs() * 10) }
    }

    /// Adds a fetch of partitions 0 and 1 whose next offset is 5.
    fn add(purgatory: &mut FetchPurgatory, number: u64, bytes_min: usize, bytes_max: usize) {
        let item = |index| ReadItem {
            partition: partition(index),
            offset: 5,
            bytes_max,
            leader_epoch: -1,
            last_fetched_epoch: -1,
            log_start_offset: -1,
        };
        let fetch = DelayedFetch {
            items: vec![item(0), item(1)],
            bytes_min,
            isolation: Isolation::Uncommitted,
            deadline: Nanos(100 + number),
        };
        purgatory.add(reply(number), &fetch, &[position(5), position(5)]);
    }

    #[test]
    fn a_fetch_completes_when_its_partitions_have_enough_bytes_together() {
        let mut purgatory = FetchPurgatory::default();
        add(&mut purgatory, 1, 40, 1_000);
        add(&mut purgatory, 2, 41, 1_000);
        assert_eq!(purgatory.take_ready(partition(0), |_| position(5)), []);
        assert_eq!(purgatory.take_ready(partition(0), |_| position(7)), []);
        assert_eq!(purgatory.take_ready(partition(0), |_| position(8)), []);
        assert_eq!(purgatory.take_ready(partition(1), |_| position(6)), [reply(1)]);
        assert_eq!(purgatory.take_ready(partition(1), |_| position(7)), [reply(2)]);
        assert!(!purgatory.has_waiters(partition(0)));
    }

    #[test]
    fn records_beyond_the_limit_of_a_partition_do_not_count() {
        let mut purgatory = FetchPurgatory::default();
        add(&mut purgatory, 1, 40, 25);
        assert_eq!(purgatory.take_ready(partition(0), |_| position(6)), []);
        assert_eq!(purgatory.take_ready(partition(0), |_| position(100)), []);
        assert_eq!(purgatory.take_ready(partition(0), |_| position(200)), []);
        assert_eq!(purgatory.take_ready(partition(1), |_| position(6)), []);
        assert_eq!(purgatory.take_ready(partition(1), |_| position(7)), [reply(1)]);
    }

    #[test]
    fn a_fetch_whose_position_is_unknown_completes_with_the_next_record() {
        let mut purgatory = FetchPurgatory::default();
        add(&mut purgatory, 1, 1_000, 1_000);
        let unknown = |offset| LogPosition { offset, bytes: None };
        assert_eq!(purgatory.take_ready(partition(0), |_| unknown(5)), []);
        assert_eq!(purgatory.take_ready(partition(0), |_| unknown(6)), [reply(1)]);
    }

    #[test]
    fn a_fetch_completes_once_whatever_comes_first() {
        let mut purgatory = FetchPurgatory::default();
        for number in 0..3 {
            add(&mut purgatory, number, if number == 0 { 1 } else { 1_000 }, 1_000);
        }
        assert_eq!(purgatory.take_ready(partition(1), |_| position(6)), [reply(0)]);
        assert_eq!(purgatory.next_deadline(), Nanos(101));
        assert_eq!(purgatory.take_expired(Nanos(101)), [reply(1)]);
        assert_eq!(purgatory.take_all(partition(0)), [reply(2)]);
        assert_eq!(purgatory.next_deadline(), Nanos::NEVER);
        assert!(purgatory.by_partition.is_empty());
    }
}
