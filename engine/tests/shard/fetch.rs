//! Reads and delayed fetches.

use millrace_engine::log::segment::SealedSegment;
use millrace_engine::shard::call::{
    DelayedFetch, Isolation, Read, ReadError, ReadItem, ReadPart, Reader, Reply,
};
use millrace_engine::shard::event::{DiskRecords, Event, Job};
use millrace_engine::topic_config::TopicConfig;
use millrace_engine::types::{Nanos, Offset};

use crate::shard::harness::{TestShard, batch, empty_log, partition};

pub fn item(index: i32, offset: Offset) -> ReadItem {
    ReadItem {
        partition: partition(index),
        offset,
        bytes_max: 1 << 20,
        leader_epoch: -1,
        last_fetched_epoch: -1,
        log_start_offset: -1,
    }
}

pub fn read(shard: &mut TestShard, number: u64, item: ReadItem) {
    read_at(shard, 1, number, item);
}

pub fn read_at(shard: &mut TestShard, at: u64, number: u64, item: ReadItem) {
    let read = Read {
        items: vec![item],
        bytes_max: 1 << 20,
        isolation: Isolation::Uncommitted,
        reader: Reader::default(),
    };
    shard.call(at, number, read);
}

fn read_result(shard: &TestShard, number: u64) -> Option<&Result<ReadPart, ReadError>> {
    match shard.replies.get(&number)? {
        Reply::Read(parts) => parts.first(),
        other => panic!("{other:?}"),
    }
}

/// Delays a fetch of all partitions from the start of their logs.
fn delay(shard: &mut TestShard, number: u64, partitions: i32, bytes_min: usize) {
    let items = (0..partitions).map(|index| item(index, 0)).collect();
    let (isolation, deadline) = (Isolation::Uncommitted, Nanos(1_000));
    shard.call(1, number, DelayedFetch { items, bytes_min, isolation, deadline });
}

#[test]
fn a_delayed_fetch_waits_for_all_its_bytes() {
    let mut shard = TestShard::new(2);
    let batch_bytes = batch(100).len();
    delay(&mut shard, 100, 2, 3 * batch_bytes);
    for number in 1..=3 {
        assert!(!shard.replies.contains_key(&100), "after {} batches", number - 1);
        shard.append(2, number, &[(i32::from(number == 2), 100)]);
        assert!(!shard.replies.contains_key(&100), "the records are not committed yet");
        shard.commit_all(3);
    }
    assert!(shard.replies.contains_key(&100));
    read(&mut shard, 101, item(0, 0));
    let part = read_result(&shard, 101).unwrap().as_ref().unwrap();
    assert_eq!((part.bytes, part.next_offset), (2 * batch_bytes, 2));
    // Records that are there already count.
    delay(&mut shard, 102, 2, 3 * batch_bytes);
    assert!(shard.replies.contains_key(&102));
    delay(&mut shard, 103, 2, 3 * batch_bytes + 1);
    assert!(!shard.replies.contains_key(&103));
}

#[test]
fn a_delayed_fetch_counts_over_several_segments() {
    let topic = TopicConfig { internal_segment_bytes: Some(4_096), ..TopicConfig::default() };
    let mut shard = TestShard::with_topic_defaults(1, 64 << 20, topic);
    shard.open(1, 0);
    delay(&mut shard, 100, 1, 9 * batch(3_000).len());
    for number in 1..=9 {
        assert!(!shard.replies.contains_key(&100), "after {} batches", number - 1);
        shard.append(2, number, &[(0, 3_000)]);
        shard.commit_all(3);
    }
    assert!(shard.replies.contains_key(&100));
}

#[test]
fn a_delayed_fetch_ends_when_a_read_would_fail() {
    let mut shard = TestShard::new(1);
    delay(&mut shard, 1, 1, 1 << 20);
    assert!(!shard.replies.contains_key(&1));
    shard.apply_leader(1, 2, 1);
    assert!(shard.replies.contains_key(&1), "another broker leads the partition");
    delay(&mut shard, 2, 1, 1 << 20);
    assert!(!shard.replies.contains_key(&2), "consumers may read from followers");
    shard.apply_leader(1, 1, 2);
    delay(&mut shard, 3, 1, 1 << 20);
    assert!(!shard.replies.contains_key(&3));
    shard.apply_partitions(0);
    assert!(shard.replies.contains_key(&3), "the partition was deleted");
    delay(&mut shard, 4, 1, 1 << 20);
    assert!(shard.replies.contains_key(&4));
}

#[test]
fn a_delayed_fetch_waits_for_a_partition_to_open() {
    let mut shard = TestShard::with_opening_partitions(1, 64 << 20);
    read(&mut shard, 1, item(0, 0));
    assert!(matches!(read_result(&shard, 1), Some(Err(ReadError::Opening))));
    delay(&mut shard, 2, 1, 1);
    assert!(!shard.replies.contains_key(&2));
    shard.open(3, 0);
    assert!(shard.replies.contains_key(&2));
}

#[test]
fn a_read_skips_the_end_of_a_segment_that_compaction_has_emptied() {
    read_across_compacted_gap(item(0, 95));
}

#[test]
fn a_follower_does_not_diverge_if_its_last_epoch_ends_in_a_compacted_gap() {
    read_across_compacted_gap(ReadItem { last_fetched_epoch: 0, ..item(0, 95) });
}

/// Compaction has removed offsets 95 to 99, among which epoch 1 begins.
fn read_across_compacted_gap(item: ReadItem) {
    let mut shard = TestShard::with_opening_partitions(1, 64 << 20);
    let sealed = |base_offset, next_offset| SealedSegment {
        base_offset,
        next_offset,
        bytes: 1_000,
        first_timestamp: 5,
        max_timestamp: 5,
        modified_ms: 5,
    };
    let mut log = empty_log(200);
    log.sealed = vec![sealed(0, 100), sealed(100, 200)];
    log.epochs.assign(0, 0);
    log.epochs.assign(1, 97);
    shard.apply_leader(1, 1, 1);
    shard.event(1, Event::Opened { partition: partition(0), result: Ok(Box::new(log)) });
    read(&mut shard, 7, item);
    let next_read = |shard: &mut TestShard| match shard.pending_reads.pop() {
        Some(Job::Read { read, slot, plan, .. }) => (read, slot, plan),
        other => panic!("{other:?}"),
    };
    // A read ends with its epoch, and with its segment.
    for (offset, next_offset) in [(95, 97), (97, 100)] {
        let (number, slot, plan) = next_read(&mut shard);
        assert_eq!((plan.segment, plan.offset, plan.limit), (0, offset, next_offset));
        let empty = DiskRecords { next_offset, ..DiskRecords::default() };
        shard.event(2, Event::ReadDone { read: number, slot, result: Ok(empty) });
    }
    let (number, slot, plan) = next_read(&mut shard);
    assert_eq!((plan.segment, plan.offset), (100, 100));
    let records =
        DiskRecords { slices: vec![vec![7; 300].into()], next_offset: 150, aborted: Vec::new() };
    shard.event(3, Event::ReadDone { read: number, slot, result: Ok(records) });
    let part = read_result(&shard, 7).unwrap().as_ref().unwrap();
    assert_eq!((part.bytes, part.next_offset, part.is_from_disk), (300, 150, true));
    assert_eq!(part.diverging, None);
}
