//! When a follower fetches again: far behind its leader, and in sync.

use bytes::Bytes;
use millrace_base::limits::CATCH_UP_UNWRITTEN_BYTES_MAX;
use millrace_engine::shard::call::{Fetched, Replicate, ReplicateItem, Reply};
use millrace_engine::shard::event::{Job, WritePriority};
use millrace_formats::types::Offset;

use crate::shard::harness::{TestShard, batch, partition};

fn stored_batch(bytes: usize, offset: Offset) -> Bytes {
    let mut records = batch(bytes).to_vec();
    // The base offset and the leader epoch.
    records[..8].copy_from_slice(&offset.to_be_bytes());
    records[12..16].copy_from_slice(&1_i32.to_be_bytes());
    records.into()
}

/// Applies a fetched batch with a little more than a quarter of the limit. Returns whether the follower may fetch again at once.
fn replicate(shard: &mut TestShard, offset: Offset, high_watermark: Offset) -> bool {
    replicate_from(shard, offset, 0, high_watermark)
}

/// Like [`replicate`], from a leader that has deleted the records before `log_start_offset`.
fn replicate_from(
    shard: &mut TestShard,
    offset: Offset,
    log_start_offset: Offset,
    high_watermark: Offset,
) -> bool {
    let records = stored_batch(CATCH_UP_UNWRITTEN_BYTES_MAX.get() as usize / 4, offset);
    let fetched = Fetched::Records { offset, records, high_watermark, log_start_offset };
    let items = vec![ReplicateItem { partition: partition(0), leader_epoch: 1, fetched }];
    shard.call(1, 1, Replicate { items });
    shard.end_iteration(1);
    shard.replies.remove(&1).is_some()
}

#[test]
fn follower_fetches_ahead_of_its_disk_only_while_it_is_behind_and_within_a_limit() {
    let mut shard = TestShard::new(1);
    shard.apply_leader(1, 2, 1);
    assert_eq!(
        [0, 1, 2, 3].map(|offset| replicate(&mut shard, offset, 5)),
        [true, true, true, false]
    );
    assert!(matches!(
        shard.pending_writes[..],
        [Job::Flush { priority: WritePriority::CatchUp, .. }]
    ));
    shard.commit_all(1);
    assert!(shard.replies.remove(&1).is_some());
    assert!(!replicate(&mut shard, 4, 5), "the next fetch acknowledges these records");
    assert!(matches!(shard.pending_writes[..], [Job::Flush { priority: WritePriority::Bulk, .. }]));
}

#[test]
fn follower_waits_for_its_disk_before_memory_is_full() {
    let mut shard = TestShard::with_opening_partitions(
        1,
        CATCH_UP_UNWRITTEN_BYTES_MAX.get() as usize / 100 * 55,
    );
    shard.open(0, 0);
    shard.apply_leader(1, 2, 1);
    assert_eq!([0, 1].map(|offset| replicate(&mut shard, offset, 5)), [true, false]);
}

#[test]
fn follower_takes_over_the_log_start_when_the_records_before_it_are_durable() {
    let mut shard = TestShard::new(1);
    shard.apply_leader(1, 2, 1);
    assert!(replicate_from(&mut shard, 0, 1, 2));
    assert!(!replicate_from(&mut shard, 1, 1, 2));
    shard.commit_all(1);
    let Some(Reply::Replicate(results)) = shard.replies.remove(&1) else { panic!("no reply") };
    let position = results[0].as_ref().unwrap();
    assert_eq!((position.log_start_offset, position.offset), (1, 2));
}

/// How many fetches two fetchers complete in the time of 100 commits, if a commit takes 100 ns and their leaders always have records.
fn fetches_in_100_commits(round_trip: u64) -> Offset {
    let mut shard = TestShard::new(2);
    shard.apply_leader(2, 2, 1);
    let (mut offsets, mut arrivals, mut commit_end) = ([0; 2], [Some(1), Some(30)], None);
    for now in 1..10_000 {
        if commit_end.take_if(|end| *end == now).is_some() {
            shard.complete_oldest_write(now);
        }
        for (index, offset) in offsets.iter_mut().enumerate() {
            let call = 1 + index as u64;
            if shard.replies.remove(&call).is_some() {
                (*offset, arrivals[index]) = (*offset + 1, Some(now + round_trip));
            }
            if arrivals[index] == Some(now) {
                let (offset, records) = (*offset, stored_batch(10, *offset));
                let fetched = Fetched::Records {
                    offset,
                    records,
                    high_watermark: offset,
                    log_start_offset: 0,
                };
                let item =
                    ReplicateItem { partition: partition(index as i32), leader_epoch: 1, fetched };
                shard.call(now, call, Replicate { items: vec![item] });
            }
        }
        shard.end_iteration(now);
        if !shard.pending_writes.is_empty() {
            commit_end.get_or_insert(now + 100);
        }
    }
    offsets.iter().sum()
}

#[test]
fn fetch_of_a_follower_takes_one_round_trip_and_one_commit() {
    for round_trip in [5, 20, 45] {
        let (fetches, ideal) =
            (fetches_in_100_commits(round_trip), 2 * 10_000 / (100 + round_trip));
        assert!(fetches as u64 >= ideal * 95 / 100, "{fetches} of {ideal} with {round_trip} ns");
    }
    assert!(fetches_in_100_commits(80) >= 98, "commits do not wait for a slow network");
}
