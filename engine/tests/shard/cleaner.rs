//! Which logs the cleaner cleans, and when.

use millrace_engine::log::segment::SealedSegment;
use millrace_engine::shard::event::{CompactionSummary, Event, StorageError};
use millrace_formats::types::Offset;
use millrace_metadata::topic_config::TopicConfig;

use crate::shard::harness::{TestShard, empty_log, partition};

const SECOND: u64 = 1_000_000_000;

/// A shard with compacted partitions. The sealed segments of each hold this many records, none of them cleaned yet.
fn shard(sealed: &[Offset]) -> TestShard {
    let mut config = TopicConfig::default();
    config.cleanup_policy.compact = true;
    config.cleanup_policy.delete = false;
    let partitions = i32::try_from(sealed.len()).unwrap();
    let mut shard = TestShard::with_topic_defaults(partitions, 64 << 20, config);
    for (index, &records) in (0..).zip(sealed) {
        open(&mut shard, index, records);
    }
    shard
}

fn open(shard: &mut TestShard, index: i32, records: Offset) {
    let mut log = empty_log(records);
    if records > 0 {
        log.sealed = vec![segment(records, 10_000)];
    }
    shard.event(0, Event::Opened { partition: partition(index), result: Ok(Box::new(log)) });
}

fn segment(next_offset: Offset, bytes: u64) -> SealedSegment {
    SealedSegment {
        base_offset: 0,
        next_offset,
        bytes,
        first_timestamp: 1,
        max_timestamp: 5,
        modified_ms: 0,
    }
}

/// An iteration of the event loop in which the time is up that the shard waits for.
fn tick(shard: &mut TestShard, at: u64) {
    shard.shard.schedule(TestShard::clock(at));
    if shard.shard.next_deadline().0 <= at {
        shard.event(at, Event::Tick);
    }
    shard.end_iteration(at);
}

fn finish(shard: &mut TestShard, at: u64, result: Result<Offset, StorageError>) {
    let id = shard.pending_cleanings.remove(0).partition;
    let summary = |clean_offset| Some(CompactionSummary { clean_offset, ..Default::default() });
    shard.event(at, Event::Compacted { partition: id, result: result.map(summary) });
}

#[test]
fn one_log_is_cleaned_at_a_time() {
    let mut shard = shard(&[100, 0, 100]);
    tick(&mut shard, 0);
    assert!(shard.pending_cleanings.is_empty(), "the cleaner waits for log.cleaner.backoff.ms");
    for (expected, at) in [(0, 16 * SECOND), (2, 50 * SECOND)] {
        tick(&mut shard, at);
        tick(&mut shard, at + 20 * SECOND);
        let [cleaning] = &shard.pending_cleanings[..] else { panic!("one cleaning") };
        assert_eq!(cleaning.partition, partition(expected));
        assert_eq!((cleaning.first_dirty_offset, cleaning.segments.len()), (0, 1));
        finish(&mut shard, at + 21 * SECOND, Ok(100));
    }
    tick(&mut shard, 100 * SECOND);
    tick(&mut shard, 180 * SECOND);
    assert!(shard.pending_cleanings.is_empty(), "everything is clean");
}

#[test]
fn a_log_with_unreadable_records_is_not_cleaned_again() {
    for is_corruption in [true, false] {
        let mut shard = shard(&[100]);
        tick(&mut shard, 0);
        tick(&mut shard, 16 * SECOND);
        let failure = StorageError {
            action: "read",
            path: "/d/orders-0".to_owned(),
            reason: "the disk cannot read it, or it is corrupt".to_owned(),
            is_full: false,
            is_corruption,
            is_read_error: !is_corruption,
        };
        finish(&mut shard, 17 * SECOND, Err(failure));
        for at in [18, 40, 80] {
            tick(&mut shard, at * SECOND);
        }
        assert!(shard.pending_cleanings.is_empty() && !shard.is_offline);
    }
}

#[test]
fn a_cleaning_that_fails_on_a_full_disk_is_repeated() {
    let mut shard = shard(&[100]);
    tick(&mut shard, 0);
    tick(&mut shard, 16 * SECOND);
    let failure = StorageError {
        action: "write",
        path: "/d/orders-0".to_owned(),
        reason: "no space left on device".to_owned(),
        is_full: true,
        is_corruption: false,
        is_read_error: false,
    };
    finish(&mut shard, 17 * SECOND, Err(failure));
    tick(&mut shard, 17 * SECOND);
    assert!(shard.pending_cleanings.is_empty(), "not at once");
    tick(&mut shard, 40 * SECOND);
    assert_eq!(shard.pending_cleanings.len(), 1);
}

#[test]
fn segments_of_a_deleted_partition_do_not_appear_in_the_next_one() {
    let mut shard = shard(&[100]);
    tick(&mut shard, 0);
    tick(&mut shard, 16 * SECOND);
    shard.apply_partitions(0);
    shard.apply_partitions(1);
    open(&mut shard, 0, 50);
    let replaced = Event::SegmentsReplaced { partition: partition(0), segment: segment(100, 7) };
    shard.event(17 * SECOND, replaced);
    finish(&mut shard, 17 * SECOND, Ok(100));
    tick(&mut shard, 17 * SECOND);
    tick(&mut shard, 40 * SECOND);
    let [cleaning] = &shard.pending_cleanings[..] else { panic!("one cleaning") };
    assert_eq!(cleaning.first_dirty_offset, 0);
    assert_eq!(cleaning.segments, [segment(50, 10_000)]);
}
