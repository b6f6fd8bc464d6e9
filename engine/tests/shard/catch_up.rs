//! A follower that is far behind its leader.

use millrace_engine::limits::CATCH_UP_UNWRITTEN_BYTES_MAX;
use millrace_engine::shard::call::{Fetched, Replicate, ReplicateItem, Reply};
use millrace_engine::shard::event::{Job, WritePriority};
use millrace_engine::types::Offset;

use crate::shard::harness::{TestShard, batch, partition};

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
    let mut records = batch(CATCH_UP_UNWRITTEN_BYTES_MAX as usize / 4).to_vec();
    // The base offset and the leader epoch.
    records[..8].copy_from_slice(&offset.to_be_bytes());
    records[12..16].copy_from_slice(&1_i32.to_be_bytes());
    let fetched =
        Fetched::Records { offset, records: records.into(), high_watermark, log_start_offset };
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
    let mut shard =
        TestShard::with_opening_partitions(1, CATCH_UP_UNWRITTEN_BYTES_MAX as usize / 100 * 55);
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
